"""Serves the listings of the leader that Mesos had before its v1 API, such as `/state`."""

import re
import sys
from collections.abc import Callable, Hashable, Mapping
from typing import Final

from aiohttp import web

from master.edge.leader_check import LeaderCheck
from master.edge.leadership import ActiveLeader
from master.edge.mesos.legacy.pages import (
    render_agents,
    render_frameworks,
    render_roles,
    render_state,
    render_summary,
    render_tasks,
)
from master.edge.mesos.legacy.tasks import LIMIT_DEFAULT, TaskQuery
from master.edge.mesos.master_description import MasterDescription
from master.edge.mesos.redirecting import NO_LEADER, confirmed_leader
from master.views.registry_view import RegistryView, take_view
from master.views.role_rows import role_rows
from trimast.edge.mesos.calls import Refusal
from trimast.edge.mesos.endpoints import Handler, add_endpoint, listing_response
from trimast.edge.mesos.facts import MASTER
from trimast.edge.mesos.json_pieces import Pieces
from trimast.edge.mesos.rendering import Renderer
from trimast.model.ids import AgentId, FrameworkId, TaskId

_NUMBER: Final = re.compile(r"-?[0-9]{1,19}")

_Listing = tuple[Hashable, Callable[[RegistryView], Pieces]]
"""A key that requests for the same listing share, and the function that writes the listing."""
Page = Callable[[web.Request, ActiveLeader], _Listing]


class Listings:
    def __init__(
        self, leader_check: LeaderCheck, description: MasterDescription, renderer: Renderer
    ) -> None:
        self._leader_check = leader_check
        self._description = description
        self._renderer = renderer

    def mount(self, app: web.Application) -> None:
        pages: dict[str, Page] = {
            "/state": self._state,
            "/state-summary": self._summary,
            "/slaves": _agents,
            "/frameworks": _frameworks,
            "/tasks": _tasks,
            "/roles": _roles,
        }
        for path, page in pages.items():
            add_endpoint(app, MASTER, path, self._make_handler(page))

    def _make_handler(self, page: Page) -> Handler:
        async def handle(request: web.Request) -> web.StreamResponse:
            leader = await confirmed_leader(self._leader_check, request)
            key, pieces_of = page(request, leader)

            def pieces() -> Pieces:
                # Capture the view only when rendering starts, so that later requests can share it.
                if self._leader_check.leadership.leader is not leader:
                    raise Refusal(503, NO_LEADER)
                return pieces_of(take_view(leader.state))

            return await listing_response(request, self._renderer, key, pieces)

        return handle

    def _state(self, _request: web.Request, leader: ActiveLeader) -> _Listing:
        return "state", lambda view: render_state(view, self._description.document(leader))

    def _summary(self, _request: web.Request, leader: ActiveLeader) -> _Listing:
        return "summary", lambda view: render_summary(view, self._description.document(leader))


def _agents(request: web.Request, _leader: ActiveLeader) -> _Listing:
    agent_id = AgentId(request.query.get("slave_id", "")) or None
    return ("slaves", agent_id), lambda view: render_agents(view, agent_id)


def _frameworks(request: web.Request, _leader: ActiveLeader) -> _Listing:
    framework_id = FrameworkId(request.query.get("framework_id", "")) or None
    return ("frameworks", framework_id), lambda view: render_frameworks(view, framework_id)


def _roles(_request: web.Request, leader: ActiveLeader) -> _Listing:
    return "roles", lambda view: render_roles(view, role_rows(leader.state.registry, leader.state))


def _tasks(request: web.Request, _leader: ActiveLeader) -> _Listing:
    query = task_query(request.query)
    return query, lambda view: render_tasks(view, query)


def task_query(query: Mapping[str, str]) -> TaskQuery:
    """Parse a query. As in Mesos, invalid values are ignored, and negative numbers are huge."""
    limit, offset = _number(query, "limit", LIMIT_DEFAULT), _number(query, "offset", 0)
    return TaskQuery(
        framework_id=FrameworkId(query.get("framework_id", "")) or None,
        task_id=TaskId(query.get("task_id", "")) or None,
        limit=None if limit < 0 else limit,
        offset=sys.maxsize if offset < 0 else offset,
        oldest_first=query.get("order") == "asc",
    )


def _number(query: Mapping[str, str], name: str, default: int) -> int:
    text = query.get(name, "")
    return int(text) if _NUMBER.fullmatch(text) else default
