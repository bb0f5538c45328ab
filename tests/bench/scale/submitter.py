"""Submits jobs during a failover, over connections that were opened before it."""

import asyncio
from collections import deque
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final

import aiohttp

from trimast.net.client.http_peer import HttpPeer
from trimast.net.errors import DO_NOT_FORWARD

CONNECTIONS: Final = 20
"""For each master. This is far below the limit of concurrent calls of one user."""
_RETRY_AFTER_S: Final = 0.02
_RETRIED: Final = (
    HTTPStatus.TEMPORARY_REDIRECT,
    HTTPStatus.TOO_MANY_REQUESTS,
    HTTPStatus.SERVICE_UNAVAILABLE,
)

Job = dict[str, Any]


def constrained_job(name: str, constraint: str) -> Job:
    return {"name": name, "command": ["sleep", "inf"], "cpus": 0.1, "constraints": [constraint]}


class Submitter:
    def __init__(self, session: aiohttp.ClientSession, masters: Sequence[HttpPeer]) -> None:
        self._session = session
        self._masters = masters
        # Connections are reused only with the same TLS context.
        self._options = masters[0].options

    async def connect(self) -> None:
        for master in self._masters:
            await asyncio.gather(*(self._greet(master) for _ in range(CONNECTIONS)))

    async def submit(self, jobs: Sequence[Job]) -> None:
        """Submit each job exactly once. Raises RuntimeError if one is refused."""
        unsent = deque(jobs)
        while unsent:
            leader = await self._find_leader(unsent.popleft())
            await asyncio.gather(*(self._drain(leader, unsent) for _ in range(CONNECTIONS)))

    async def _greet(self, master: HttpPeer) -> None:
        async with self._session.get(master.url("/health"), **self._options) as response:
            await response.read()

    async def _find_leader(self, job: Job) -> HttpPeer:
        """Offer a job to all masters, and return the one that accepts it."""
        attempts = [asyncio.create_task(self._insist(master, job)) for master in self._masters]
        try:
            done, _ = await asyncio.wait(attempts, return_when=asyncio.FIRST_COMPLETED)
            return done.pop().result()
        finally:
            for attempt in attempts:
                attempt.cancel()

    async def _insist(self, master: HttpPeer, job: Job) -> HttpPeer:
        while not await self._post(master, job):  # noqa: ASYNC110
            await asyncio.sleep(_RETRY_AFTER_S)
        return master

    async def _drain(self, leader: HttpPeer, unsent: deque[Job]) -> None:
        while unsent:
            job = unsent.popleft()
            if not await self._post(leader, job):
                unsent.append(job)
                return

    async def _post(self, master: HttpPeer, job: Job) -> bool:
        url = master.url(f"/v1/jobs?request_id={job['name']}")
        try:
            async with self._session.post(
                url, json=job, headers=DO_NOT_FORWARD, allow_redirects=False, **self._options
            ) as response:
                text = await response.text()
        except aiohttp.ClientConnectionError:
            return False
        if response.status in _RETRIED:
            return False
        if not response.ok:
            raise RuntimeError(f"{master} has refused {job['name']}: {text}")
        return True
