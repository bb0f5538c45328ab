"""The copies of results and checkpoints that a leader has ordered. Its successor orders anew."""

from collections import Counter
from collections.abc import Iterator
from enum import Enum, auto
from typing import NamedTuple

from msgspec import Struct, field

from trimast.master.registry.collections import add, drop_key
from trimast.master.registry.command import Command
from trimast.master.registry.jobs.checkpoint_table import Group, Holders
from trimast.model.agent_link import CopyCheckpoint, CopyResults, LinkId
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.under_replication import Cause, UnderReplication

Step = tuple[LinkId, CopyResults | CopyCheckpoint] | Command | None
Steps = Iterator[Step]
HoldersByJob = dict[JobName, set[Holders]]
Subject = AgentId | int
"""The subject of at most one transfer of a job: a source's results, or a checkpoint."""


class Traffic(Enum):
    """Each kind has its own limits, so that new results never wait for a repair."""

    RESULTS = auto()
    REPAIRS = auto()
    CHECKPOINTS = auto()


class Lane(NamedTuple):
    """The transfers that share a limit."""

    traffic: Traffic
    agent_id: AgentId
    owner: str = ""


class Transfer(Struct, eq=False):
    """An order to copy, until its outcome is known to the registry.

    Attributes:
        source_link, target_link: The links of both agents at the time of the order.
        is_answered: Whether only the commit is missing.
    """

    order: CopyResults | CopyCheckpoint
    job: JobName
    job_index: int
    subject: Subject
    lanes: tuple[Lane, ...]
    source: AgentId
    source_link: LinkId
    target: AgentId
    target_link: LinkId
    opened_ms: int
    expires_ms: int
    is_answered: bool = False


class Failure(NamedTuple):
    """When and why a target has failed to copy from a source.

    Attributes:
        earlier_count: The failures in a row before this one.
        is_slow: Whether it took so long that no job should wait for another try.
        numbers: The only instances to which it applies, or none if it applies to all.
    """

    at_ms: int
    paused_until_ms: int
    error: str
    earlier_count: int = 0
    is_slow: bool = False
    numbers: frozenset[int] = frozenset()


class FailureKey(NamedTuple):
    """What a failure concerns: all that a source has, or the results or checkpoints of a job."""

    source_link: LinkId
    job: JobName | None = None
    is_checkpoint: bool = False


class Pass(Struct):
    """A generator that runs again and again.

    Attributes:
        steps: The rest of its current run, or None between two runs.
        due_ms: The earliest beginning of its next run.
    """

    steps: Steps | None = None
    due_ms: int = 0


class Transfers(Struct):
    """The state of the controller in `holders/`.

    Attributes:
        now_ms: The time of the current step.
        changed_jobs, result_survey, checkpoint_survey: The passes.
        open: The open transfers of each job.
        by_number: Those of results, by the numbers of their orders.
        order_count: The number of the latest such order.
        load: The number of open transfers in each lane.
        failures: The recent failures, by the link of the target.
        due: When to examine the results of each job that has changed.
        waiting: The jobs whose results wait for room in each lane.
        cursors: The page of a job's rows at which the search for a source's results continues.
        scarce: The jobs whose results lack a second copy, by cause.
        settled_ms: The earliest time of the next order for each recently copied checkpoint.
        without_target: The groups of checkpoints that no agent could take in the last survey.
    """

    now_ms: int = 0
    changed_jobs: Pass = field(default_factory=Pass)
    result_survey: Pass = field(default_factory=Pass)
    checkpoint_survey: Pass = field(default_factory=Pass)
    open: dict[JobName, dict[Subject, Transfer]] = field(default_factory=dict)
    by_number: dict[int, Transfer] = field(default_factory=dict)
    order_count: int = 0
    load: Counter[Lane] = field(default_factory=Counter)
    failures: dict[FailureKey, dict[LinkId, Failure]] = field(default_factory=dict)
    due: dict[JobName, int] = field(default_factory=dict)
    waiting: dict[Lane, dict[JobName, None]] = field(default_factory=dict)
    cursors: dict[JobName, dict[AgentId, int]] = field(default_factory=dict)
    scarce: dict[Cause, dict[JobName, UnderReplication]] = field(default_factory=dict)
    settled_ms: dict[tuple[JobName, int], int] = field(default_factory=dict)
    without_target: HoldersByJob = field(default_factory=dict)

    def find(self, job: JobName, subject: Subject) -> Transfer | None:
        return self.open.get(job, {}).get(subject)

    def add(self, transfer: Transfer) -> None:
        self.open.setdefault(transfer.job, {})[transfer.subject] = transfer
        if isinstance(transfer.order, CopyResults):
            self.by_number[transfer.order.number] = transfer
        for lane in transfer.lanes:
            add(self.load, lane, 1)

    def close(self, transfer: Transfer) -> None:
        drop_key(self.open, transfer.job, transfer.subject)
        if isinstance(transfer.order, CopyResults):
            del self.by_number[transfer.order.number]
        for lane in transfer.lanes:
            add(self.load, lane, -1)

    def list_received(self, agent_id: str, name: JobName, job_index: int) -> list[Transfer]:
        """Return the open transfers of a job to an agent."""
        transfers = self.open.get(name, {}).values()
        return [
            transfer
            for transfer in transfers
            if transfer.target == agent_id and transfer.job_index == job_index
        ]

    def list_failures(self, key: FailureKey) -> dict[LinkId, Failure]:
        """Return the targets that have lately failed to copy this from its source."""
        of_source = self.failures.get(FailureKey(key.source_link), {})
        return self.failures.get(key, {}) | of_source

    def has_target(self, group: Group) -> bool:
        """Return whether an agent could take a group of checkpoints."""
        return group.holders not in self.without_target.get(group.job, ())

    def find_under_replication(self, name: JobName) -> UnderReplication | None:
        return next((jobs[name] for jobs in self.scarce.values() if name in jobs), None)

    def set_under_replication(self, name: JobName, scarcity: UnderReplication | None) -> None:
        if known := self.find_under_replication(name):
            if known == scarcity:
                return
            drop_key(self.scarce, known.cause, name)
        if scarcity is not None:
            self.scarce.setdefault(scarcity.cause, {})[name] = scarcity
