"""Serves `GET /ready/quorum`, the one signal that the next master may stop.

The signal is given when the voters tolerate as many failures as the wanted size promises. Each
voter is asked anew for each verdict: the leader's view still counts a machine whose power was cut a
moment ago. See `docs/decisions/0158`.
"""

import asyncio
import math
import time
from collections.abc import Callable, Mapping
from dataclasses import asdict, replace
from typing import Final

import aiohttp
from aiohttp import web
from msgspec import Struct, field

from trimast.master.registry.state import RegistryState
from trimast.master.server.health import MasterHealth
from trimast.master.views.cluster.templates import validate_successors
from trimast.model.quorum import (
    COMPLETE_READY_PATH,
    QUORUM_READY_PATH,
    QuorumNeeds,
    QuorumVerdict,
    discount_voter,
)
from trimast.model.status import failure_tolerance
from trimast.model.strings import pluralize
from trimast.net.client.sessions import create_session
from trimast.net.server.http_server import json_error

PROBE_TIMEOUT_S: Final = 2.0


class QuorumSignal(Struct):
    """Judges the quorum for any client, without a login. Every master can do that.

    Attributes:
        find_needs: Returns what the autopilot wants, as far as this master knows.
    """

    health: MasterHealth
    find_needs: Callable[[], QuorumNeeds]
    registry: RegistryState
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    _verdict: QuorumVerdict | None = None
    _judged_from_s: float = -math.inf

    def mount(self, app: web.Application) -> None:
        app.router.add_get(QUORUM_READY_PATH, self._respond)

    async def _respond(self, request: web.Request) -> web.Response:
        verdict = await self._judge_in_turn()
        for name in request.query.getall("without", ()):
            # A typo must not be taken for a master that has gone already.
            if verdict.voters and not self._is_known(name):
                return json_error(
                    400, f"no master has had the id {name!r:.80}; see: trimast masters"
                )
            verdict = discount_voter(verdict, name)
        return web.json_response(asdict(verdict), status=503 if verdict.error else 200)

    def _is_known(self, name: str) -> bool:
        access = self.registry.access
        if not access.has_authority:
            return True  # Such a cluster does not remember the masters that were removed.
        return name in access.master_ids or name in access.retired_masters

    async def _judge_in_turn(self) -> QuorumVerdict:
        """Return a verdict that is newer than this call. Clients that wait together share one."""
        asked_s = time.monotonic()
        async with self._lock:
            if self._verdict is None or self._judged_from_s <= asked_s:
                began_s = time.monotonic()
                self._verdict = await self._judge()
                self._judged_from_s = began_s
            return self._verdict

    async def _judge(self) -> QuorumVerdict:
        directory = self.health.leader_check.directory
        if error := self.health.validate_ready():
            # Its list of the voters may be outdated.
            return QuorumVerdict(f"{directory.own_id}: {error}")
        needs = self.find_needs()
        voters = sorted(self.health.leader_check.replicated_log.membership().configuration.members)
        timeout = aiohttp.ClientTimeout(PROBE_TIMEOUT_S)
        async with create_session(timeout=timeout) as session:
            errors = await asyncio.gather(*(self._probe(session, voter) for voter in voters))
        verdict = judge_quorum(dict(zip(voters, errors, strict=True)), needs)
        error = verdict.error or validate_successors(self.registry.access, self.health.list_hosts())
        return replace(verdict, error=error or "")

    async def _probe(self, session: aiohttp.ClientSession, voter: str) -> str | None:
        """Return why the quorum cannot rely on this voter, or None."""
        directory = self.health.leader_check.directory
        if voter == directory.own_id:
            return self.health.validate_complete()
        address = directory.find(voter)
        if address is None:
            return "it has just lost its vote"
        peer = directory.master_at(address.http)
        try:
            async with session.get(peer.url(COMPLETE_READY_PATH), **peer.options) as response:
                document = await response.json()
        except aiohttp.ClientError, OSError, ValueError:
            return f"it does not respond at {address.http}"
        if "error" in document:
            return str(document["error"])
        if document["id"] != voter:
            return f"{document['id']} has taken its address"
        return None


def judge_quorum(errors: Mapping[str, str | None], needs: QuorumNeeds) -> QuorumVerdict:
    """Return the verdict, given why each voter cannot be relied on, or None if it can."""
    reasons = [f"{voter}: {error}" for voter, error in errors.items() if error]
    tolerance = failure_tolerance(len(errors) - len(reasons), len(errors))
    promised = failure_tolerance(needs.voters, needs.voters)
    if tolerance >= max(promised, 1):
        return QuorumVerdict("", tuple(errors), tolerance)
    if len(errors) < needs.voters:
        reasons.append(f"the quorum has {len(errors)} of {needs.voters} voters")
    elif not promised:
        voters = pluralize(len(errors), "voter")
        reasons.append(f"a quorum of {voters} tolerates no failure, and needs a size of 3")
    if needs.lacks_masters:
        reasons.append("more masters must join first")
    return QuorumVerdict("; ".join(reasons), tuple(errors), tolerance, needs.lacks_masters)
