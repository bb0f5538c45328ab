"""Commands about the failures of masters: drills and failover records."""

from trimast.master.registry.command import Command, Commit
from trimast.master.registry.outcome import APPLIED, Outcome
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName, MasterId
from trimast.model.value import Value


class Reconnection(Value):
    """An agent or a framework that has reconnected to the new leader.

    Attributes:
        after_ms: The time since the old leader's last heartbeat, like all times of a failover.
    """

    id: str
    name: str
    after_ms: int


class Reconnections(Value):
    """The progress of agents or frameworks in reconnecting to the new leader.

    Attributes:
        expected: How many were connected to the old leader.
        returned: How many of them have reconnected.
        last_ms: The time of the latest reconnection.
        first: The first reconnections, with names, for display.
    """

    expected: int
    returned: int = 0
    last_ms: int = 0
    first: tuple[Reconnection, ...] = ()

    @property
    def is_complete(self) -> bool:
        return self.returned >= self.expected


class RecordFailover(Command):
    """Publishes the timeline of a failover to all masters. Changes nothing in the registry.

    The new leader commits one right after its takeover, and newer ones for the same epoch while
    agents and frameworks reconnect. All times are milliseconds since the last heartbeat of the old
    leader, on the clock of the new one.

    Attributes:
        is_handover: Whether the old leader transferred its leadership instead of failing.
        began_at_ms: The wall clock time of that last heartbeat, for display only.
        candidate_ms: When the new leader started the election.
        elected_ms: When it had a majority of votes.
        committed_ms: When its first command was committed.
        first_offer_ms: When it sent its first offer, or None if it has sent none.
        tasks: The number of tasks that were running when the new leader took over.
        lost: The number of tasks that their agents no longer had.
        duplicated: The number of tasks that the registry did not expect on their agents.
        restarted: The number of job instances that restarted elsewhere because their agent was
            lost.
        cause: Why the election took place, or "" if that is unknown.
        was_impaired: Whether the old leader gave way because it was impaired.
    """

    epoch: int
    old_leader: MasterId
    new_leader: MasterId
    is_handover: bool
    began_at_ms: int
    candidate_ms: int
    elected_ms: int
    committed_ms: int
    first_offer_ms: int | None
    agents: Reconnections
    frameworks: Reconnections
    tasks: int
    lost: int = 0
    duplicated: int = 0
    restarted: int = 0
    cause: str = ""
    was_impaired: bool = False

    def apply(self, _state: RegistryState, _commit: Commit) -> Outcome:
        return APPLIED

    def __str__(self) -> str:
        return f"record the failover to {self.new_leader}"


class BeginDrill(Command):
    """Announces that the leader is about to kill or freeze itself. Changes nothing in the registry.

    Attributes:
        duration_s: How long the fault lasts, or 0 for a kill.
        canary: The job that runs as long as the drill goes on, or "".
    """

    master_id: MasterId
    duration_s: int
    canary: JobName

    def apply(self, _state: RegistryState, _commit: Commit) -> Outcome:
        return APPLIED

    def __str__(self) -> str:
        if self.duration_s:
            return f"drill: freeze the leader {self.master_id} for {self.duration_s} s"
        return f"drill: kill the leader {self.master_id}"


class BeginDiskDrill(BeginDrill):
    """Announces that the syncs of the leader's log are about to hang."""

    def __str__(self) -> str:
        return f"drill: stall the disk of the leader {self.master_id} for {self.duration_s} s"


class BeginIsolationDrill(BeginDrill):
    """Announces that the leader is about to drop all Raft messages."""

    def __str__(self) -> str:
        return f"drill: isolate the leader {self.master_id} for {self.duration_s} s"
