"""Messages between replicas. `wire.py` encodes them."""

from msgspec import Struct

from trimast.model.value import Value
from trimast.replication.config import PeerAddress
from trimast.replication.health import ElectionCause
from trimast.replication.membership import Configuration
from trimast.replication.storage.snapshot_file import SnapshotInfo


class ReplicaInfo(Struct, frozen=True):
    """A replica's description of itself, sent when a session opens.

    Attributes:
        configuration: The number of the newest configuration that it knows, or 0 for none.
        disk_id: The id of its data directory.
        starts: How many times it was started from that directory.
        incarnation: A random number that identifies this start.
        term, voted_for: Its term, and its vote in that term or "".
        last_index: The index of the last entry on its disk.
        command_version: See `ReplicationConfig`.
        address, note: What it announces, or None and ""; see `ReplicationConfig.announces`.
        is_voter: Whether its configuration names its disk.
    """

    configuration: int
    disk_id: str
    starts: int
    incarnation: int
    term: int = 0
    voted_for: str = ""
    last_index: int = 0
    command_version: int = 0
    address: PeerAddress | None = None
    note: str = ""
    is_voter: bool = False
    zone: str = ""


class NewerConfiguration(Value):
    """Sent to a replica that knows an older configuration, or none."""

    configuration: Configuration


class StaleDisk(Value):
    """Sent to a replica that runs from a stale copy of its disk: the sender saw a later start."""

    disk_id: str
    starts: int


class Append(Value):
    """Raft's AppendEntries request.

    Attributes:
        sequence: The send time in microseconds of the leader's clock, strictly increasing. The
            response echoes it, which proves that the follower had contact at that time or later.
        entries: The entries from `prev_index + 1` on, as (payload with type byte, index, term).
    """

    sequence: int
    prev_index: int
    prev_term: int
    commit_index: int
    entries: tuple[tuple[bytes, int, int], ...]


class Matched(Value):
    """Acknowledges that all entries below this index equal the leader's, and are on disk."""

    matched_below: int


class Retry(Value):
    """Rejects an append whose previous entry is missing, and requests entries from `retry_from`."""

    retry_from: int


class Heartbeat(Value):
    sequence: int


class HeartbeatResponse(Value):
    pass


class VoteRequest(Value):
    """Raft's RequestVote request.

    Attributes:
        is_transfer: Whether the leader of the previous term requested this election.
    """

    last_index: int
    last_term: int
    is_transfer: bool = False


class Vote(Value):
    pass


class PreVoteRequest(Value):
    """Asks whether the receiver would vote for the sender in this term. Changes no state."""

    proposed_term: int
    last_index: int
    last_term: int


class PreVote(Value):
    proposed_term: int


class Stale(Value):
    """Refuses a message of an older term, or a pre-vote. The envelope carries the newer term."""


class SnapshotPart(Value):
    """A chunk of the leader's snapshot file, or an offer of the snapshot if `data` is empty.

    Attributes:
        snapshot: The description that the complete file must match.
        start: The offset of `data` in the file.
    """

    sequence: int
    snapshot: SnapshotInfo
    start: int
    data: bytes


class SnapshotProgress(Value):
    """Reports how many leading bytes of a snapshot were received.

    Attributes:
        checksum: Identifies the snapshot.
        resume: Requests the chunk that starts at `received_bytes`. It is set in the response to an
            offer, and to a chunk that is out of order.
    """

    checksum: int
    received_bytes: int
    resume: bool


class TimeoutNow(Value):
    """Asks a follower that has the leader's whole log to start an election immediately."""

    cause: ElectionCause = ElectionCause.REQUESTED


class StateDigest(Value):
    """The digest of the sender's state after entry `index`.

    Attributes:
        state_format: Only digests of the same format are compared.
    """

    index: int
    digest: bytes
    state_format: str


Body = (
    Append
    | Matched
    | Retry
    | Heartbeat
    | HeartbeatResponse
    | VoteRequest
    | Vote
    | PreVoteRequest
    | PreVote
    | Stale
    | SnapshotPart
    | SnapshotProgress
    | TimeoutNow
    | StateDigest
)


class Envelope(Value):
    """A message with the header that every message carries.

    Attributes:
        term: The sender's term when it sent the message (S1).
        echo: The sequence of the request to which this message responds, or 0.
        is_short_of_space: Whether the sender's disk is nearly full.
    """

    term: int
    echo: int
    body: Body
    is_short_of_space: bool = False
