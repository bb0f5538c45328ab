"""The metrics of `/metrics/snapshot` per framework, per role, and per task status reason."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from typing import Final
from urllib.parse import quote

from master.edge.framework_counts import FrameworkCounts
from master.leader.state import LeaderState
from master.registry.records import FrameworkRecord, Participant
from master.views.role_rows import role_rows
from trimast.model.resources import Resources, total_scalars
from trimast.model.task_lifecycle import TaskState

_COUNTED: Final = {
    "calls": (
        *("subscribe", "teardown", "accept", "decline", "revive", "kill", "shutdown"),
        *("acknowledge", "reconcile", "message", "request", "suppress", "update_framework"),
        *("accept_inverse_offers", "decline_inverse_offers"),
        *("acknowledge_operation_status", "reconcile_operations"),
    ),
    "events": (
        *("subscribed", "offers", "rescind", "update", "message", "failure", "error", "heartbeat"),
        *("inverse_offers", "rescind_inverse_offer", "update_operation_status"),
    ),
    "operations": (
        *("launch", "launch_group", "reserve", "unreserve", "create", "destroy"),
        *("grow_volume", "shrink_volume", "create_disk", "destroy_disk"),
    ),
    "offers": ("sent", "accepted", "declined", "rescinded"),
    "tasks/terminal": (
        *("task_finished", "task_failed", "task_killed", "task_error", "task_lost"),
        *("task_dropped", "task_gone", "task_gone_by_operator"),
    ),
}
_WITH_A_SUM: Final = {"calls", "events", "operations"}
_ACTIVE: Final = tuple(state for state in TaskState if not state.is_terminal)


def named_metrics(leader: LeaderState, counts: FrameworkCounts) -> Iterator[tuple[str, float]]:
    """Yield these metrics. `counts` covers the time since this master became leader."""
    wanting = set(leader.allocator.order.wanting)
    completed = leader.registry.completed_frameworks.values()
    known = (each for each in completed if counts.of(each.framework_id))
    frameworks = (*leader.registry.frameworks.values(), *known)
    for framework in frameworks:
        yield from _framework_metrics(leader, framework, counts, wanting)
    yield from _principal_metrics(frameworks, counts)
    yield from _role_metrics(leader)
    for name, number in counts.ends.items():
        yield f"master/{name}", float(number)


def _framework_metrics(
    leader: LeaderState,
    framework: FrameworkRecord,
    counts: FrameworkCounts,
    wanting: Collection[Participant],
) -> Iterator[tuple[str, float]]:
    framework_id = framework.framework_id
    prefix = f"master/frameworks/{quote(framework.info.name, safe='')}/{framework_id}"
    yield f"{prefix}/subscribed", float(framework_id in leader.frameworks.stream_of)
    known = counts.of(framework_id)
    for kind, names in _COUNTED.items():
        numbers = [known[f"{kind}/{name}"] for name in names]
        if kind in _WITH_A_SUM:
            yield f"{prefix}/{kind}", float(sum(numbers))
        for name, number in zip(names, numbers, strict=True):
            yield f"{prefix}/{kind}/{name}", float(number)
    states = leader.registry.states_of.get(framework_id, Counter[TaskState]())
    for state in _ACTIVE:
        yield f"{prefix}/tasks/active/task_{state}", float(states[state])
    for role in framework.info.roles:
        is_suppressed = Participant(framework_id, role) not in wanting
        yield f"{prefix}/roles/{role}/suppressed", float(is_suppressed)


def _principal_metrics(
    frameworks: Iterable[FrameworkRecord], counts: FrameworkCounts
) -> Iterator[tuple[str, float]]:
    """Yield the metrics per principal. Without rate limits, every received call is processed."""
    calls = Counter[str]()
    for framework in frameworks:
        if framework.info.principal:
            known = counts.of(framework.framework_id)
            calls[framework.info.principal] += sum(known[f"calls/{n}"] for n in _COUNTED["calls"])
    for principal, number in calls.items():
        for what in ("received", "processed"):
            yield f"frameworks/{principal}/messages_{what}", float(number)


def _role_metrics(leader: LeaderState) -> Iterator[tuple[str, float]]:
    total = total_scalars(agent.info.resources for agent in leader.registry.agents.values())
    filters = leader.allocator.filters.by_role()
    for row in role_rows(leader.registry, leader):
        name = row.settings.name
        quota = f"allocator/mesos/quota/roles/{name}/resources"
        yield f"allocator/mesos/roles/{name}/shares/dominant", _share(row.allocated, total)
        yield f"allocator/mesos/offer_filters/roles/{name}/active", float(filters[name])
        for resource, milli in row.consumed.scalars:
            yield f"{quota}/{resource}/consumed", milli / 1000
        for of, amounts in (("guarantee", row.settings.guarantee), ("limit", row.settings.limit)):
            for one in amounts.each:
                yield f"{quota}/{one.name}/{of}", one.milli / 1000
        used = row.allocated + row.offered
        for one in row.settings.guarantee.each:
            yield f"{quota}/{one.name}/offered_or_allocated", used.scalar_milli(one.name) / 1000


def _share(held: Resources, total: Resources) -> float:
    """Return the dominant share: the largest fraction of any one resource."""
    parts = ((milli, total.scalar_milli(name)) for name, milli in held.scalars)
    return max((milli / most for milli, most in parts if most), default=0.0)
