"""The phases in the life of an agent, and what each of them means for its work.

`AgentRecord.phase` derives the phase from the stored facts. Placement, service discovery, the
brake, pools, `trimast status` and the metrics read this table instead of those facts.
"""

from enum import StrEnum
from typing import Final, NamedTuple


class AgentPhase(StrEnum):
    ACTIVE = "active"
    DRAINING = "draining"
    """An operator moves its work away."""
    STOPPING = "stopping"
    """It has announced its exit, and terminates its tasks."""
    STOPPED = "stopped"
    """It has exited as announced."""
    UNREACHABLE = "unreachable"
    """It has not responded for the agent timeout. Its tasks may still run."""
    REPLACED = "replaced"
    """It is stopped or unreachable, and a new agent has taken its place."""
    STRANDED = "stranded"
    """A new agent has taken its place, but lacks its data."""
    RETIRED = "retired"
    """It was drained, and has been switched off."""
    GONE = "gone"
    """An operator has removed it. It is forgotten once its tasks are reported as gone."""


class PhaseRules(NamedTuple):
    """What holds for an agent in one phase.

    Attributes:
        accepts_tasks: It may get new work while it is connected.
        is_discoverable: The addresses of its services are served.
        may_be_partitioned: Its silence is evidence of a partition, and counts for the brake.
        is_missed: Operators are told if it does not work.
    """

    accepts_tasks: bool = False
    is_discoverable: bool = False
    may_be_partitioned: bool = False
    is_missed: bool = False


LIFECYCLE: Final = {
    AgentPhase.ACTIVE: PhaseRules(
        accepts_tasks=True, is_discoverable=True, may_be_partitioned=True, is_missed=True
    ),
    AgentPhase.DRAINING: PhaseRules(is_discoverable=True, may_be_partitioned=True),
    AgentPhase.STOPPING: PhaseRules(),
    AgentPhase.STOPPED: PhaseRules(is_missed=True),
    AgentPhase.UNREACHABLE: PhaseRules(may_be_partitioned=True, is_missed=True),
    AgentPhase.REPLACED: PhaseRules(may_be_partitioned=True),
    AgentPhase.STRANDED: PhaseRules(may_be_partitioned=True, is_missed=True),
    AgentPhase.RETIRED: PhaseRules(may_be_partitioned=True),
    AgentPhase.GONE: PhaseRules(),
}
