"""Serves the pre-v1 listings, such as `/state`, as streamed JSON."""

import re
import sys
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any, Final

from aiohttp import web
from aiohttp.typedefs import Handler

from trimast.master.mesos.legacy_json import (
    LIMIT_DEFAULT,
    TaskQuery,
    agent_documents,
    framework_documents,
    full_agent_documents,
    is_connected,
    is_recovered,
    role_document,
    selected_tasks,
    task_documents,
)
from trimast.master.mesos.master_info import MasterDescription
from trimast.master.mesos.redirects import NO_LEADER, Redirect, confirmed_leader, leader_address
from trimast.master.registry.records import TaskRecord
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.master.views.cluster.roles import (
    RoleRow,
    RoleShares,
    ports_by_role,
    role_rows,
    shares_of_offers,
    shares_of_tasks,
    tasks_by_agent,
)
from trimast.master.views.registry_view import (
    BATCH_SIZE,
    RegistryView,
    add_finished_job_tasks,
    group,
    take_view,
)
from trimast.mesos.calls import Refusal
from trimast.mesos.facts import MASTER, state_name
from trimast.mesos.json_pieces import Pieces, json_pieces
from trimast.mesos.legacy_json import flat_resources
from trimast.mesos.legacy_routes import add_endpoint, listing_response
from trimast.mesos.renderer import Renderer
from trimast.model.framework import Offer
from trimast.model.ids import AgentId, FrameworkId, TaskId
from trimast.model.jobs.info import JOBS
from trimast.model.resources import total_of
from trimast.model.task_lifecycle import TaskState

_DATADOG: Final = "Datadog Agent/"
_NUMBER: Final = re.compile(r"-?[0-9]{1,19}")

_Listing = tuple[Hashable, Callable[[RegistryView], Pieces]]
"""A key that requests for the same listing share, and the function that writes the listing."""
ListingFactory = Callable[[web.Request, ActiveLeader], _Listing]


class Listings:
    def __init__(
        self, leader_check: LeaderCheck, description: MasterDescription, renderer: Renderer
    ) -> None:
        self._leader_check = leader_check
        self._description = description
        self._renderer = renderer

    def mount(self, app: web.Application) -> None:
        listings: dict[str, ListingFactory] = {
            "/state-summary": self._summary,
            "/slaves": _agents,
            "/frameworks": _frameworks,
            "/tasks": _tasks,
            "/roles": _roles,
        }
        for path, make_listing in listings.items():
            add_endpoint(app, MASTER, path, self._make_handler(make_listing))
        add_endpoint(app, MASTER, "/state", self._handle_state)

    async def _handle_state(self, request: web.Request) -> web.StreamResponse:
        try:
            return await self._make_handler(self._state)(request)
        except Redirect:
            if not request.headers.get("User-Agent", "").startswith(_DATADOG):
                raise
        # Datadog takes a master for the leader if `pid` equals `leader`, which always holds after
        # a redirect. It would then report the totals of the cluster once for each master.
        document = self._description.follower_document(leader_address(self._leader_check))
        return web.json_response(document)

    def _make_handler(self, make_listing: ListingFactory) -> Handler:
        async def handle(request: web.Request) -> web.StreamResponse:
            leader = await confirmed_leader(self._leader_check, request)
            key, pieces_of = make_listing(request, leader)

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
    limit = _number(query, "limit", LIMIT_DEFAULT)
    offset = _number(query, "offset", 0)
    if offset < 0:
        offset = sys.maxsize
    return TaskQuery(
        framework_id=FrameworkId(query.get("framework_id", "")) or None,
        task_id=TaskId(query.get("task_id", "")) or None,
        limit=None if limit < 0 else limit,
        offset=offset,
        oldest_first=query.get("order") == "asc",
    )


def _number(query: Mapping[str, str], name: str, default: int) -> int:
    text = query.get(name, "")
    if not _NUMBER.fullmatch(text):
        return default
    return int(text)


_COUNTED: Final = tuple(state for state in TaskState if state is not TaskState.UNKNOWN)


def render_state(view: RegistryView, master: Mapping[str, object]) -> Pieces:
    """Yield `/state`. `master` has the fields that describe the master itself."""
    groups = yield from group(view)
    known = view.known_agents
    active = sum(agent.agent_id in view.linked for agent in known)
    completed = view.completed_frameworks.values()
    yield from json_pieces(
        {
            **master,
            "activated_slaves": float(active),
            "deactivated_slaves": float(len(known) - active),
            "unreachable_slaves": float(len(view.agents) - len(known)),
            "slaves": agent_documents(view),
            "recovered_slaves": [],
            "frameworks": framework_documents(view, groups, view.frameworks.values()),
            "completed_frameworks": framework_documents(view, groups, completed),
            "orphan_tasks": [],
            "unregistered_frameworks": [],
        }
    )


