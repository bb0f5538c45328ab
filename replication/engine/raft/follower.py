"""The leader's record of one follower's progress."""

from collections import deque
from dataclasses import dataclass, field
from typing import Final

_SMOOTHING: Final = 8


@dataclass(slots=True)
class Progress:
    """The replication progress of one follower, like `Progress` in etcd.

    Attributes:
        contact_s: The send time of the newest message to which the follower has responded.
        acked_sequence: The sequence of that message, or 0 if there was none in this term.
        round_trip_s: The round-trip time, smoothed as in TCP (RFC 6298), or 0 before the first
            response. It includes the follower's fsync of new entries.
        matched_index: The highest index that the follower has acknowledged.
        counted_index: The matched index that pysyncobj knows, which counts for commits.
        sent_index: The highest index sent in this session, or None if it is unknown.
        inflight: The last index and the size of each unacknowledged append with entries.
        probe_sequence: Set while the leader probes for the matched index. It then sends one append
            at a time, and ignores responses to messages before this sequence.
        probe_sent_s: When the probing append was sent, or None if none is in flight.
        is_paused: Whether too much is in flight or a snapshot is being sent. pysyncobj then
            considers the follower disconnected.
        paused_s: When the pause started.
        resumes_s: When sending resumes, if the pause only leaves CPU time to others.
    """

    contact_s: float = 0.0
    acked_sequence: int = 0
    round_trip_s: float = 0.0
    matched_index: int = 0
    counted_index: int = 0
    sent_index: int | None = None
    append_sent_s: float = float("-inf")
    sent_commit_index: int = 0
    inflight: deque[tuple[int, int]] = field(default_factory=deque)
    inflight_bytes: int = 0
    probe_sequence: int | None = None
    probe_sent_s: float | None = None
    is_paused: bool = False
    paused_s: float = 0.0
    resumes_s: float = float("inf")

    def record_response(self, sequence: int, now_s: float) -> None:
        """Record a response. A message's sequence is also its send time in microseconds."""
        sent_s = sequence / 1e6
        self.contact_s = max(self.contact_s, sent_s)
        self.acked_sequence = max(self.acked_sequence, sequence)
        took_s = max(0.0, now_s - sent_s)
        before_s = self.round_trip_s or took_s
        self.round_trip_s = before_s + (took_s - before_s) / _SMOOTHING

    def forget_session(self) -> None:
        self.sent_index = None
        self.inflight.clear()
        self.inflight_bytes = 0
        self.probe_sequence = None
        self.probe_sent_s = None
