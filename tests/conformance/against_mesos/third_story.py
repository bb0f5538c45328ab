"""A story of a framework that changes, with operations and an executor that says unusual things."""

import getpass
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode

from tests.conformance.against_mesos.a_framework import (
    CAPABILITIES,
    Framework,
    a_task,
    amounts,
    an_executor,
    launch,
)
from tests.conformance.against_mesos.queries import (
    FORM,
    OF_AGENT,
    OPERATOR,
    send_malformed_requests,
)
from tests.conformance.against_mesos.side import Side

_INFO: Final[Mapping[str, Any]] = {
    "roles": ["eng/ml"],
    "capabilities": [{"type": name} for name in CAPABILITIES],
    "checkpoint": True,
}
_RESERVED: Final = [{"type": "DYNAMIC", "role": "eng/ml"}]
_DISK: Final = {"name": "disk", "type": "SCALAR", "scalar": {"value": 8}, "reservations": _RESERVED}
_VOLUME: Final = {
    **_DISK,
    "disk": {"persistence": {"id": "used"}, "volume": {"container_path": "data", "mode": "RW"}},
}
_TALKERS: Final = ("addressed", "limited", "wordy", "restless")
"""See `an_executor.py`."""


def tell(side: Side, directory: Path) -> None:
    """Run the story against one cluster.

    Args:
        directory: for the reports of executors.
    """
    watch = side.subscribe(side.master, OPERATOR, {"type": "SUBSCRIBE"})
    watch.until("HEARTBEAT")
    framework = Framework(side, "changing", **_INFO)
    offer = framework.offer()
    framework.call("SUPPRESS")
    executor = an_executor(directory / "talking", framework.id)
    tasks = [a_task(name, offer, "", executor=executor) for name in _TALKERS]
    tasks[0]["resources"].append(_VOLUME)
    refined = amounts(0.1, 32, reservations=[{"type": "DYNAMIC", "role": "eng"}])
    framework.accept(
        offer,
        {"type": "RESERVE", "id": {"value": "reserving"}, "reserve": {"resources": [_DISK]}},
        {"type": "CREATE", "id": {"value": "creating"}, "create": {"volumes": [_VOLUME]}},
        launch(*tasks),
    )
    left = set(_TALKERS)
    while left:
        status = framework.next_status()
        if status.get("healthy") or status["state"] in {"TASK_FAILED", "TASK_FINISHED"}:
            left.discard(status["task_id"]["value"])
    side.wait("/state", lambda state: len(_listed(state, framework)["completed_tasks"]) == 3)
    _note_statuses(side, framework)
    _update(side, framework)
    _ask(side, "changed")
    send_malformed_requests(side, f"/frameworks/{framework.id}/executors/mine/runs/latest")
    agent_id = offer["agent_id"]["value"]
    _post(side, "/destroy-volumes", "in use", agent_id, _VOLUME)
    _post(side, "/unreserve", "in use", agent_id, _DISK)
    _post(side, "/reserve", "for a role", agent_id, *refined)
    narrower = [each | {"reservations": [*each["reservations"], *_RESERVED]} for each in refined]
    _post(side, "/reserve", "refined", agent_id, *narrower)
    framework.call("TEARDOWN")
    watch.until("FRAMEWORK_REMOVED")
    side.wait("/slave(1)/state", lambda state: not state["frameworks"])
    side.wait("/slaves", lambda page: not page["slaves"][0]["used_resources"]["cpus"])
    _post(side, "/destroy-volumes", "unused", agent_id, _VOLUME)
    _post(side, "/destroy-volumes", "unknown", agent_id, _VOLUME)
    _post(side, "/unreserve", "unused", agent_id, _DISK)
    updated = [event for event in watch.seen if event["type"] == "FRAMEWORK_UPDATED"]
    side.note_events("changing watch", updated[:1])


def _listed(state: Any, framework: Framework) -> Any:
    return next(each for each in state["frameworks"] if each["id"] == framework.id)


def _note_statuses(side: Side, framework: Framework) -> None:
    """Apart from other events: no row about statuses excuses a difference in them."""
    updates = [each["update"]["status"] for each in framework.stream.seen if "update" in each]
    once = {status["uuid"]: status for status in updates}.values()
    for name in _TALKERS:
        statuses = [status for status in once if status["task_id"]["value"] == name]
        states = " ".join(status["state"] for status in statuses)
        address = statuses[-1]["container_status"]["network_infos"][0]["ip_addresses"][0]
        summary = {
            "states": states,
            "data_chars": len(statuses[-1].get("data", "")),
            "has_own_address": address["ip_address"] == "10.0.0.9",
        }
        side.events[f"statuses for a scheduler: {name}"] = [statuses[-1] | {"data": ""} | summary]
    operations = [each for each in framework.stream.seen if "update_operation_status" in each]
    side.note_events("changing scheduler", operations)


def _update(side: Side, framework: Framework) -> None:
    info = {**_INFO, "id": {"value": framework.id}, "user": getpass.getuser(), "name": "changed"}
    info |= {"roles": ["eng/ml", "ops"], "hostname": "elsewhere", "failover_timeout": 90.0}
    update = {"framework_info": info, "suppressed_roles": info["roles"]}
    response = framework.call("UPDATE_FRAMEWORK", update_framework=update)
    side.note("scheduler's UPDATE_FRAMEWORK", response)
    side.wait("/slave(1)/state", lambda state: _listed(state, framework)["name"] == "changed")


def _ask(side: Side, moment: str) -> None:
    for kind in ("GET_OPERATIONS", "GET_STATE"):
        call = {"type": kind}
        side.note(f"{moment}: {kind}", side.ask(side.master, OPERATOR, call))
        side.note(f"{moment}: agent's {kind}", side.ask(side.agent, OF_AGENT + OPERATOR, call))
    side.note(f"{moment}: /state", side.ask(side.master, "/state"))
    side.note(f"{moment}: agent's /state", side.ask(side.agent, f"{OF_AGENT}/state"))
    watch = side.subscribe(side.master, OPERATOR, {"type": "SUBSCRIBE"})
    side.note_events("late watch", [watch.until("SUBSCRIBED")])


def _post(side: Side, page: str, what: str, agent_id: str, *resources: object) -> None:
    field = "volumes" if "volumes" in page else "resources"
    form = urlencode({"slaveId": agent_id, field: json.dumps(resources)})
    side.note(f"order: POST {page}, {what}", side.ask(side.master, page, form, Content_Type=FORM))
