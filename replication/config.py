"""Settings of a replica of the log, with their units, meaning and bounds."""

import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from msgspec import Struct, field

from trimast.model.addresses import is_loopback
from trimast.model.units import MIB
from trimast.replication.membership import PeerAddress as PeerAddress
from trimast.replication.membership import SealCheck

STATE_FORMAT_CHARS_MAX: Final = 64
COMMAND_BYTES_MAX: Final = 7 * MIB // 4
"""An append of 2 MiB must exceed an entry, and fit into a frame of 4 MiB together with one."""
ID_PATTERN: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")


class TlsFiles(Struct, frozen=True):
    """The PEM files of this replica. New sessions use the current files, so they can be rotated.

    Attributes:
        ca: The cluster's certificate authorities. There are several during a rotation.
        certificate: The certificate for `trimast://<cluster_id>/master/<replica_id>`.
        key: The certificate's private key, which only its owner may be able to read.
        is_revoked: Returns whether a peer's certificate, in DER format, was revoked.
    """

    ca: Path
    certificate: Path
    key: Path
    is_revoked: Callable[[bytes], bool] = lambda _certificate: False


class ReplicationConfig(Struct, frozen=True, kw_only=True):
    """The settings of one replica. A value that is out of bounds raises `ValueError`."""

    cluster_id: str
    """The cluster's unique id, shared by all of its replicas. Letters, digits, `._-`."""

    replica_id: str
    """The id of this replica, fixed for its data directory. Letters, digits, `._-`."""

    data_directory: Path
    """The directory that only this replica uses. It is created if it does not exist."""

    listen_host: str = "127.0.0.1"
    """The address on which the Raft link listens. Any address but loopback requires `tls`."""

    listen_port: int = 5053
    """The port of the Raft link, 0 to 65535; 0 lets the system choose. Unused without peers."""

    peers: Mapping[str, PeerAddress] = field(default_factory=dict)
    """The addresses of other replicas, by id.

    A new cluster lists all other members, and a replica that joins a cluster lists some of them.
    Once this replica knows a configuration, it uses that instead. Without peers, the cluster has
    one replica.
    """

    notes: Mapping[str, str] = field(default_factory=dict)
    """An opaque application string for each member of a new cluster, including this one, by id."""

    command_version: int = 0
    """The newest command version that the state machine can read, from 0 to 2^32 - 1.

    The log only passes it to the other replicas, so that the application can withhold new commands
    until all members support them.
    """

    oldest_command_version: int = 0
    """Peers with a lower `command_version` are refused."""

    is_cold: Callable[[], bool] = lambda: False
    """Returns whether the application would be slow to take over, so that others campaign first."""

    on_cpu_wait: Callable[[float], None] = lambda _wait_s: None
    """Called several times per second with the seconds that the event loop has waited to run."""

    find_snapshot_index: Callable[[], int] = lambda: 0
    """Returns an applied entry that a snapshot should include as soon as possible, or 0."""
    validate_seal: SealCheck = lambda _configuration, _is_final: None
    """Returns why the next members lack state that the application keeps beside the log, or None.

    After a delay, the leader asks several times a second until the change is over. If the second
    argument is true and the result is None, it appends the seal at once.
    """

    advertised: PeerAddress | None = None
    """The address at which peers reach this replica. None means the listening address."""

    zone: str = ""
    """The failure domain of this replica, which it tells its peers."""

    can_bootstrap: bool = True
    """Whether replicas that are all empty create a cluster. Otherwise, they wait for one."""

    announces: bool = False
    """Whether this replica tells its peers `advertised` and its own note.

    The leader then writes both to the configuration if they have changed. This requires `tls`,
    since the certificate proves who has moved.
    """

    tls: TlsFiles | None = None
    """Certificates for mutual TLS. None means plaintext, which is allowed only on loopback."""

    insecure: bool = False
    """Allow plaintext on other addresses too. Any client that reaches the port can then act as a
    replica, and change everything that the log controls."""

    allow_users: tuple[str, ...] = ()
    """Local users, by name or uid, whose replicas may connect over loopback.

    Root and the user of this process are always allowed.
    """

    election_timeout_min_ms: int = 450
    """How long followers wait for a heartbeat before they start an election.

    Time in which this process could not read its messages does not count, and both timeouts grow
    up to eightfold while delays are observed. It must be at least 3 heartbeats.
    """

    election_timeout_max_ms: int = 800
    """The upper end of the followers' staggered election timeouts. It must exceed the minimum.

    A leader steps down if no quorum has responded for this long.
    """

    heartbeat_ms: int = 100
    """How often a leader sends heartbeats. At least 10."""

    change_timeout_ms: int = 30_000
    """A membership change fails if its new members make no progress for this long. At least 1000.
    """

    proposal_deadline_ms: int = 10_000
    """How long a proposal may wait before its outcome is `OutcomeUnknown`. At least 100."""

    pending_proposals_max: int = 10_000
    """The maximum number of pending proposals. Further proposals are refused as `OVERLOADED`."""

    inflight_entries_max: int = 1
    """The maximum number of uncommitted entries at the leader. At least 1.

    Further proposals are batched into the next entry, so a low limit makes entries larger under
    load.
    """

    pending_bytes_max: int = 64 * MIB
    """The maximum total size of pending commands. Further proposals are refused as `OVERLOADED`."""

    command_bytes_max: int = COMMAND_BYTES_MAX
    """The maximum size of a command, up to 1.75 MiB. Larger ones are refused as `TOO_LARGE`."""

    entry_weight_max: int = 4096
    """The maximum total weight of an entry with several commands. At least 1.

    An entry is applied in one event loop iteration, so use a low value if commands are slow to
    apply. See `ReplicatedLog.propose`.
    """

    apply_batch_commands_max: int = 500
    """The maximum number of commands applied in one event loop iteration.

    An entry is never split. The iteration yields earlier if the commands are slow.
    """

    segment_bytes_max: int = 64 * MIB
    """The size at which the log starts a new segment file. At least 64 KiB."""

    snapshot_after_bytes: int = 64 * MIB
    """The size of applied commands that triggers a snapshot and log compaction. At least 1."""

    snapshot_after_entries: int = 500_000
    """The number of applied entries that triggers a snapshot and log compaction. At least 1."""

    snapshot_after_ms: int = 7 * 24 * 3_600_000
    """The time after which a quiet log is compacted too. At least 1."""

    snapshot_retry_ms: int = 10_000
    """The delay before a failed snapshot is retried. At least 1."""

    disk_reserve_bytes: int = 64 * MIB
    """The free disk space below which the log stops growing.

    Proposals are then refused as `DISK_FULL`, while reads and elections continue. With 0, the log
    grows until a write fails.
    """

    trailing_entries: int = 5_000
    """The number of entries kept before a snapshot, for replicas that lag slightly."""

    trailing_bytes_max: int = 16 * MIB
    """The maximum total size of the trailing entries."""

    transfer_chunk_bytes: int = 128 * 1024
    """The size of the chunks in which snapshots are sent to peers. 1 KiB to 1 MiB."""

    digest_every_entries: int = 10_000
    """How often replicas compare digests of their states. At least 1.

    States above 4 MiB are compared less often. A replica whose state has diverged stops.
    """

    state_format: str = ""
    """The name of the state's format, at most 64 characters.

    Releases may encode the state differently, so only replicas with the same format compare
    digests.
    """

    handshake_timeout_ms: int = 2_000
    """A new connection is closed if its handshake takes longer than this. At least 100."""

    reconnect_delay_min_ms: int = 20
    """The initial delay of the exponential backoff for reconnecting to a peer. At least 1."""

    reconnect_delay_max_ms: int = 500
    """The maximum delay before reconnecting to a peer."""

    outbound_bytes_max: int = 32 * MIB
    """The send backlog at which a session to a slow reader is closed. At least 16 MiB."""

    def __post_init__(self) -> None:
        _check(ID_PATTERN.fullmatch(self.cluster_id) is not None, "cluster_id", self.cluster_id)
        for replica_id in (self.replica_id, *self.peers):
            _check(ID_PATTERN.fullmatch(replica_id) is not None, "replica_id", replica_id)
        _check(self.replica_id not in self.peers, "peers", "a replica is not its own peer")
        _check(not self.announces or self.tls is not None, "announces", "it requires tls")
        _check(len(self.peers) <= 8, "peers", len(self.peers))
        _check(0 <= self.listen_port <= 65_535, "listen_port", self.listen_port)
        for address in self.peers.values():
            _check(0 < address.port <= 65_535, "peers", address)
        _check(self.heartbeat_ms >= 10, "heartbeat_ms", self.heartbeat_ms)
        _check(
            self.election_timeout_min_ms >= 3 * self.heartbeat_ms,
            "election_timeout_min_ms",
            self.election_timeout_min_ms,
        )
        _check(
            self.election_timeout_max_ms > self.election_timeout_min_ms,
            "election_timeout_max_ms",
            self.election_timeout_max_ms,
        )
        _check(self.change_timeout_ms >= 1000, "change_timeout_ms", self.change_timeout_ms)
        _check(self.proposal_deadline_ms >= 100, "proposal_deadline_ms", self.proposal_deadline_ms)
        _check(self.pending_proposals_max >= 1, "pending_proposals_max", self.pending_proposals_max)
        _check(
            1 <= self.command_bytes_max <= COMMAND_BYTES_MAX,
            "command_bytes_max",
            self.command_bytes_max,
        )
        _check(self.inflight_entries_max >= 1, "inflight_entries_max", self.inflight_entries_max)
        _check(
            self.pending_bytes_max >= self.command_bytes_max,
            "pending_bytes_max",
            self.pending_bytes_max,
        )
        for setting in ("entry_weight_max", "apply_batch_commands_max"):
            _check(getattr(self, setting) >= 1, setting, getattr(self, setting))
        _check(self.segment_bytes_max >= 65_536, "segment_bytes_max", self.segment_bytes_max)
        for setting in (
            "snapshot_after_bytes",
            "snapshot_after_entries",
            "snapshot_after_ms",
            "snapshot_retry_ms",
            "digest_every_entries",
        ):
            _check(getattr(self, setting) >= 1, setting, getattr(self, setting))
        _check(len(self.state_format) <= STATE_FORMAT_CHARS_MAX, "state_format", self.state_format)
        _check(self.disk_reserve_bytes >= 0, "disk_reserve_bytes", self.disk_reserve_bytes)
        _check(self.trailing_entries >= 0, "trailing_entries", self.trailing_entries)
        _check(self.trailing_bytes_max >= 0, "trailing_bytes_max", self.trailing_bytes_max)
        _check(
            1024 <= self.transfer_chunk_bytes <= MIB,
            "transfer_chunk_bytes",
            self.transfer_chunk_bytes,
        )
        _check(self.handshake_timeout_ms >= 100, "handshake_timeout_ms", self.handshake_timeout_ms)
        _check(
            1 <= self.reconnect_delay_min_ms <= self.reconnect_delay_max_ms,
            "reconnect_delay_min_ms",
            self.reconnect_delay_min_ms,
        )
        _check(self.outbound_bytes_max >= 16 * MIB, "outbound_bytes_max", self.outbound_bytes_max)
        self._require_encryption()

    @property
    def is_local(self) -> bool:
        """Whether this replica listens on loopback."""
        return is_loopback(self.listen_host)

    def _require_encryption(self) -> None:
        if self.tls is not None or self.insecure or not self.peers:
            return
        hosts = (self.listen_host, *(address.host for address in self.peers.values()))
        open_to_others = sorted({host for host in hosts if not is_loopback(host)})
        if open_to_others:
            raise ValueError(
                f"the Raft link would be plaintext on {', '.join(open_to_others)}, and any "
                "client could act as a replica. Give each replica a certificate (tls; for "
                "masters: `trimast init` and `trimast join`), or allow plaintext if the network "
                "is closed to others (insecure; --raft-insecure)"
            )


def _check(holds: bool, setting: str, value: object) -> None:
    if not holds:
        raise ValueError(f"replication setting {setting} is out of bounds: {value}")
