"""The results of forecasts, which are kept until their inputs change."""

from typing import Final, NamedTuple

from trimast.master.registry.jobs.records import JobRecord
from trimast.model.ids import AgentId, TaskKey
from trimast.model.resources import Resources

NEVER_MS: Final = 1 << 62


class Slot(NamedTuple):
    """Future room for one instance. The best slots sort first. A time in the past means now.

    Attributes:
        unneeded: The kinds of scarce resources on the agent that the job does not need.
        missing_share: What the agent lacks for an instance at present.
    """

    likely_ms: int
    latest_ms: int
    unneeded: int
    missing_share: int
    agent_id: AgentId


class Exit(NamedTuple):
    """A task that has exited if the job starts at this time or later."""

    latest_ms: int
    task_key: TaskKey
    resources: Resources


class Outlook(NamedTuple):
    """The first slots of one agent for one job, up to `limit`.

    Attributes:
        size: The number of tasks and other claims on the agent.
        expires_ms: When the slots may change without any event.
        inputs: What the forecast has read about the agent, or None if that cannot be compared.
        jobs: The jobs whose time limits it has read.
    """

    slots: list[Slot]
    exits: list[Exit]
    limit: int
    size: int
    expires_ms: int
    inputs: object
    jobs: tuple[JobRecord, ...]


Outlooks = dict[AgentId, Outlook]
