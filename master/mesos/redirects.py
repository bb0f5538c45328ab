"""Redirects Mesos clients from followers to the leader."""

from typing import Final

from aiohttp import web

from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.mesos.calls import Refusal

NO_LEADER: Final = "No leader elected"


class Redirect(Refusal):
    """A redirect to the leader. As in Mesos, `location` has no scheme."""

    def __init__(self, location: str) -> None:
        super().__init__(307, location)
        self.location = location

    def as_response(self) -> web.Response:
        return web.Response(status=307, headers={"Location": self.location})


def leader_or_redirect(leader_check: LeaderCheck, request: web.Request) -> ActiveLeader:
    """Return the active leader.

    Raises:
        Redirect: Another master leads.
        Refusal: There is no leader, or this master has not finished its recovery.
    """
    leader = leader_check.leadership.leader
    if leader is not None:
        return leader
    leader_id = leader_check.replicated_log.status().leader_id
    if leader_id == leader_check.directory.own_id:
        raise Refusal(503, "Master has not finished recovery")
    path = request.path_qs
    if not path.startswith("/master/"):
        path = "/master" + path
    raise Redirect(f"//{leader_address(leader_check)}{path}")


async def confirmed_leader(leader_check: LeaderCheck, request: web.Request) -> ActiveLeader:
    """Return the active leader once a quorum has confirmed it. See `leader_or_redirect`."""
    leader = leader_or_redirect(leader_check, request)
    if not await leader_check.is_confirmed() or leader_check.leadership.leader is not leader:
        raise Refusal(503, NO_LEADER)
    return leader


def add_redirect(app: web.Application, leader_check: LeaderCheck) -> None:
    """Serve `/redirect`, which names the leader. Leaders redirect to themselves, as in Mesos."""

    async def redirect(_request: web.Request) -> web.Response:
        try:
            return Redirect(f"//{leader_address(leader_check)}").as_response()
        except Refusal as refusal:
            return refusal.as_response()

    for path in ("/redirect", "/redirect/", "/master/redirect", "/master/redirect/"):
        app.router.add_route("*", path, redirect)


def leader_address(leader_check: LeaderCheck) -> str:
    """Return `host:port` of the leader's HTTP server. Raises `Refusal` if there is none."""
    leader_id = leader_check.replicated_log.status().leader_id
    leader = leader_check.directory.find(leader_id)
    if leader is None or not leader.http:
        raise Refusal(503, NO_LEADER)
    return leader.http
