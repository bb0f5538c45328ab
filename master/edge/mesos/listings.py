"""Serves the listings of the leader that Mesos had before its v1 API, such as `/state`."""

import re
import sys
from collections.abc import Callable, Hashable, Mapping
from typing import Final

from aiohttp import web

from master.edge.leader_check import LeaderCheck
from master.edge.leadership import ActiveLeader
from master.edge.mesos.legacy.pages import (
    agents_page,
    frameworks_page,
    roles_page,
    state_page,
    summary_page,
    tasks_page,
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
"""Its key, which requests for the same listing share, and what writes it."""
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
            add_endpoint(app, MASTER, path, self._answering(page))

    def _answering(self, page: Page) -> Handler:
        async def answer(request: web.Request) -> web.StreamResponse:
            leader = await confirmed_leader(self._leader_check, request)
            key, pieces_of = page(request, leader)

            def pieces() -> Pieces:
                # Taken when it is this listing's turn, so that later requests can share it.
                if self._leader_check.leadership.leader is not leader:
                    raise Refusal(503, NO_LEADER)
                return pieces_of(take_view(leader.state))

            return await listing_response(request, self._renderer, key, pieces)

        return answer

    def _state(self, _request: web.Request, leader: ActiveLeader) -> _Listing:
        return "state", lambda view: state_page(view, self._description.document(leader))

    def _summary(self, _request: web.Request, leader: ActiveLeader) -> _Listing:
        return "summary", lambda view: summary_page(view, self._description.document(leader))


def _agents(request: web.Request, _leader: ActiveLeader) -> _Listing:
    agent_id = AgentId(request.query.get("slave_id", "")) or None
    return ("slaves", agent_id), lambda view: agents_page(view, agent_id)


def _frameworks(request: web.Request, _leader: ActiveLeader) -> _Listing:
    framework_id = FrameworkId(request.query.get("framework_id", "")) or None
    return ("frameworks", framework_id), lambda view: frameworks_page(view, framework_id)


def _roles(_request: web.Request, leader: ActiveLeader) -> _Listing:
    return "roles", lambda view: roles_page(view, role_rows(leader.state.registry, leader.state))


def _tasks(request: web.Request, _leader: ActiveLeader) -> _Listing:
    query = task_query(request.query)
    return query, lambda view: tasks_page(view, query)


def task_query(query: Mapping[str, str]) -> TaskQuery:
    """As in Mesos, an invalid value counts as none, and a negative number as a very large one."""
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
