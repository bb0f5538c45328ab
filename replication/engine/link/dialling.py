"""Keeps connecting to the peers with higher ids, with exponential backoff."""

import asyncio
import itertools
from collections.abc import Mapping
from random import Random
from typing import Final, Protocol

import structlog

from replication.config import PeerAddress, ReplicationConfig
from replication.engine.link.session import Session

log = structlog.get_logger(__name__)

_CONNECT_TIMEOUT_S: Final = 1.0


class SessionFactory(Protocol):
    def new_session(self, dialed: str | None = None) -> Session: ...

    def forget_session(self, session: Session) -> None:
        """Discard a session that never connected."""


class Dialer:
    def __init__(self, config: ReplicationConfig, sessions: SessionFactory, random: Random) -> None:
        self._config = config
        self._sessions = sessions
        self._random = random
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def update(self, contacts: Mapping[str, PeerAddress]) -> None:
        """Start dialing the peers that are new in `contacts`."""
        loop = asyncio.get_running_loop()
        for peer, address in sorted(contacts.items()):
            if self._config.replica_id < peer and peer not in self._tasks:
                dial_loop = self._keep_dialing(peer, address)
                self._tasks[peer] = loop.create_task(dial_loop, name=f"dial {peer}")

    def drop(self, peer: str) -> None:
        """Stop dialing a peer that was removed or has a new address."""
        task = self._tasks.pop(peer, None)
        if task is not None:
            task.cancel()

    def stop(self) -> None:
        for task in self._tasks.values():
            task.cancel()

    async def wait_stopped(self) -> None:
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)

    async def _keep_dialing(self, peer: str, address: PeerAddress) -> None:
        delay_min_s = self._config.reconnect_delay_min_ms / 1000
        delay_max_s = self._config.reconnect_delay_max_ms / 1000
        delay_s = delay_min_s
        # A configuration has stale addresses if members moved while there was no leader. So the
        # address in the settings is tried too, and the handshake identifies the replica.
        named = self._config.peers.get(peer, address)
        for where in itertools.cycle(dict.fromkeys((address, named))):
            if await self._dial(peer, where):
                delay_s = delay_min_s
            await asyncio.sleep(delay_s * (0.5 + self._random.random()))
            delay_s = min(2 * delay_s, delay_max_s)

    async def _dial(self, peer: str, address: PeerAddress) -> bool:
        """Connect, wait until the session closes, and return whether its handshake succeeded."""
        session = self._sessions.new_session(peer)
        try:
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                await asyncio.get_running_loop().create_connection(
                    lambda: session, address.host, address.port
                )
        except OSError as error:
            log.debug("raft_peer_not_reached", peer=peer, detail=str(error))
            return False
        finally:
            if not session.is_connected:
                self._sessions.forget_session(session)
        await session.ended.wait()
        return session.peer is not None
