"""Executes the commands of web UI users, including the failover demonstration."""

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable, Mapping
from contextvars import ContextVar
from pathlib import Path
from typing import Any, Final

import structlog

from master.api.job_requests import JobRequests
from master.auth.basic_auth import request_principal
from master.server.leader_check import LeaderCheck, transfer_leadership
from master.server.leadership import ActiveLeader
from replication.replicated_log import TransferOutcome
from trimast.auth.access_log import record_refused
from trimast.auth.allowed_users import allowed_uids, name_of
from trimast.auth.connection_owner import ConnectionOwners
from trimast.auth.principal import current_principal
from trimast.model.access import Verb
from trimast.model.encodable import is_encodable

log = structlog.get_logger()

KILL_DELAY_S: Final = 0.1
"""The time allowed for sending the response before the process is killed."""

current_transport: Final[ContextVar[asyncio.BaseTransport | None]] = ContextVar(
    "asking", default=None
)
"""The connection of the browser whose request is being handled."""


class KillRefused(Exception):
    """The leader may not be killed. The message is shown to the user."""


class LeaderKiller:
    """Kills this master's own process to demonstrate a failover, in clusters made by `trimast up`.

    `trimast kill-leader` does the same from outside, and needs permission to signal the master.
    Only root and the Unix user who runs the master may therefore do it here, and not those in
    `allow_users`.

    Args:
        local_dir: The directory of the local cluster, or None if the cluster is not local.
    """

    def __init__(
        self,
        local_dir: Path | None,
        kill_process: Callable[[], None] = lambda: os.kill(os.getpid(), signal.SIGKILL),
    ) -> None:
        self.local_dir = local_dir
        self._kill_process = kill_process

    def kill(self) -> None:
        """Kill this process shortly, or raise KillRefused if that is not allowed."""
        if self.local_dir is None:
            raise KillRefused("only the leader of a cluster made by trimast up can be killed here")
        if not _is_owner(current_transport.get()):
            owner = name_of(os.geteuid())
            raise KillRefused(f"only {owner} and root may kill processes of this cluster")
        asyncio.get_running_loop().call_later(KILL_DELAY_S, self._kill_process)


def _is_owner(transport: asyncio.BaseTransport | None) -> bool:
    peer = None if transport is None else transport.get_extra_info("peername")
    if transport is None or peer is None:
        return False
    uid = ConnectionOwners().uid(peer[:2], transport.get_extra_info("sockname")[:2])
    return uid in allowed_uids(())


ACTION_REASON: Final = "on the web page"

Params = Mapping[str, Any]


class CommandRefused(Exception):
    """A command was refused. The message is shown to the user."""


class Commands:
    def __init__(
        self, leader_check: LeaderCheck, requests: JobRequests, killer: LeaderKiller
    ) -> None:
        self._leader_check = leader_check
        self._requests = requests
        self._killer = killer
        self._handlers: Mapping[str, Callable[[ActiveLeader, Params], Awaitable[None]]] = {
            "job": self._control_job,
            "drain": self._drain,
            "remove": self._remove,
            "kill": self._kill,
            "pause": self._pause,
            "transfer": self._transfer,
            "kill-leader": self._kill_leader,
        }

    async def execute(self, params: Params) -> Any:
        """Execute a command.

        Raises:
            CommandRefused, KillRefused, JobRefused, LeadershipLost: The message gives the reason.
        """
        leader = self._leader_check.leadership.leader
        if leader is None:
            raise CommandRefused("this master is not the leader; try again")
        execute = self._handlers[params["what"]]
        log.info(
            "operator_command_received", command=dict(params), principal=request_principal() or ""
        )
        await execute(leader, params)
        return {}

    async def _control_job(self, leader: ActiveLeader, params: Params) -> None:
        await self._requests.control(
            leader, _require_string(params, "name"), _require_string(params, "order"), ACTION_REASON
        )

    async def _drain(self, leader: ActiveLeader, params: Params) -> None:
        activate = bool(params["activate"])
        await self._requests.drain(
            leader, _require_string(params, "id"), activate=activate, deadline_ms=None
        )

    async def _remove(self, leader: ActiveLeader, params: Params) -> None:
        await self._requests.remove_agent(leader, _require_string(params, "id"))

    async def _kill(self, leader: ActiveLeader, params: Params) -> None:
        await self._requests.kill(
            leader, _require_string(params, "framework_id"), _require_string(params, "id")
        )

    async def _pause(self, leader: ActiveLeader, params: Params) -> None:
        paused = bool(params["paused"])
        await self._requests.pause(
            leader,
            _require_string(params, "framework_id"),
            _require_string(params, "id"),
            paused=paused,
        )

    async def _transfer(self, leader: ActiveLeader, _params: Params) -> None:
        await self._authorize_and_record(leader, "transfer leadership to anybody")
        outcome = await transfer_leadership(self._leader_check.replicated_log)
        if outcome is not TransferOutcome.TRANSFERRED:
            raise CommandRefused(f"leadership was not transferred: {outcome.replace('_', ' ')}")

    async def _kill_leader(self, leader: ActiveLeader, _params: Params) -> None:
        await self._authorize_and_record(leader, "kill the leading master")
        self._killer.kill()

    async def _authorize_and_record(self, leader: ActiveLeader, action: str) -> None:
        """Authorize and audit a command that is not a leader event.

        `JobRequests` checks the others.
        """
        error = current_principal().validate_permission(Verb.OPERATE)
        if error is not None:
            record_refused(action, error)
            raise CommandRefused(error)
        await self._requests.record(leader, action)


def _require_string(params: Params, name: str) -> str:
    """Return a string parameter, or raise CommandRefused."""
    value = params.get(name)
    if not isinstance(value, str) or not is_encodable(value):
        raise CommandRefused(f"{name} must be a string, not {value!r:.80}")
    return value
