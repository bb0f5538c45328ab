"""A framework that speaks the v1 API, and its tasks."""

import getpass
import shlex
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from tests.conformance.against_mesos.side import Response, Side

SCHEDULER: Final = "/api/v1/scheduler"
EXECUTOR: Final = Path(__file__).parent / "an_executor.py"
CAPABILITIES: Final = ("MULTI_ROLE", "RESERVATION_REFINEMENT", "PARTITION_AWARE")
LABELS: Final = {"labels": [{"key": "tier", "value": "back"}]}
DISCOVERY: Final = {
    "visibility": "CLUSTER",
    "name": "discovered",
    "environment": "prod",
    "location": "here",
    "version": "v",
    "ports": {"ports": [{"number": 31000, "name": "http", "protocol": "tcp"}]},
    "labels": LABELS,
}


class Framework:
    """Subscribes at once."""

    def __init__(self, side: Side, name: str, **info: object) -> None:
        self._side = side
        given = {"name": name, "user": getpass.getuser(), "failover_timeout": 60.0, **info}
        call: dict[str, object] = {"type": "SUBSCRIBE", "subscribe": {"framework_info": given}}
        call |= {"framework_id": info["id"]} if "id" in info else {}
        self.stream = side.subscribe(side.master, SCHEDULER, call)
        self._stream_id = self.stream.response.headers["Mesos-Stream-Id"]
        subscribed = self.stream.until("SUBSCRIBED")["subscribed"]
        self.id = subscribed["framework_id"]["value"]

    def call(self, kind: str, **fields: object) -> Response:
        body = {"type": kind, "framework_id": {"value": self.id}, **fields}
        return self._side.ask(self._side.master, SCHEDULER, body, Mesos_Stream_Id=self._stream_id)

    def offer(self) -> dict[str, Any]:
        offers: list[dict[str, Any]] = self.stream.until("OFFERS")["offers"]["offers"]
        return offers[0]

    def accept(self, offer: Mapping[str, Any], *operations: object) -> Response:
        accept = {"offer_ids": [offer["id"]], "operations": operations}
        return self.call("ACCEPT", accept={**accept, "filters": {"refuse_seconds": 0}})

    def next_status(self) -> dict[str, Any]:
        """Read and acknowledge an update."""
        status: dict[str, Any] = self.stream.until("UPDATE")["update"]["status"]
        if "uuid" in status:
            told = {key: status[key] for key in ("agent_id", "task_id", "uuid")}
            self.call("ACKNOWLEDGE", acknowledge=told)
        return status

    def hear(self, **states: str) -> None:
        """Read and acknowledge updates until these tasks have these states, without TASK_;
        "" is any state."""
        while states:
            status = self.next_status()
            name = status["task_id"]["value"].replace("-", "_")
            if states.get(name) in {"", status["state"].removeprefix("TASK_")}:
                del states[name]


def amounts(cpus: float, mem: float, **more: object) -> list[dict[str, Any]]:
    return [
        {"name": "cpus", "type": "SCALAR", "scalar": {"value": cpus}, **more},
        {"name": "mem", "type": "SCALAR", "scalar": {"value": mem}, **more},
    ]


def a_task(name: str, offer: Mapping[str, Any], command: str, **more: Any) -> dict[str, Any]:
    """Return a small task for the agent of an offer.

    Args:
        command: "" for a task of an executor.
    """
    task = {
        "name": name,
        "task_id": {"value": name},
        "agent_id": offer["agent_id"],
        "resources": amounts(0.1, 32),
        "labels": LABELS,
        "discovery": DISCOVERY,
        **more,
    }
    return {**task, "command": {"value": command}} if command else task


def launch(*tasks: object) -> dict[str, Any]:
    return {"type": "LAUNCH", "launch": {"task_infos": tasks}}


def an_executor(report: Path, framework_id: str) -> dict[str, Any]:
    program = shlex.join([sys.executable, str(EXECUTOR), str(report)])
    return {
        "type": "CUSTOM",
        "executor_id": {"value": "mine"},
        "name": "mine",
        "source": "somewhere",
        "framework_id": {"value": framework_id},
        "resources": amounts(0.1, 32),
        "command": {"value": f"exec {program}"},
        "labels": LABELS,
        "discovery": DISCOVERY,
    }
