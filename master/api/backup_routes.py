"""The HTTP API for the recovery key and for the hold after a restore."""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from dataclasses import asdict
from typing import Any, Final

from aiohttp import web

from master.api.job_requests import JobRefused
from master.api.router import redirect_to_leader
from master.leader.events import CommandRequested
from master.registry.auth_state import IdentityKey
from master.registry.backups import HELD_BY_RESTORE, ReleaseHold, SetRecoveryKey
from master.registry.command import Command
from master.registry.state import RegistryState
from master.server.grpc_status import http_status_of
from master.server.leader_check import LeaderCheck
from master.server.leadership import ActiveLeader
from master.server.operator_requests import LeadershipLost, OperatorRequests
from master.views.restore_hold import HoldAction, HoldRow, hold_rows
from trimast.auth.recovery_key import is_recipient
from trimast.model.refusal import RefusalReason, Refused
from trimast.net.http_server import json_error

JOBS_PER_BATCH: Final = 200

_Handler = Callable[[web.Request, ActiveLeader], Awaitable[Any]]


class BackupRoutes:
    """The routes `/backups/key` and `/hold`.

    Args:
        unknown_identities: The identities that this master has refused because they are not in the
            registry.
    """

    def __init__(
        self,
        registry: RegistryState,
        leader_check: LeaderCheck,
        requests: OperatorRequests,
        unknown_identities: Collection[IdentityKey],
    ) -> None:
        self._registry = registry
        self._leader_check = leader_check
        self._requests = requests
        self._unknown_identities = unknown_identities

    def mount(self, app: web.Application) -> None:
        app.router.add_put("/backups/key", self._wrap(self._set_key))
        app.router.add_get("/hold", self._wrap(self._show_hold))
        app.router.add_delete("/hold", self._wrap(self._release))

    def _wrap(self, handler: _Handler) -> Callable[[web.Request], Awaitable[web.Response]]:
        async def handle(request: web.Request) -> web.Response:
            leader = self._leader_check.leadership.leader
            if leader is None or not await self._leader_check.is_confirmed():
                return redirect_to_leader(self._leader_check, request)
            try:
                return web.json_response(await handler(request, leader))
            except JobRefused as refused:
                return json_error(http_status_of(refused.reason), str(refused))
            except LeadershipLost as lost:
                return json_error(503, str(lost))

        return handle

    async def _set_key(self, request: web.Request, leader: ActiveLeader) -> Any:
        recipient = request.query.get("recipient", "")
        if not is_recipient(recipient):
            # The value is not repeated, since it may be the secret half.
            raise JobRefused(RefusalReason.INVALID, "recipient is not a public age key (age1…)")
        await self._execute(leader, SetRecoveryKey(recipient))
        return {}

    async def _show_hold(self, _request: web.Request, leader: ActiveLeader) -> Any:
        restore, rows = self._registry.restore, []
        if restore.is_held:
            for row in hold_rows(leader.state):
                rows.append(asdict(row))
                if len(rows) % JOBS_PER_BATCH == 0:
                    await asyncio.sleep(0)
            detail = "is refused: it joined after the backup, or was revoked"
            rows += [
                asdict(HoldRow(HoldAction.NONE, kind, name, detail))
                for kind, name in self._unknown_identities
                if (kind, name) not in self._registry.access.identities
            ]
        return {"is_held": restore.is_held, "backup_at_ms": restore.backup_at_ms, "rows": rows}

    async def _release(self, _request: web.Request, leader: ActiveLeader) -> Any:
        """Release the jobs in batches. The hold ends last, so that a repetition completes this."""
        if not self._registry.restore.is_held:
            return {}
        records = self._registry.jobs.records
        names = [name for name, job in records.items() if job.held == HELD_BY_RESTORE]
        for start in range(0, len(names), JOBS_PER_BATCH):
            batch = tuple(names[start : start + JOBS_PER_BATCH])
            await self._execute(leader, ReleaseHold(batch, is_last=False))
        await self._execute(leader, ReleaseHold((), is_last=True))
        return {}

    async def _execute(self, leader: ActiveLeader, command: Command) -> None:
        response = await self._requests.execute(leader, lambda n: CommandRequested(n, command))
        outcome = response.outcome
        if isinstance(outcome, Refused) and outcome.reason is not RefusalReason.NOTHING_TO_DO:
            raise JobRefused(outcome.reason, outcome.detail)
