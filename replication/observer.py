"""Events of a replica, for metrics."""

from typing import Final, Protocol

REJECTIONS: Final = (
    "cut_short",
    "frame_too_large",
    "handshake_timeout",
    "malformed_frame",
    "not_a_member",
    "other_user",
    "peer_refused",
    "refused_by_peer",
    "tls_broken",
    "tls_certificate_expired",
    "tls_certificate_missing",
    "tls_certificate_not_yet_valid",
    "tls_certificate_refused",
    "tls_plaintext",
    "tls_refused_by_peer",
    "tls_unexpected",
    "tls_unknown_authority",
    "tls_wrong_identity",
)
"""The causes passed to `LogObserver.frame_rejected`.

`not_a_member` is a replica of this cluster that was removed or has not been added yet.
"""


class LogObserver(Protocol):
    """Receives a replica's events on the event loop. Its methods must not block or raise."""

    def commands_committed(self, count: int) -> None:
        """Record an applied entry with `count` commands. A new leader's empty entry has 0."""

    def proposal_committed(self, latency_s: float) -> None:
        """Record the time from `propose` to the `Committed` outcome, on the proposing replica."""

    def log_synced(self, duration_s: float, size_bytes: int) -> None:
        """Record that one write of the log has reached stable storage."""

    def leader_changed(self, leader_id: str | None) -> None:
        """Record that this replica has a new leader, or none."""

    def frame_rejected(self, cause: str) -> None:
        """Record a session that was closed for one of the causes in `REJECTIONS`."""

    def snapshot_written(self, index: int, size_bytes: int, duration_s: float) -> None:
        """Record that a snapshot of the state after entry `index` is durable."""

    def snapshot_failed(self) -> None:
        """Record that a snapshot could not be written or installed. It is retried later."""

    def snapshot_installed(self, index: int, size_bytes: int) -> None:
        """Record that a snapshot from the leader has replaced the state."""

    def disk_space_seen(self, free_bytes: int, free_inodes: float) -> None:
        """Record the free space of the data directory. Unlimited inodes are infinite."""

    def configuration_started(self, number: int, members: int) -> None:
        """Record the configuration that this replica now uses. Number 0 means none yet."""

    def digests_reset(self) -> None:
        """Drop all judgments of digests, because the members may have changed."""

    def digest_compared(self) -> None:
        """Record a comparison of this replica's state digest with a peer's at the same index."""

    def digest_mismatched(self) -> None:
        """Record that two digests differ, so one of the two replicas will stop."""

    def digest_judged(self, replica_id: str, is_wrong: bool) -> None:
        """Record whether a replica's digest differs from the one that a majority agrees on."""


class NullObserver:
    """Ignores all events."""

    def commands_committed(self, count: int) -> None: ...

    def proposal_committed(self, latency_s: float) -> None: ...

    def log_synced(self, duration_s: float, size_bytes: int) -> None: ...

    def leader_changed(self, leader_id: str | None) -> None: ...

    def frame_rejected(self, cause: str) -> None: ...

    def snapshot_written(self, index: int, size_bytes: int, duration_s: float) -> None: ...

    def snapshot_failed(self) -> None: ...

    def snapshot_installed(self, index: int, size_bytes: int) -> None: ...

    def disk_space_seen(self, free_bytes: int, free_inodes: float) -> None: ...

    def configuration_started(self, number: int, members: int) -> None: ...

    def digests_reset(self) -> None: ...

    def digest_compared(self) -> None: ...

    def digest_mismatched(self) -> None: ...

    def digest_judged(self, replica_id: str, is_wrong: bool) -> None: ...
