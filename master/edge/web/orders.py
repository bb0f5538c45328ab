"""Executes commands from the web UI. Only the leader can do so."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

import structlog

from master.edge.authenticating import request_principal
from master.edge.handing_over import transfer_leadership
from master.edge.jobs.requests import JobRequests
from master.edge.leader_check import LeaderCheck
from master.edge.leadership import ActiveLeader
from master.edge.web.killing_leader import LeaderKiller
from replication.replicated_log import TransferOutcome
from trimast.edge.access.access_log import note_refused
from trimast.edge.access.principal import current_principal
from trimast.model.access import Verb
from trimast.model.text import is_writable

log = structlog.get_logger()

WHY: Final = "on the web page"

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
        await self._requests.order(
            leader, _require_string(params, "name"), _require_string(params, "order"), WHY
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
            note_refused(action, error)
            raise CommandRefused(error)
        await self._requests.record(leader, action)


def _require_string(params: Params, name: str) -> str:
    """Return a string parameter, or raise CommandRefused."""
    value = params.get(name)
    if not isinstance(value, str) or not is_writable(value):
        raise CommandRefused(f"{name} must be a string, not {value!r:.80}")
    return value
