"""Collects the messages of one engine step, to send them while the disk syncs."""

from collections.abc import Mapping
from operator import itemgetter
from typing import Final

from trimast.replication.config import PeerAddress
from trimast.replication.transport.network import Network

_PEER: Final = itemgetter(0)


class SendQueue:
    """Implements `outbox.Links`."""

    def __init__(self, net: Network) -> None:
        self._net = net
        self._waiting: list[tuple[str, bytes]] = []
        self.is_dropping = False
        """Whether a drill discards all new frames."""

    def send(self, peer: str, frame: bytes) -> None:
        if not self.is_dropping:
            self._waiting.append((peer, frame))

    def send_all(self) -> None:
        for peer, frame in sorted(self._waiting, key=_PEER):
            self._net.send(peer, frame)
        self._waiting.clear()

    def forget(self, peer: str) -> None:
        """Drop the messages of a closed session, which must not arrive in the next one."""
        self._waiting = [(to, frame) for to, frame in self._waiting if to != peer]

    def close_session(self, peer: str) -> None:
        self.send_all()
        self._net.close_session(peer)

    def set_contacts(self, contacts: Mapping[str, PeerAddress]) -> None:
        self._net.set_contacts(contacts)
