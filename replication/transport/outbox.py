"""Sends messages only after the term and vote that they reveal are on disk.

A replica that forgot its vote in a power failure could vote again in the same term, and that term
could have two leaders (Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 3.8; R6).
"""

from collections.abc import Mapping
from typing import Final, Protocol

from trimast.replication.config import PeerAddress
from trimast.replication.storage.wal import Wal
from trimast.replication.transport import wire
from trimast.replication.transport.messages import Body, Envelope, Stale


class Links(Protocol):
    """Sessions with the other replicas. Each delivers frames in order, or closes."""

    def send(self, peer: str, frame: bytes) -> None:
        """Send a frame. This must not call back into the engine, even if the session breaks."""

    def close_session(self, peer: str) -> None:
        """Close the session without calling `session_closed`, and reconnect to a current contact.

        Messages that were sent earlier may be lost.
        """

    def set_contacts(self, contacts: Mapping[str, PeerAddress]) -> None:
        """Keep sessions with these replicas only."""


class Outbox:
    """Puts the sender's term on each message (S1)."""

    def __init__(self, wal: Wal, links: Links) -> None:
        self._wal = wal
        self._links = links
        self._last: tuple[int, int, Body, bytes] = (0, 0, Stale(), b"")
        self._is_short_of_space = False
        self._held: dict[tuple[str, type[Body]], Envelope] = {}
        self.open_sessions: Final[set[str]] = set()

    def space_changed(self, *, is_short: bool) -> None:
        """Set the disk space flag that every envelope carries, starting with the next message."""
        self._is_short_of_space = is_short
        self._last = (0, 0, Stale(), b"")

    def send(self, peer: str, body: Body, *, echo: int = 0) -> None:
        if peer not in self.open_sessions:
            return
        if not self._wal.is_ballot_durable:
            self._hold(peer, Envelope(self._wal.term, echo, body))
            return
        term = self._wal.term
        last_term, last_echo, last_body, frame = self._last
        if body is not last_body or (term, echo) != (last_term, last_echo):
            frame = wire.encode(Envelope(term, echo, body, self._is_short_of_space))
            self._last = (term, echo, body, frame)
        self._links.send(peer, frame)

    def release(self) -> None:
        """Send the messages that have waited for the term and the vote, if these are on disk."""
        if not self._held or not self._wal.is_ballot_durable:
            return
        for (peer, _), envelope in self._held.items():
            # A vote or an acknowledgement from an earlier term would be false in this one.
            if envelope.term == self._wal.term:
                self.send(peer, envelope.body, echo=envelope.echo)
        self._held.clear()

    def session_closed(self, peer: str) -> None:
        self.open_sessions.discard(peer)
        self._held = {key: envelope for key, envelope in self._held.items() if key[0] != peer}

    def _hold(self, peer: str, envelope: Envelope) -> None:
        """Keep the newest message of each type, which bounds the memory if the disk hangs.

        Only a leader's appends build on each other, and its ballot is on disk before it is elected.
        """
        key = (peer, type(envelope.body))
        self._held.pop(key, None)
        self._held[key] = envelope
