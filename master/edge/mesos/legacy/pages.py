"""Writes the listings of the leader, such as `/state`, in pieces of JSON."""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any, Final

from master.edge.mesos.legacy.agents import agent_documents, full_agent_documents
from master.edge.mesos.legacy.frameworks import framework_documents, is_connected, is_recovered
from master.edge.mesos.legacy.roles import role_document
from master.edge.mesos.legacy.tasks import TaskQuery, selected_tasks, task_documents
from master.registry.records import TaskRecord
from master.views.grouping import STEP, group
from master.views.registry_view import RegistryView
from master.views.role_rows import RoleRow
from master.views.role_shares import (
    RoleShares,
    ports_by_role,
    shares_of_offers,
    shares_of_tasks,
    tasks_by_agent,
)
from trimast.edge.mesos.facts import state_name
from trimast.edge.mesos.flat_resources import flat_resources
from trimast.edge.mesos.json_pieces import Pieces, json_pieces
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.job import JOBS
from trimast.model.offer import Offer
from trimast.model.resources import total_of
from trimast.model.task_lifecycle import TaskState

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
    by_agent: dict[AgentId, Counter[TaskState]] = {}
    by_framework: dict[FrameworkId, Counter[TaskState]] = {}
    together: dict[tuple[AgentId, FrameworkId], None] = {}
    live: dict[FrameworkId, list[TaskRecord]] = {}
    for number, task in enumerate((*view.tasks, *view.completed_tasks), 1):
        if number % STEP == 0:
            yield ""
        if task.framework_id not in view.frameworks and task.framework_id != JOBS:
            continue  # As in Mesos, tasks of removed frameworks are not counted.
        state = view.state_of(task)
        by_agent.setdefault(task.agent_id, Counter())[state] += 1
        by_framework.setdefault(task.framework_id, Counter())[state] += 1
        together[task.agent_id, task.framework_id] = None
        if task.holds_resources and state is not TaskState.UNREACHABLE:
            live.setdefault(task.framework_id, []).append(task)
    on_agent: dict[AgentId, list[FrameworkId]] = {}
    of_framework: dict[FrameworkId, list[AgentId]] = {}
    offers: dict[FrameworkId, list[Offer]] = {}
    for offer in view.offers:
        offers.setdefault(offer.framework_id, []).append(offer)
    for agent_id, framework_id in together:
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
            "used_resources": _flat(shares_of_tasks(view, live.get(framework.framework_id, ()))),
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
    return json_pieces({"tasks": task_documents(view, selected_tasks(view, query))})


def render_roles(view: RegistryView, rows: Iterable[RoleRow]) -> Pieces:
    ports = yield from ports_by_role(view)
    yield from json_pieces({"roles": (role_document(row, ports) for row in rows)})


def _flat(shares: RoleShares) -> Mapping[str, float | str]:
    return flat_resources(total_of(shares.values()))


def _counts(tally: Counter[TaskState] | None) -> dict[str, int]:
    return {state_name(state): tally[state] if tally else 0 for state in _COUNTED}
