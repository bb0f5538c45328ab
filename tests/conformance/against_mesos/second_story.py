"""A story of what fewer frameworks do: reservations, volumes, groups, mistakes, and a restart."""

import getpass
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from tests.conformance.against_mesos.a_framework import (
    CAPABILITIES,
    LABELS,
    Framework,
    a_task,
    amounts,
    an_executor,
    launch,
)
from tests.conformance.against_mesos.queries import ask_about_tasks, read_files, use_older_pages
from tests.conformance.against_mesos.side import Side

FOR_EVER: Final = 2.0**31 - 1
NOBODY: Final = {"value": "nobody"}
_RESERVED: Final = [{"type": "DYNAMIC", "role": "db", "principal": "me", "labels": LABELS}]
_DISK: Final = {"name": "disk", "type": "SCALAR", "scalar": {"value": 64}}
_VOLUME: Final = {
    **_DISK,
    "reservations": _RESERVED,
    "disk": {
        "persistence": {"id": "kept", "principal": "me"},
        "volume": {"container_path": "data", "mode": "RW"},
    },
}
_INFO: Final[Mapping[str, Any]] = {
    "roles": ["db"],
    "principal": "me",
    "capabilities": [{"type": name} for name in CAPABILITIES],
    "failover_timeout": FOR_EVER,
}


def tell(side: Side, directory: Path) -> None:
    """Run the story against one cluster.

    Args:
        directory: for the reports of executors.
    """
    careful = Framework(side, "careful", **_INFO)
    offer = _launch(side, careful, directory)
    ask_about_tasks(side, "busy")
    read_files(side, f"/frameworks/{careful.id}/executors/keeper/runs/latest")
    _ask_about_nobody(side, careful, offer)
    # Wait for every task, because an update that is still under way would go to the next stream.
    endings = {"keeper": {"keeper": "KILLED"}, "group": {"first": "FAILED", "second": "FAILED"}}
    for executor_id, states in endings.items():
        to = {"agent_id": offer["agent_id"], "executor_id": {"value": executor_id}}
        careful.call("SHUTDOWN", shutdown=to)
        careful.hear(**states)
    again = Framework(side, "careful", id={"value": careful.id}, **_INFO)
    careful.stream.until("ERROR")
    side.note("scheduler's REVIVE on an old stream", careful.call("REVIVE"))
    again.call("TEARDOWN")
    side.wait("/slave(1)/state", lambda state: not state["frameworks"])
    use_older_pages(side)
    events = [event for event in careful.stream.seen if event["type"] not in {"OFFERS", "FAILURE"}]
    side.note_events("careful scheduler", events)
    for name in ("detailed", "group"):
        lines = [json.loads(line) for line in (directory / name).read_text().splitlines()]
        side.note_events(f"{name} executor", [each for each in lines if each["type"] != "KILL"])


def _launch(side: Side, careful: Framework, directory: Path) -> Mapping[str, Any]:
    """Returns the offer."""
    offer = careful.offer()
    careful.call("SUPPRESS")
    reserved = amounts(0.1, 32, reservations=_RESERVED)
    check = {"type": "TCP", "tcp": {"port": 80}, "delay_seconds": 500}
    keeper = a_task("keeper", offer, "echo hello > file; sleep 1000")
    detailed = an_executor(directory / "detailed", careful.id)
    detailed["command"] |= {"user": getpass.getuser()}
    detailed |= {"container": {"type": "MESOS"}, "shutdown_grace_period": {"nanoseconds": 10**9}}
    settings = {"check": check, "health_check": {**check, "grace_period_seconds": 900}}
    group = an_executor(directory / "group", careful.id)
    group["executor_id"] = {"value": "group"}
    group["resources"].append(_DISK)
    grouped = {"tasks": [a_task(name, offer, "sleep 1000") for name in ("first", "second")]}
    invalid = _invalid_tasks(offer, detailed)
    disk = {**_DISK, "reservations": _RESERVED}
    careful.accept(
        offer,
        {"type": "RESERVE", "reserve": {"resources": [*reserved, disk]}},
        {"type": "CREATE", "create": {"volumes": [_VOLUME]}},
        launch(
            keeper | {"resources": [*reserved, _VOLUME]},
            a_task("detailed", offer, "", executor=detailed, **settings),
            *invalid,
        ),
        {"type": "LAUNCH_GROUP", "launch_group": {"executor": group, "task_group": grouped}},
    )
    careful.hear(
        **dict.fromkeys(("keeper", "detailed", "first", "second"), "RUNNING"),
        **{task["name"]: "ERROR" for task in invalid},
    )
    for task in invalid:
        _note_update(side, careful, f"task {task['name']}", task["name"])
    side.wait("/state", lambda state: _is_acknowledged(side))
    return offer


def _is_acknowledged(side: Side) -> bool:
    """Until then, Mesos lists an earlier state."""
    response = side.ask(side.master, "/api/v1", {"type": "GET_TASKS"}).document
    states = [task.get("status_update_state") for task in response["get_tasks"]["tasks"]]
    return set(states) == {"TASK_RUNNING"}


def _invalid_tasks(offer: Mapping[str, Any], executor: object) -> list[dict[str, Any]]:
    changes: Mapping[str, Mapping[str, object]] = {
        "empty": {"resources": []},
        "large": {"resources": amounts(50, 32)},
        "elsewhere": {"agent_id": NOBODY},
        "both": {"executor": executor},
        "impatient": {"kill_policy": {"grace_period": {"nanoseconds": -1}}},
        "unchecked": {"health_check": {"type": "HTTP"}},
    }
    return [a_task(name, offer, "true", **change) for name, change in changes.items()]


def _ask_about_nobody(side: Side, careful: Framework, offer: Mapping[str, Any]) -> None:
    task, here = {"task_id": NOBODY}, {"agent_id": offer["agent_id"]}
    lost = launch(a_task("nobody", offer, "true"))
    calls: tuple[tuple[str, str, object], ...] = (
        ("KILL", "of an unknown task", task),
        ("KILL", "on a known agent", task | here),
        ("RECONCILE", "of an unknown task", {"tasks": [task]}),
        ("RECONCILE", "on a known agent", {"tasks": [task | here]}),
        ("RECONCILE", "on an unknown agent", {"tasks": [{**task, "agent_id": NOBODY}]}),
        ("ACCEPT", "without offers", {"operations": [lost]}),
        ("ACCEPT", "of an unknown offer", {"offer_ids": [NOBODY], "operations": [lost]}),
    )
    for kind, what, body in calls:
        side.note(f"scheduler's {kind} {what}", careful.call(kind, **{kind.lower(): body}))
        careful.hear(nobody="")
        _note_update(side, careful, f"{kind} {what}", "nobody")


def _note_update(side: Side, careful: Framework, step: str, task_id: str) -> None:
    """The latest one, apart from other events: no row about statuses excuses a difference in it.
    Messages of TASK_ERROR are in our own words."""
    seen = careful.stream.seen
    event = next(
        each
        for each in reversed(seen)
        if each["type"] == "UPDATE" and each["update"]["status"]["task_id"]["value"] == task_id
    )
    seen.remove(event)
    status = event["update"]["status"]
    words = {"message": "text"} if status["state"] == "TASK_ERROR" else {}
    side.events[f"answers to a scheduler: {step}"] = [status | words]
