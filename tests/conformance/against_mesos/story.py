"""The story that both clusters are told: frameworks come, run tasks of all kinds, and leave."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from tests.conformance.against_mesos import second_story
from tests.conformance.against_mesos.a_framework import (
    CAPABILITIES,
    LABELS,
    Framework,
    a_task,
    amounts,
    an_executor,
    launch,
)
from tests.conformance.against_mesos.queries import (
    OPERATOR,
    ask_everything,
    give_orders,
    send_invalid_calls,
)
from tests.conformance.against_mesos.side import Side

RESOURCES: Final = "cpus:2;mem:2048;disk:2048;ports:[31000-32000]"
"""Of the only agent."""
ENDED: Final = 6
"""The number of tasks that have finished when the clusters are compared."""
PORTS: Final = {"range": [{"begin": 31000, "end": 31001}]}


def tell(side: Side, directory: Path) -> None:
    """Run the story against one cluster.

    Args:
        directory: for the reports of executors.
    """
    ask_everything(side, "new")
    watch = side.subscribe(side.master, OPERATOR, {"type": "SUBSCRIBE"})
    watch.until("HEARTBEAT")
    modern = _modern_framework(side, directory / "modern")
    _end_offers(side, modern)
    old = _old_framework(side, directory / "old")
    side.wait("/state", lambda state: _ended(state) == ENDED)
    _end_offers(side, old)
    modern.call("REVIVE")
    side.wait("/state", lambda state: bool(_offers(state, modern)))
    ask_everything(side, "running")
    modern.call("RECONCILE", reconcile={"tasks": []})
    modern.hear(sleeper="RUNNING", served="RUNNING")
    for framework in (modern, old):
        framework.call("TEARDOWN")
        side.note_events(f"{'old ' if framework is old else ''}scheduler", [*framework.stream])
    for _ in (modern, old):
        watch.until("FRAMEWORK_REMOVED")
    side.wait("/state", lambda state: len(state["completed_frameworks"]) == 2)
    side.wait("/slaves", lambda page: not page["slaves"][0]["used_resources"]["cpus"])
    side.wait("/slave(1)/state", lambda state: not state["frameworks"])
    ask_everything(side, "ended")
    second_story.tell(side, directory)
    watch.until("FRAMEWORK_ADDED")  # Tasks of removed frameworks finish before this event.
    give_orders(side)
    send_invalid_calls(side)
    side.note_events("scheduler", modern.stream.seen)
    side.note_events("old scheduler", _with_one_offer(old.stream.seen))
    side.note_events("watch", [_without_later_state(event) for event in watch.seen])
    for name in ("modern", "old"):
        lines = [json.loads(line) for line in (directory / name).read_text().splitlines()]
        side.note_events(f"{name} executor", lines)


def _modern_framework(side: Side, report: Path) -> Framework:
    modern = Framework(
        side,
        "modern",
        roles=["web"],
        capabilities=[{"type": name} for name in CAPABILITIES],
        labels=LABELS,
        hostname="here",
        webui_url="http://here",
        checkpoint=True,
    )
    offer = modern.offer()
    executor = an_executor(report, modern.id)
    ports = {"name": "ports", "type": "RANGES", "ranges": PORTS}
    check = {"type": "COMMAND", "command": {"value": "true"}, "delay_seconds": 0}
    sleeper = {
        "resources": [*amounts(0.1, 32), ports],
        "health_check": check,
        "kill_policy": {"grace_period": {"nanoseconds": 3_000_000_000}},
    }
    tasks = (
        a_task("sleeper", offer, "sleep 1000", **sleeper),
        a_task("finished", offer, "true"),
        a_task("failed", offer, "exit 3"),
        a_task("killed", offer, "sleep 1000"),
        a_task("served", offer, "", executor=executor, data="aGVsbG8="),
        a_task("served-killed", offer, "", executor=executor),
    )
    modern.accept(offer, launch(*tasks))
    modern.hear(
        **dict.fromkeys(("sleeper", "killed", "served", "served_killed"), "RUNNING"),
        finished="FINISHED",
        failed="FAILED",
    )
    for name in ("killed", "served-killed"):
        modern.call("KILL", kill={"task_id": {"value": name}})
    modern.hear(killed="KILLED", served_killed="KILLED")
    to = {"agent_id": offer["agent_id"], "executor_id": executor["executor_id"]}
    modern.call("MESSAGE", message={**to, "data": "aGVsbG8="})
    modern.stream.until("MESSAGE")
    return modern


def _old_framework(side: Side, report: Path) -> Framework:
    """Without capabilities, as all frameworks were."""
    old = Framework(side, "old")
    offer = old.offer()
    executor = an_executor(report, old.id)
    tasks = (
        a_task("old-sleeper", offer, "sleep 1000"),
        a_task("old-finished", offer, "true"),
        a_task("old-served", offer, "", executor=executor),
    )
    old.accept(offer, launch(*tasks))
    old.hear(old_sleeper="RUNNING", old_finished="FINISHED", old_served="RUNNING")
    to = {"agent_id": offer["agent_id"], "executor_id": executor["executor_id"]}
    old.call("SHUTDOWN", shutdown=to)
    old.hear(old_served="FAILED")
    return old


def _with_one_offer(events: Sequence[Any]) -> list[Any]:
    """Chance decides whether an executor still runs at the time of a later one."""
    first = next(event for event in events if event["type"] == "OFFERS")
    return [event for event in events if event is first or event["type"] != "OFFERS"]


def _without_later_state(event: dict[str, Any]) -> dict[str, Any]:
    """Chance decides whether Mesos already knows a later state when it sends an early status."""
    updated = event.get("task_updated")
    if updated and updated["status"]["state"] in {"TASK_STARTING", "TASK_RUNNING"}:
        return event | {"task_updated": updated | {"state": "any"}}
    return event


def _end_offers(side: Side, framework: Framework) -> None:
    """Otherwise chance would decide who is offered which part of the free resources."""
    framework.call("SUPPRESS")
    offers = _offers(side.ask(side.master, "/state").document, framework)
    declined = [{"value": offer["id"]} for offer in offers]
    framework.call("DECLINE", decline={"offer_ids": declined, "filters": {"refuse_seconds": 0}})
    side.wait("/state", lambda state: not _offers(state, framework))


def _ended(state: Any) -> int:
    return sum(len(framework["completed_tasks"]) for framework in state["frameworks"])


def _offers(state: Any, to: Framework) -> list[Any]:
    return [
        offer for each in state["frameworks"] if each["id"] == to.id for offer in each["offers"]
    ]