def render_summary(view: RegistryView, master: Mapping[str, object]) -> Pieces:
    """Yield `/state-summary`: the number of tasks in each state, by agent and by framework."""
    view = yield from add_finished_job_tasks(view)
    by_agent: dict[AgentId, Counter[TaskState]] = {}
    by_framework: dict[FrameworkId, Counter[TaskState]] = {}
    pairs: dict[tuple[AgentId, FrameworkId], None] = {}
    live: dict[FrameworkId, list[TaskRecord]] = {}
    for number, task in enumerate((*view.tasks, *view.completed_tasks), 1):
        if number % BATCH_SIZE == 0:
            yield ""
        if task.framework_id not in view.frameworks and task.framework_id != JOBS:
            continue  # As in Mesos, tasks of removed frameworks are not counted.
        state = view.state_of(task)
        by_agent.setdefault(task.agent_id, Counter())[state] += 1
        by_framework.setdefault(task.framework_id, Counter())[state] += 1
        pairs[task.agent_id, task.framework_id] = None
        if task.holds_resources and state is not TaskState.UNREACHABLE:
            live.setdefault(task.framework_id, []).append(task)
    on_agent: dict[AgentId, list[FrameworkId]] = {}
    of_framework: dict[FrameworkId, list[AgentId]] = {}
    offers: dict[FrameworkId, list[Offer]] = {}
    for offer in view.offers:
        offers.setdefault(offer.framework_id, []).append(offer)
    for agent_id, framework_id in pairs:
        if framework_id not in view.frameworks:
            continue
        on_agent.setdefault(agent_id, []).append(framework_id)
        of_framework.setdefault(framework_id, []).append(agent_id)
    agents = (
        {
            **document,
            **_counts(by_agent.get(document["id"])),
            "framework_ids": on_agent.get(document["id"], []),
        }
        for document in agent_documents(view)
    )
    frameworks = (
        {
            "id": framework.framework_id,
            "name": framework.info.name,
            "active": is_connected(view, framework),
            "connected": is_connected(view, framework),
            "recovered": is_recovered(view, framework),
            "hostname": framework.info.hostname,
            "webui_url": framework.info.webui_url,
            "capabilities": sorted(framework.info.capabilities),
            "used_resources": _flat(shares_of_tasks(live.get(framework.framework_id, ()))),
            "offered_resources": _flat(shares_of_offers(offers.get(framework.framework_id, ()))),
            **_counts(by_framework.get(framework.framework_id)),
            "slave_ids": of_framework.get(framework.framework_id, []),
        }
        for framework in view.frameworks.values()
    )
    shown = {name: master[name] for name in ("hostname", "cluster") if name in master}
    yield from json_pieces({**shown, "slaves": agents, "frameworks": frameworks})


def render_agents(view: RegistryView, agent_id: AgentId | None) -> Pieces:
    tasks = yield from tasks_by_agent(view)
    agents = (
        document
        for document in full_agent_documents(view, tasks)
        if agent_id is None or document["id"] == agent_id
    )
    yield from json_pieces({"slaves": agents, "recovered_slaves": []})


def render_frameworks(view: RegistryView, framework_id: FrameworkId | None) -> Pieces:
    groups = yield from group(view)

    def shown(records: Mapping[FrameworkId, Any]) -> list[Any]:
        return [r for key, r in records.items() if framework_id is None or key == framework_id]

    completed = shown(view.completed_frameworks)
    yield from json_pieces(
        {
            "frameworks": framework_documents(view, groups, shown(view.frameworks)),
            "completed_frameworks": framework_documents(view, groups, completed),
            "unregistered_frameworks": [],
        }
    )


def render_tasks(view: RegistryView, query: TaskQuery) -> Pieces:
    view = yield from add_finished_job_tasks(view)
    yield from json_pieces({"tasks": task_documents(view, selected_tasks(view, query))})


def render_roles(view: RegistryView, rows: Iterable[RoleRow]) -> Pieces:
    ports = yield from ports_by_role(view)
    yield from json_pieces({"roles": (role_document(row, ports) for row in rows)})


def _flat(shares: RoleShares) -> Mapping[str, float | str]:
    return flat_resources(total_of(shares.values()))


def _counts(tally: Counter[TaskState] | None) -> dict[str, int]:
    if not tally:
        return {state_name(state): 0 for state in _COUNTED}
    return {state_name(state): tally[state] for state in _COUNTED}
