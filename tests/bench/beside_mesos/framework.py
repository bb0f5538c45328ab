"""A framework like those on pymesos: JSON, and one call at a time on a persistent connection."""

import getpass
import http.client
import json
import shlex
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from tests.conformance.against_mesos.a_framework import SCHEDULER, amounts, launch
from tests.conformance.against_mesos.side import JSON, TIMEOUT_S, Stream

CPUS: Final = 0.1
MEM_MIB: Final = 32
"""The resources of each task, and of each executor."""
PAUSE_S: Final = 0.05
"""The time in which a cluster becomes idle before a single launch."""
_EXECUTOR_ID: Final = {"value": "bench"}
_PROGRAM: Final = shlex.join([sys.executable, "-I", str(Path(__file__).with_name("executor.py"))])
_NO_FILTER: Final = {"refuse_seconds": 0}

type Document = dict[str, Any]


def format_agent_resources(slots: int) -> str:
    """Return the resources of an agent with room for an executor and this many tasks."""
    return f"cpus:{(slots + 1) * CPUS:.1f};mem:{(slots + 1) * MEM_MIB}"


class Framework:
    """A subscribed framework that acknowledges every update. Each of its tasks must finish."""

    def __init__(self, address: str, *, checkpoint: bool) -> None:
        self._headers = {"Content-Type": JSON, "Accept": JSON}
        self._subscription = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
        self._calls = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
        info = {"name": "bench", "user": getpass.getuser(), "checkpoint": checkpoint}
        call = {"type": "SUBSCRIBE", "subscribe": {"framework_info": info}}
        self._subscription.request("POST", SCHEDULER, json.dumps(call), self._headers)
        response = self._subscription.getresponse()
        self._headers["Mesos-Stream-Id"] = response.headers["Mesos-Stream-Id"]
        stream = Stream(response)
        self._id = stream.until("SUBSCRIBED")["subscribed"]["framework_id"]
        self._events: Iterator[Document] = iter(stream)
        self._offers: dict[str, Document] = {}
        self._launched = 0
        self._finished = 0
        self._accepted_s: dict[str, float] = {}
        self._latencies_s: list[float] = []

    def close(self) -> None:
        self._call("TEARDOWN")
        self._calls.close()
        self._subscription.close()

    def run_many(self, count: int) -> list[float]:
        """Run tasks as fast as they fit, and return the seconds of each from ACCEPT to RUNNING."""
        self._latencies_s = []
        goal = self._launched + count
        while self._finished < goal:
            while self._offers and self._launched < goal:
                self._use_offer(tasks_max=goal - self._launched)
            self._handle_event()
        return self._latencies_s

    def run_singly(self, count: int) -> list[float]:
        """Like `run_many`, but launch each task on an idle cluster."""
        self._latencies_s = []
        goal = self._launched + count
        while self._finished < goal:
            if self._offers and self._finished == self._launched:
                time.sleep(PAUSE_S)
                self._use_offer(tasks_max=1)
            else:
                self._handle_event()
        return self._latencies_s

    def _handle_event(self) -> None:
        event = next(self._events)
        match event["type"]:
            case "OFFERS":
                self._offers |= {offer["id"]["value"]: offer for offer in event["offers"]["offers"]}
            case "RESCIND":
                self._offers.pop(event["rescind"]["offer_id"]["value"], None)
            case "UPDATE":
                self._handle_status(event["update"]["status"])
            case _:
                assert event["type"] == "HEARTBEAT", event

    def _handle_status(self, status: Document) -> None:
        if status["state"] == "TASK_RUNNING":
            accepted_s = self._accepted_s.pop(status["task_id"]["value"])
            self._latencies_s.append(time.perf_counter() - accepted_s)
        else:
            assert status["state"] == "TASK_FINISHED", status
            self._finished += 1
        fields = {name: status[name] for name in ("agent_id", "task_id", "uuid")}
        self._call("ACKNOWLEDGE", acknowledge=fields)

    def _use_offer(self, tasks_max: int) -> None:
        """Launch as many tasks as fit into the oldest offer, or decline it."""
        offer = self._offers.pop(next(iter(self._offers)))
        count = min(tasks_max, _count_slots(offer))
        if count <= 0:
            self._call("DECLINE", decline={"offer_ids": [offer["id"]], "filters": _NO_FILTER})
            return
        names = [f"task-{self._launched + number}" for number in range(count)]
        self._launched += count
        operation = launch(*(self._build_task(name, offer) for name in names))
        accept = {"offer_ids": [offer["id"]], "operations": [operation], "filters": _NO_FILTER}
        self._accepted_s |= dict.fromkeys(names, time.perf_counter())
        self._call("ACCEPT", accept=accept)

    def _build_task(self, name: str, offer: Document) -> Document:
        executor = {
            "executor_id": _EXECUTOR_ID,
            "framework_id": self._id,
            "resources": amounts(CPUS, MEM_MIB),
            "command": {"value": f"exec {_PROGRAM}"},
        }
        return {
            "name": name,
            "task_id": {"value": name},
            "agent_id": offer["agent_id"],
            "resources": amounts(CPUS, MEM_MIB),
            "executor": executor,
        }

    def _call(self, kind: str, **fields: object) -> None:
        call = json.dumps({"type": kind, "framework_id": self._id, **fields})
        self._calls.request("POST", SCHEDULER, call.encode(), self._headers)
        response = self._calls.getresponse()
        body = response.read()
        assert response.status == 202, body


def _count_slots(offer: Document) -> int:
    """Return how many tasks fit into an offer, beside their executor unless the offer lists it."""
    cpus = sum(part["scalar"]["value"] for part in offer["resources"] if part["name"] == "cpus")
    slots: int = round(cpus / CPUS)
    if _EXECUTOR_ID in offer.get("executor_ids", ()):
        return slots
    return slots - 1
