"""The interface of a replicated log, and the meaning of each outcome to its user."""

from collections.abc import Callable
from enum import StrEnum
from typing import Protocol

from msgspec import Struct, field

from trimast.replication.health import CONTACT_AGO_MAX_MS, ElectionCause, HealthReport
from trimast.replication.membership import ChangeListener, MembershipChange, MembershipStatus


class Committed(Struct, frozen=True):
    """The command is durable on a majority of replicas and was applied here. It cannot be lost.

    Attributes:
        index: The command's position in the log.
        result: The value that the state machine returned.
    """

    index: int
    result: object


class RefusalCause(StrEnum):
    """The reason why a proposal was refused. With DISK_FULL, the leader still serves reads."""

    NOT_LEADING = "not_leading"
    TOO_LARGE = "too_large"
    OVERLOADED = "overloaded"
    DISK_FULL = "disk_full"


class ProposalRefused(Struct, frozen=True):
    """The command will never be committed."""

    cause: RefusalCause


class OutcomeUnknown(Struct, frozen=True):
    """Leadership was lost or the proposal timed out. The command may or may not be committed.

    Retry the command only if it is idempotent.
    """


ProposalOutcome = Committed | ProposalRefused | OutcomeUnknown
OutcomeListener = Callable[[ProposalOutcome], None]


class TransferOutcome(StrEnum):
    """The outcome of a leadership transfer.

    * TRANSFERRED: another replica leads, and this replica knows it.
    * TIMED_OUT: no new leader emerged within one election timeout. This replica keeps leading if it
      can.
    * UNKNOWN_REPLICA: no other replica has this id.
    * UNREACHABLE: the target is not connected, or no replica is.
    * SHORT_OF_SPACE: the disk of the target, or of every other replica, is nearly full.
    * STALLED: the disk of the target is stalled.
    """

    TRANSFERRED = "transferred"
    NOT_LEADING = "not_leading"
    UNKNOWN_REPLICA = "unknown_replica"
    UNREACHABLE = "unreachable"
    SHORT_OF_SPACE = "short_of_space"
    STALLED = "stalled"
    IN_PROGRESS = "in_progress"
    TIMED_OUT = "timed_out"


TransferListener = Callable[[TransferOutcome], None]


class ReadReady(Struct, frozen=True):
    """The local state includes every command that was committed before the read began.

    Attributes:
        index: The index of the last entry applied here.
    """

    index: int


class ReadRefusalCause(StrEnum):
    """The reason why a read was refused. TIMED_OUT means that no quorum confirmed the leader."""

    NOT_LEADING = "not_leading"
    OVERLOADED = "overloaded"
    TIMED_OUT = "timed_out"


class ReadRefused(Struct, frozen=True):
    """The local state may be stale."""

    cause: ReadRefusalCause


ReadOutcome = ReadReady | ReadRefused
ReadListener = Callable[[ReadOutcome], None]


class ElectionTimes(Struct, frozen=True):
    """The timing of the last election that this replica won, for failover reports.

    Attributes:
        heartbeat_ago_ms: The age of the previous leader's last message.
        candidate_ago_ms: The time since this replica requested votes or pre-votes.
        elected_ago_ms: The time since this replica won a majority.
        is_handover: Whether the previous leader requested the election.
    """

    heartbeat_ago_ms: int
    candidate_ago_ms: int
    elected_ago_ms: int
    is_handover: bool


class LogStatus(Struct, frozen=True):
    """The status of one replica. All indexes count entries from 1.

    Attributes:
        leader_id: The leader that this replica knows, or None.
        leading: Whether this replica leads, has contact with a quorum, and has a current state.
        leader_commit_index: The highest commit index that a leader has reported to this replica, or
            a leader's own. It is 0 before the first report, while the replica's lag is unknown.
        entries_committed, commands_committed: Counts since this process started.
        is_short_of_space: Whether the disk is nearly full, so that the log does not grow.
        last_index: The index of the last entry in the log, committed or not.
        election: None unless this replica leads and took over from another leader.
        election_cause: Why this replica was elected. It has a meaning only while it leads.
        election_timeout_s: The current minimum election timeout, which adapts to delays.
        health: The result of this replica's last health check.
        sync_age_s: The age of the oldest unfinished write or sync, or 0 if there is none.
        can_commit: Whether there is a leader, and a majority that can write follows it.
    """

    replica_id: str
    leader_id: str | None
    leading: bool
    term: int
    commit_index: int
    applied_index: int
    last_index: int
    entries_committed: int
    commands_committed: int
    leader_commit_index: int = 0
    is_short_of_space: bool = False
    election: ElectionTimes | None = None
    election_cause: ElectionCause = ElectionCause.STARTUP
    election_timeout_s: float = 0.0
    health: HealthReport = field(default_factory=HealthReport)
    sync_age_s: float = 0.0
    can_commit: bool = True
    zone: str = ""


