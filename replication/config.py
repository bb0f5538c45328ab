"""Settings of a replica of the log, with their units, meaning and bounds."""

import ipaddress
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

MIB: Final = 1024 * 1024
STATE_FORMAT_CHARS_MAX: Final = 64
ID_PATTERN: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")


class PeerAddress(NamedTuple):
    """The address of another replica's Raft link."""

    host: str
    port: int


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """PEM files of this replica. They may be replaced at any time: new sessions use the new ones.

    Attributes:
        ca: certificate authorities of the cluster: several during a change from one to another.
        certificate: for the name `trimast://<cluster_id>/master/<replica_id>`.
        key: of the certificate; only its owner may be able to read it.
        is_revoked: whether the certificate of another replica, in DER format, was revoked.
    """

    ca: Path
    certificate: Path
    key: Path
    is_revoked: Callable[[bytes], bool] = lambda _certificate: False


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicationConfig:
    """Raises `ValueError` for a value out of bounds, and names the setting."""

    cluster_id: str
    """The same for all replicas of a cluster, and for no other cluster. Letters, digits, `._-`."""

    replica_id: str
    """The id of this replica, fixed for its data directory. Letters, digits, `._-`."""

    data_directory: Path
    """Used by this replica alone. Created if it does not exist."""

    listen_host: str = "127.0.0.1"
    """The address on which the Raft link listens. Any but loopback needs `tls`."""

    listen_port: int = 5053
    """0 to 65535; 0 lets the system choose. Not used without peers."""

    peers: Mapping[str, PeerAddress] = field(default_factory=dict)
    """Addresses by id: all other members of a new cluster; or, for a replica that joins a cluster,
    some of its members. Once this replica knows a configuration, it uses that instead. Empty: a
    cluster of one replica."""

    notes: Mapping[str, str] = field(default_factory=dict)
    """A note for each member of a new cluster, by id, this replica included. The user of the log
    defines it; the log does not interpret it."""

    command_version: int = 0
    """The newest version of the commands that the state machine can read. The other replicas are
    told, so that the user of the log can wait with new commands until all members know them. The
    log does not interpret it. 0 to 2^32 - 1."""

    advertised: PeerAddress | None = None
    """The address at which other replicas reach this one. None: the one on which it listens."""

    tls: TlsFiles | None = None
    """Both sides of each session authenticate with certificates. None: plaintext, allowed only if
    all addresses are loopback."""

    insecure: bool = False
    """Allow plaintext on other addresses too. Any client that reaches the port can then act as a
    replica, and change everything that the log controls."""

    allow_users: tuple[str, ...] = ()
    """Other users of this machine whose replicas may connect over loopback, by name or uid. Root
    and the user of this process may always."""

    election_timeout_min_ms: int = 450
    """How long followers wait for a heartbeat before they start an election, and how long a leader
    leads without an answer from a quorum. Time in which this process could not read its messages
    does not count. At least 3 heartbeats."""

    election_timeout_max_ms: int = 800
    """Followers start an election at different times between the min and this. Above the min."""

    heartbeat_ms: int = 100
    """How often a leader sends heartbeats. At least 10."""

    change_patience_ms: int = 30_000
    """A change of members fails if its new members make no progress for this long. At least
    1000."""

    proposal_deadline_ms: int = 10_000
    """A proposal without an outcome is answered `OutcomeUnknown` after this time. At least 100."""

    pending_proposals_max: int = 10_000
    """Proposals that may wait for their outcome. More are refused as `OVERLOADED`."""

    entries_under_way_max: int = 1
    """Entries of a leader that may wait for their commit. Further proposals gather for the next
    entry, so a low number makes entries larger under load. At least 1."""

    pending_bytes_max: int = 64 * MIB
    """Bytes of all commands that may wait for their outcome. More are refused as `OVERLOADED`."""

    command_bytes_max: int = MIB
    """The largest command. Larger ones are refused as `TOO_LARGE`. At most 1 MiB."""

    entry_weight_max: int = 4096
    """Greatest weight of the commands in one entry, unless it has a single one: see
    `ReplicatedLog.propose`. An entry is applied in one turn of the event loop, so use a low value
    if commands are slow to apply. At least 1."""

    apply_commands_per_turn_max: int = 500
    """Commands applied in one turn of the event loop, or one entry if that has more. A turn ends
    earlier if they take long."""

    segment_bytes_max: int = 64 * MIB
    """The log begins a new file when the current one has this size. At least 64 KiB."""

    snapshot_after_bytes: int = 64 * MIB
    """A snapshot is written when commands of this size were applied since the last one. Then the
    log before it is removed. At least 1."""

    snapshot_after_entries: int = 500_000
    """The same for the number of entries. At least 1."""

    snapshot_retry_ms: int = 10_000
    """Wait before the next try after a snapshot could not be written. At least 1."""

    disk_reserve_bytes: int = 64 * MIB
    """While less than this is free on the disk, the log does not grow: proposals are refused as
    `DISK_FULL`; reads and elections go on. 0: it grows until writing fails."""

    trailing_entries: int = 5_000
    """Entries kept in the log before a snapshot, for replicas that are a little behind."""

    trailing_bytes_max: int = 16 * MIB
    """The same for their size."""

    transfer_chunk_bytes: int = 128 * 1024
    """Snapshots are sent to other replicas in parts of this size. 1 KiB to 1 MiB."""

    digest_every_entries: int = 10_000
    """How often replicas compare hashes of their states; less often if the state is larger than
    4 MiB. A replica whose state differs from that of the others stops. At least 1."""

    state_format: str = ""
    """The name of the format in which the state is written. Hashes are compared only between
    replicas with the same format, because releases may differ in it. At most 64 characters."""

    handshake_timeout_ms: int = 2_000
    """A new connection is closed if its handshake takes longer than this. At least 100."""

    reconnect_delay_min_ms: int = 20
    """Wait before reconnecting to a peer; doubles with each failure. At least 1."""

    reconnect_delay_max_ms: int = 500
    """The longest wait before reconnecting to a peer."""

    outbound_bytes_max: int = 32 * MIB
    """A session is closed if this much data waits for a slow reader. At least 16 MiB."""

    def __post_init__(self) -> None:
        _check(ID_PATTERN.fullmatch(self.cluster_id) is not None, "cluster_id", self.cluster_id)
        for replica_id in (self.replica_id, *self.peers):
            _check(ID_PATTERN.fullmatch(replica_id) is not None, "replica_id", replica_id)
        _check(self.replica_id not in self.peers, "peers", "a replica is not its own peer")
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
        _check(self.change_patience_ms >= 1000, "change_patience_ms", self.change_patience_ms)
        _check(self.proposal_deadline_ms >= 100, "proposal_deadline_ms", self.proposal_deadline_ms)
        _check(self.pending_proposals_max >= 1, "pending_proposals_max", self.pending_proposals_max)
        _check(1 <= self.command_bytes_max <= MIB, "command_bytes_max", self.command_bytes_max)
        _check(self.entries_under_way_max >= 1, "entries_under_way_max", self.entries_under_way_max)
        _check(
            self.pending_bytes_max >= self.command_bytes_max,
            "pending_bytes_max",
            self.pending_bytes_max,
        )
        for setting in ("entry_weight_max", "apply_commands_per_turn_max"):
            _check(getattr(self, setting) >= 1, setting, getattr(self, setting))
        _check(self.segment_bytes_max >= 65_536, "segment_bytes_max", self.segment_bytes_max)
        for setting in (
            "snapshot_after_bytes",
            "snapshot_after_entries",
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
        self._check_encrypted()

    @property
    def is_local(self) -> bool:
        """Whether it listens on loopback."""
        return _is_loopback(self.listen_host)

    def _check_encrypted(self) -> None:
        if self.tls is not None or self.insecure or not self.peers:
            return
        hosts = (self.listen_host, *(address.host for address in self.peers.values()))
        open_to_others = sorted({host for host in hosts if not _is_loopback(host)})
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


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        # Other names may resolve to another address later.
        return host == "localhost"
