"""Carries out the orders of users of the web page. Only the leader can."""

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

About = Mapping[str, Any]


class OrderRefused(Exception):
    """The text is shown to the user."""


class Orders:
    def __init__(
        self, leader_check: LeaderCheck, requests: JobRequests, killer: LeaderKiller
    ) -> None:
        self._leader_check = leader_check
        self._requests = requests
        self._killer = killer
        self._carry_out: Mapping[str, Callable[[ActiveLeader, About], Awaitable[None]]] = {
            "job": self._order_job,
            "drain": self._drain,
            "remove": self._remove,
            "kill": self._kill,
            "pause": self._pause,
            "transfer": self._transfer,
            "kill-leader": self._kill_leader,
        }

    async def carry_out(self, about: About) -> Any:
        """
        Raises:
            OrderRefused, KillRefused, JobRefused, LeadershipLost: the text contains the reason.
        """
        leader = self._leader_check.leadership.leader
        if leader is None:
            raise OrderRefused("this master does not lead; try again")
        carry_out = self._carry_out[about["what"]]
        log.info("operator_orders", order=dict(about), principal=request_principal() or "")
        await carry_out(leader, about)
        return {}

    async def _order_job(self, leader: ActiveLeader, about: About) -> None:
        await self._requests.order(leader, _text(about, "name"), _text(about, "order"), WHY)

    async def _drain(self, leader: ActiveLeader, about: About) -> None:
        activate = bool(about["activate"])
        await self._requests.drain(leader, _text(about, "id"), activate=activate, deadline_ms=None)

    async def _remove(self, leader: ActiveLeader, about: About) -> None:
        await self._requests.remove_agent(leader, _text(about, "id"))

    async def _kill(self, leader: ActiveLeader, about: About) -> None:
        await self._requests.kill(leader, _text(about, "framework_id"), _text(about, "id"))

    async def _pause(self, leader: ActiveLeader, about: About) -> None:
        paused = bool(about["paused"])
        await self._requests.pause(
            leader, _text(about, "framework_id"), _text(about, "id"), paused=paused
        )

    async def _transfer(self, leader: ActiveLeader, _about: About) -> None:
        await self._begin(leader, "transfer leadership to anybody")
        outcome = await transfer_leadership(self._leader_check.replicated_log)
        if outcome is not TransferOutcome.TRANSFERRED:
            raise OrderRefused(f"leadership was not transferred: {outcome.replace('_', ' ')}")

    async def _kill_leader(self, leader: ActiveLeader, _about: About) -> None:
        await self._begin(leader, "kill the leading master")
        self._killer.kill()

    async def _begin(self, leader: ActiveLeader, action: str) -> None:
        """For orders that are no events of the leader, which `JobRequests` checks."""
        why_not = current_principal().validate_permission(Verb.OPERATE)
        if why_not is not None:
            note_refused(action, why_not)
            raise OrderRefused(why_not)
        await self._requests.record(leader, action)


def _text(about: About, name: str) -> str:
    """Raises OrderRefused."""
    value = about.get(name)
    if not isinstance(value, str) or not is_writable(value):
        raise OrderRefused(f"{name} must be a text, not {value!r:.80}")
    return value