class PeerStatus(Struct, frozen=True):
    """Another replica, as seen from here. Only a leader knows the contact, lag and round trip.

    Attributes:
        connected: Whether a session with the peer is open.
        health: The peer's current report about itself, or None if there is none.
        contact_ago_ms: The age of the newest message to which the peer has responded.
        lag_entries: The number of entries that the peer has not acknowledged.
        round_trip_ms: The smoothed round-trip time, or None before the first response.
        zone: The failure domain of a connected peer, or "".
        is_stopping: Whether the peer has announced an orderly stop, and has not returned since.
        is_outdated: Whether the peer is a spare whose release is too old to apply the log.
        is_unconfirmed: Whether the peer is a voter that has not responded to this leader yet.
            Its `contact_ago_ms` then counts from the election, which its death may have caused.
    """

    replica_id: str
    connected: bool
    contact_ago_ms: int | None = None
    lag_entries: int | None = None
    round_trip_ms: float | None = None
    health: HealthReport | None = None
    zone: str = ""
    is_stopping: bool = False
    is_outdated: bool = False
    is_unconfirmed: bool = False

    @property
    def is_unresponsive(self) -> bool:
        """Whether the leader lacks a recent response of the peer. It is False on a follower."""
        return self.is_unconfirmed or (self.contact_ago_ms or 0) > CONTACT_AGO_MAX_MS


class LeadershipListener(Protocol):
    """Receives leadership changes in the event loop iteration that causes them."""

    def leadership_gained(self, term: int) -> None:
        """Start leading.

        An entry of this term is committed and applied, so the state is current.
        """

    def leadership_lost(self, term: int) -> None:
        """Stop leading.

        Every pending proposal has already received its outcome: `OutcomeUnknown`, or a refusal if
        it was waiting for a leadership transfer.
        """


class ReplicatedLog(Protocol):
    """One replica of the log. All methods must be called on the event loop that started it."""

    def propose(self, command: bytes, on_outcome: OutcomeListener, weight: int = 1) -> None:
        """Propose a command.

        Proposals from one event loop iteration are batched into one entry, up to a size and a
        weight. `on_outcome` is called exactly once, and never from within this call: right after
        the command was applied here and before the next command is, or when the proposal is refused
        or times out. It is not called after a fatal error.

        Args:
            weight: The cost of applying the command, as a number of small commands.
        """

    def read(self, on_outcome: ReadListener) -> None:
        """Start a linearizable read of the local state.

        `on_outcome` is called exactly once, and never from within this call. After `ReadReady`, the
        state may be read in that callback or later. Only a leader reports `ReadReady`, after a
        quorum has confirmed its leadership. Reads from one event loop iteration share one round of
        messages.
        """

    def transfer_leadership(
        self,
        to: str | None,
        on_outcome: TransferListener,
        cause: ElectionCause = ElectionCause.REQUESTED,
    ) -> None:
        """Transfer leadership to `to`, or to the most up-to-date healthy replica.

        Proposals wait during the transfer, for at most one election timeout. They are refused if
        the transfer succeeds, and committed as usual otherwise. `on_outcome` is called exactly
        once, and never from within this call.

        Args:
            cause: The reason, which the next leader reports as `LogStatus.election_cause`.
        """

    def change_members(self, change: MembershipChange, on_outcome: ChangeListener) -> None:
        """Add members, remove members, or both in one step. Writes pause for at most one election.

        New members catch up first. The change is refused if too few members of the next
        configuration are connected. When it succeeds, this replica steps down and the new
        configuration elects a leader. `on_outcome` is called exactly once, and never from within
        this call.
        """

    def membership(self) -> MembershipStatus: ...

    @property
    def applied_index(self) -> int:
        """The field of `status` that every response needs, without the cost of the others."""

    def status(self) -> LogStatus: ...
