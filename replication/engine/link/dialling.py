"""Connects to the peers with higher ids, again and again, until it is stopped."""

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


class SessionMaker(Protocol):
    def new_session(self, dialled: str | None = None) -> Session: ...

    def forget_session(self, session: Session) -> None:
        """It never connected."""


class Dialling:
    def __init__(self, config: ReplicationConfig, sessions: SessionMaker, random: Random) -> None:
        self._config = config
        self._sessions = sessions
        self._random = random
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def follow(self, contacts: Mapping[str, PeerAddress]) -> None:
        """Connect to those that are new."""
        loop = asyncio.get_running_loop()
        for peer, address in sorted(contacts.items()):
            if self._config.replica_id < peer and peer not in self._tasks:
                dialling = self._keep_dialling(peer, address)
                self._tasks[peer] = loop.create_task(dialling, name=f"dial {peer}")

    def drop(self, peer: str) -> None:
        """It is gone, or has another address."""
        task = self._tasks.pop(peer, None)
        if task is not None:
            task.cancel()

    def stop(self) -> None:
        for task in self._tasks.values():
            task.cancel()

    async def wait_stopped(self) -> None:
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)

    async def _keep_dialling(self, peer: str, address: PeerAddress) -> None:
        delay_min_s = self._config.reconnect_delay_min_ms / 1000
        delay_max_s = self._config.reconnect_delay_max_ms / 1000
        delay_s = delay_min_s
        # A configuration has old addresses if members moved while there was no leader. So the
        # address in the settings is tried too; the handshake tells which replica it is.
        named = self._config.peers.get(peer, address)
        for where in itertools.cycle(dict.fromkeys((address, named))):
            if await self._dial(peer, where):
                delay_s = delay_min_s
            await asyncio.sleep(delay_s * (0.5 + self._random.random()))
            delay_s = min(2 * delay_s, delay_max_s)

    async def _dial(self, peer: str, address: PeerAddress) -> bool:
        """Connect, and return when the session has ended: whether there was one."""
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
