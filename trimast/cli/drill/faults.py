"""The faults that a drill causes, and the wait for the recovery from each."""

import asyncio
import json
import signal
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Final, Protocol
from urllib.parse import urlencode

import aiohttp

from trimast.cli.connection import Masters
from trimast.cli.errors import Failed, InvalidUsage, LeaderMissing
from trimast.local.lifecycle import cluster_in, kill_member, start_one
from trimast.local.processes import launchers_under, send
from trimast.local.startup import wait_until_serving
from trimast.net.client.http_peer import detail_in
from trimast.net.client.responses import DrillState
from trimast.net.client.sessions import create_session
from trimast.net.drill import DRILL_PATH, RECOVERY_MAX_S, TimedFault
from trimast.net.errors import UNKNOWN_EFFECT, NoLeader

POLL_S: Final = 0.2
SETTLE_S: Final = 3.0
"""How long a master may be unready, as just after its start, before a drill is refused."""
_ACTIONS: Final = {
    None: "kill",
    TimedFault.FREEZE: "freeze (for {} s)",
    TimedFault.STALL_DISK: "stall (for {} s) the disk of",
    TimedFault.ISOLATE: "isolate (for {} s)",
}


@dataclass(frozen=True, slots=True)
class Recovery:
    """The process that a round has hit, and the seconds until each stage of the recovery."""

    target: str
    seconds: Mapping[str, float]


class Fault(Protocol):
    async def check(self, canary: str) -> str:
        """Return a description of the fault and its cluster, or raise Failed if it is not safe."""

    async def cause(self, canary: str) -> Recovery:
        """Cause the fault once, and wait until the cluster has recovered. Raises Failed."""


class _NoResponse(Exception):
    """No leader has responded. A request to begin a drill may still have taken effect."""


class LeaderFault:
    """Asks the leader to suffer a fault for `duration_s`, or by default to kill itself."""

    def __init__(
        self, masters: Masters, fault: TimedFault | None = None, duration_s: int = 0
    ) -> None:
        self._masters = masters
        self._fault = fault
        self._duration_s = duration_s
        self._state: DrillState  # `check` sets it.

    async def check(self, canary: str) -> str:
        self._state = await self._fetch_state(canary)
        settled_at_s = time.monotonic() + SETTLE_S
        while self._state["quorum_risk"] and time.monotonic() < settled_at_s:
            await asyncio.sleep(POLL_S)
            self._state = await self._fetch_state(canary)
        cluster = self._state["cluster"]
        if error_text := self._state["quorum_risk"] or self._state["obstacle"]:
            raise Failed(f"the cluster {cluster} refuses the drill: {error_text}")
        action = _ACTIONS[self._fault].format(self._duration_s)
        where = self._masters.directory or ", ".join(self._masters.addresses)
        return f"{action} the leader of the cluster {cluster} ({where})"

    async def _fetch_state(self, canary: str) -> DrillState:
        """Wait for a leader that responds, and return its state. Raises LeaderMissing."""
        deadline_s = time.monotonic() + self._masters.timeout_s
        while True:
            try:
                return await self._request("GET", canary)
            except _NoResponse as error:
                if time.monotonic() >= deadline_s:
                    raise LeaderMissing(str(error)) from error
                await asyncio.sleep(POLL_S)

    async def cause(self, canary: str) -> Recovery:
        # Under load, a master may be unready for a moment, such as while it copies a file.
        with suppress(TimeoutError, _NoResponse):
            async with asyncio.timeout(self._masters.timeout_s):
                while (await self._request("GET", canary))["quorum_risk"]:  # noqa: ASYNC110
                    await asyncio.sleep(POLL_S)
        try:
            before = await self._request("POST", canary, confirm=self._state["cluster"])
        except _NoResponse as error:
            raise Failed(
                f"the leader did not confirm the drill ({error}); {UNKNOWN_EFFECT}: trimast audit"
            ) from error
        began_s = time.monotonic()
        await asyncio.sleep(self._duration_s)
        while (missing := await self._find_missing(canary, before)) is not None:
            if time.monotonic() - began_s >= RECOVERY_MAX_S:
                raise Failed(f"the cluster has not recovered after {RECOVERY_MAX_S} s: {missing}")
            await asyncio.sleep(POLL_S)
        seconds = {
            "leader": self._state["elected_ms"] / 1000,
            "commit": self._state["committed_ms"] / 1000,
            "recovery": round(time.monotonic() - began_s, 3),
        }
        return Recovery(before["leader"], seconds)

    async def _find_missing(self, canary: str, before: DrillState) -> str | None:
        """Return what the recovery still lacks, or None."""
        try:
            state = await self._request("GET", canary)
        except (_NoResponse, NoLeader) as error:
            return str(error)
        if (
            self._fault is not None
            and state["epoch"] == before["epoch"]
            and not state["quorum_risk"]
        ):
            raise Failed(
                f"{before['leader']} has kept its leadership throughout the fault; see its log, or "
                "raise --seconds"
            )
        if state["failover_epoch"] <= before["epoch"]:
            return f"no other master has taken over from {before['leader']}"
        self._state = state
        return state["quorum_risk"] or None

    async def _request(self, method: str, canary: str, **more: str) -> DrillState:
        """Send a request to the leader. Raises Failed, NoLeader or _NoResponse."""
        masters = self._masters
        leader = masters.master_at(await asyncio.to_thread(masters.api().find_route_to_leader))
        query = {"canary": canary, **more}
        if self._fault is not None:
            query[self._fault] = str(self._duration_s)
        url = leader.url(f"{DRILL_PATH}?{urlencode(query)}")
        timeout = aiohttp.ClientTimeout(masters.response_timeout_s)
        try:
            async with (
                create_session(timeout=timeout) as session,
                session.request(method, url, allow_redirects=False, **leader.options) as response,
            ):
                body = await response.read()
        except (aiohttp.ClientError, TimeoutError) as error:
            reason = str(error) or "timeout"
            raise _NoResponse(f"the leader at {leader} does not respond: {reason}") from error
        if response.status in {307, 503}:
            raise _NoResponse("the leader has changed, or is out of reach")
        if response.status != 200:
            raise Failed(f"the cluster refuses the drill: {detail_in(body)}")
        state: DrillState = json.loads(body)
        return state


class AgentFault:
    """Kills a random agent of a local cluster, with its launcher or alone, and starts it again."""

    def __init__(self, masters: Masters, *, with_launcher: bool) -> None:
        if masters.directory is None:
            raise InvalidUsage(
                f"only agents of a cluster from `trimast up` can be killed, not those of "
                f"{masters.name or masters.addresses[0]}: pass --cluster local, or --temporary"
            )
        self._directory: Path = masters.directory
        self._with_launcher = with_launcher

    async def check(self, canary: str) -> str:
        cluster = cluster_in(self._directory)
        dead = [member.id for member in cluster.members if member not in cluster.alive]
        if dead:
            raise InvalidUsage(f"{', '.join(dead)} not running; start them: trimast revive")
        return f"kill an agent of the local cluster ({self._directory})"

    async def cause(self, canary: str) -> Recovery:
        cluster = cluster_in(self._directory)
        agent = Random().choice(cluster.agents)
        began_s = time.monotonic()
        kill_member(cluster, agent.id)
        if self._with_launcher:
            for launcher in launchers_under(cluster.directory / agent.id):
                send(launcher, signal.SIGKILL)
        await wait_until_serving(start_one(cluster, agent.id), RECOVERY_MAX_S)
        return Recovery(agent.id, {"recovery": round(time.monotonic() - began_s, 3)})
