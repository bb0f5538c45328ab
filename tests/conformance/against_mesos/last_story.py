"""The story of an agent that is drained while it runs tasks, dies, and is marked as gone."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from tests.conformance.against_mesos.a_framework import (
    CAPABILITIES,
    Framework,
    a_task,
    an_executor,
    launch,
)
from tests.conformance.against_mesos.queries import OPERATOR
from tests.conformance.against_mesos.side import Response, Side, Stream

_INFO: Final[Mapping[str, Mapping[str, Any]]] = {
    "aware": {"roles": ["web"], "capabilities": [{"type": name} for name in CAPABILITIES]},
    "unaware": {},
}
_COUNTED: Final = ("slaves_", "tasks_unreachable", "tasks_running")


def tell(side: Side, directory: Path) -> None:
    """Run the story against one cluster.

    Args:
        directory: for the reports of executors.
    """
    [agent] = side.ask(side.master, "/slaves").document["slaves"]
    named = {"agent_id": {"value": agent["id"]}}
    drained = _with_a_task(side, directory, "drained", "aware")
    _order(side, "DRAIN_AGENT", named)
    drained.hear(drained="KILLED")
    _note_latest(side, drained, "drained")
    side.wait("/slaves", lambda page: page["slaves"][0]["drain_info"]["state"] == "DRAINED")
    drained.call("TEARDOWN")
    side.wait("/slave(1)/state", lambda state: not state["frameworks"])
    _order(side, "REACTIVATE_AGENT", named)
    aware, unaware = (_with_a_task(side, directory, name, name) for name in _INFO)
    watch = side.subscribe(side.master, OPERATOR, {"type": "SUBSCRIBE"})
    watch.until("HEARTBEAT")
    side.kill_agent()
    aware.hear(aware="UNREACHABLE")
    unaware.hear(unaware="LOST")
    _look(side, "unreachable", named, watch, aware=aware, unaware=unaware)
    side.note("order: MARK_AGENT_GONE, unreachable", _order(side, "MARK_AGENT_GONE", named))
    side.wait("/state", lambda state: not state["unreachable_slaves"])
    _look(side, "gone", named, watch, aware=aware, unaware=unaware)
    side.note("order: MARK_AGENT_GONE, gone", _order(side, "MARK_AGENT_GONE", named))


def _order(side: Side, kind: str, fields: Mapping[str, Any]) -> Response:
    return side.ask(side.master, OPERATOR, {"type": kind, kind.lower(): fields})


def _with_a_task(side: Side, directory: Path, name: str, kind: str) -> Framework:
    """Launch a task whose executor terminates with the agent."""
    framework = Framework(side, name, checkpoint=True, **_INFO[kind])
    offer = framework.offer()
    framework.call("SUPPRESS")
    executor = an_executor(directory / name, framework.id)
    framework.accept(offer, launch(a_task(name, offer, "", executor=executor)))
    framework.hear(**{name: "RUNNING"})
    framework.stream.seen.clear()
    return framework


def _note_latest(side: Side, framework: Framework, step: str) -> None:
    """Apart from other events: no row about statuses excuses a difference in it."""
    status = framework.stream.seen.pop()["update"]["status"]
    side.events[f"agents of a scheduler: {step}"] = [status]


def _look(
    side: Side, moment: str, agent: Mapping[str, Any], watch: Stream, **frameworks: Framework
) -> None:
    """Record the events since the last call, the responses about tasks, and the listings."""
    for name, framework in frameworks.items():
        for asked in (name, "nobody"):
            framework.call(
                "RECONCILE", reconcile={"tasks": [{"task_id": {"value": asked}, **agent}]}
            )
            while framework.next_status().get("reason") != "REASON_RECONCILIATION":
                pass
            what = "its task" if asked == name else "an unknown task"
            _note_latest(side, framework, f"{moment}, {name}, RECONCILE of {what}")
        told = [
            each.get("update", {}).get("status") or each
            for each in framework.stream.seen
            if each["type"] in {"UPDATE", "FAILURE"}
        ]
        side.events[f"agents of a scheduler: {moment}, {name}"] = told
        framework.stream.seen.clear()
    marker = Framework(side, "marker", roles=[], capabilities=[{"type": "MULTI_ROLE"}])
    marker.call("TEARDOWN")
    watch.until("FRAMEWORK_REMOVED")
    events = [each for each in watch.seen if each["type"].startswith(("TASK", "AGENT"))]
    side.note_events(f"{moment} watch", events)
    watch.seen.clear()
    for page in ("/state", "/state-summary", "/slaves", "/roles", "/tasks?task_id=aware"):
        side.note(f"{moment}: {page}", side.ask(side.master, page))
    side.note(f"{moment}: GET_STATE", side.ask(side.master, OPERATOR, {"type": "GET_STATE"}))
    # Mesos would wait for the metrics of its agent.
    metrics = side.ask(side.master, "/metrics/snapshot?timeout=500ms").document
    counted = {name: value for name, value in metrics.items() if name[7:].startswith(_COUNTED)}
    side.events[f"{moment}: numbers"] = [counted]
