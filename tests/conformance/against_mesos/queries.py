"""Asks a cluster everything that can be asked, and gives it orders, valid and invalid ones."""

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final
from urllib.parse import urlencode

from tests.conformance.against_mesos.a_framework import SCHEDULER, amounts
from tests.conformance.against_mesos.side import Side

OPERATOR: Final = "/api/v1"
FORM: Final = "application/x-www-form-urlencoded"
NOTHING: Final[Mapping[str, Any]] = {}
OF_AGENT: Final = "/slave(1)"
_OF_BOTH: Final = (
    *("GET_HEALTH", "GET_FLAGS", "GET_VERSION", "GET_METRICS", "GET_LOGGING_LEVEL", "GET_STATE"),
    *("GET_FRAMEWORKS", "GET_EXECUTORS", "GET_OPERATIONS", "GET_TASKS"),
)
MASTER_CALLS: Final = (
    *_OF_BOTH,
    *("GET_AGENTS", "GET_ROLES", "GET_WEIGHTS", "GET_MASTER", "GET_QUOTA"),
    *("GET_MAINTENANCE_STATUS", "GET_MAINTENANCE_SCHEDULE"),
)
AGENT_CALLS: Final = (*_OF_BOTH, "GET_CONTAINERS", "GET_AGENT", "GET_RESOURCE_PROVIDERS")
_PAGES_OF_BOTH: Final = (
    *("/state", "/flags", "/health", "/metrics/snapshot", "/system/stats.json", "/version"),
    *("/files/debug", "/files/browse", "/files/read", "/files/download", "/logging/toggle"),
    "/nothing",
)
MASTER_PAGES: Final = (
    *_PAGES_OF_BOTH,
    *("/state-summary", "/slaves", "/frameworks", "/tasks", "/roles", "/quota", "/weights"),
    *("/redirect", "/maintenance/schedule", "/maintenance/status", "/machine/down", "/teardown"),
)
AGENT_PAGES: Final = (*_PAGES_OF_BOTH, "/containers", "/monitor/statistics")
_OF_NO_PROCESS: Final = ("/files", "/metrics", "/system", "/logging", "/version")
"""The reference has master and agent in one process, which has these pages once."""


def ask_everything(side: Side, moment: str) -> None:
    for kind in MASTER_CALLS:
        _call(side, f"{moment}: {kind}", side.master, OPERATOR, kind)
    for kind in AGENT_CALLS:
        _call(side, f"{moment}: agent's {kind}", side.agent, OF_AGENT + OPERATOR, kind)
    for page in MASTER_PAGES:
        side.note(f"{moment}: {page}", side.ask(side.master, _path("/master", page)))
    for page in AGENT_PAGES:
        side.note(f"{moment}: agent's {page}", side.ask(side.agent, _path(OF_AGENT, page)))


def ask_about_tasks(side: Side, moment: str) -> None:
    for kind in ("GET_STATE", "GET_ROLES"):
        _call(side, f"{moment}: {kind}", side.master, OPERATOR, kind)
    _call(side, f"{moment}: agent's GET_STATE", side.agent, OF_AGENT + OPERATOR, "GET_STATE")
    pages = ("/state", "/slaves", "/roles", "/state-summary", "/tasks?task_id=keeper")
    for page in (*pages, "/tasks?limit=0", "/slaves?slave_id=x", "/frameworks?framework_id=x"):
        side.note(f"{moment}: {page}", side.ask(side.master, page))
    side.note(f"{moment}: agent's /state", side.ask(side.agent, f"{OF_AGENT}/state"))


def read_files(side: Side, sandbox: str) -> None:
    """It has a `file` with one line."""
    file = f"path={sandbox}/file"
    side.wait(f"/files/read?{file}&offset=0", lambda page: "hello" in str(page), side.agent)
    requests = {
        "read": (file, *(f"{file}&offset={rest}" for rest in ("-1", "2&length=3", "0&length=-1"))),
        "download": (file, f"path={sandbox}", f"path={sandbox}/nothing"),
    }
    for page, queries in requests.items():
        for query in queries:
            step = f"busy: agent's /files/{page}?{query.replace(sandbox, '')}"
            side.note(step, side.ask(side.agent, f"/files/{page}?{query}"))
    part = {"path": f"{sandbox}/file", "offset": 1, "length": 3}
    _call(side, "busy: agent's READ_FILE", side.agent, OF_AGENT + OPERATOR, "READ_FILE", part)


def send_malformed_requests(side: Side, sandbox: str) -> None:
    queries = ("limit=x", "limit=-2", "offset=x", "offset=-1", "order=x", "limit=", "limit=1.5")
    for query in queries:
        response = side.ask(side.master, f"/tasks?task_id=addressed&{query}")
        side.note(f"odd: /tasks?{query}", response)
    file = f"{sandbox}/stdout"
    side.note("odd: agent's /files/browse", side.ask(side.agent, f"/files/browse?path={file}"))
    listed = {"path": file}
    _call(side, "odd: agent's LIST_FILES", side.agent, OF_AGENT + OPERATOR, "LIST_FILES", listed)
    side.events["odd: /help"] = [{"code": side.ask(side.master, "/help").status}]
    side.events["odd: agent's /help"] = [{"code": side.ask(side.agent, "/help").status}]


def use_older_pages(side: Side) -> None:
    """Clean up after a framework as operators do, with what `/slaves` lists; and change roles."""
    side.wait("/slaves", lambda page: not page["slaves"][0]["used_resources"]["cpus"])
    for page, field in (("/destroy-volumes", "volumes"), ("/unreserve", "resources")):
        [agent] = side.ask(side.master, "/slaves").document["slaves"]
        listed = agent["reserved_resources_full"]["db"]
        chosen = [each for each in listed if "disk" in each] or listed
        form = urlencode({"slaveId": agent["id"], field: json.dumps(chosen)})
        side.note(f"order: POST {page}", side.ask(side.master, page, form, Content_Type=FORM))
    quota = {"role": "some", "guarantee": amounts(0.1, 1)}
    requests: tuple[tuple[str, str, object], ...] = (
        ("POST", "/quota", quota),
        ("POST", "/quota", quota),
        ("GET", "/quota", None),
        ("DELETE", "/quota/some", None),
        ("DELETE", "/quota/some", None),
        ("PUT", "/weights", [{"role": "web", "weight": 2.5}]),
        ("GET", "/weights", None),
        ("POST", "/weights", []),
    )
    for number, (method, page, body) in enumerate(requests, 1):
        side.note(f"order {number}: {method} {page}", side.ask(side.master, page, body, method))


def _call(
    side: Side, step: str, address: str, path: str, kind: str, fields: Mapping[str, Any] = NOTHING
) -> None:
    body = {"type": kind, kind.lower(): fields} if fields or kind == "GET_METRICS" else None
    side.note(step, side.ask(address, path, body or {"type": kind}))


def _path(process: str, page: str) -> str:
    return page if page.startswith(_OF_NO_PROCESS) else process + page


def give_orders(side: Side) -> None:
    """One after the other: each finds what the earlier ones have changed."""
    [agent] = side.ask(side.master, "/slaves").document["slaves"]
    agent_id, nobody = {"value": agent["id"]}, {"value": "nobody"}
    mine = amounts(0.5, 64, reservations=[{"type": "DYNAMIC", "role": "web"}])
    cpu = {"cpus": {"value": 1.0}}
    orders: tuple[tuple[str, dict[str, Any]], ...] = (
        ("UPDATE_WEIGHTS", {"weight_infos": [{"role": "web", "weight": 2.0}]}),
        ("UPDATE_WEIGHTS", {"weight_infos": [{"role": "web", "weight": -1.0}]}),
        ("GET_WEIGHTS", {}),
        ("UPDATE_QUOTA", {"quota_configs": [{"role": "web", "guarantees": cpu, "limits": cpu}]}),
        ("GET_QUOTA", {}),
        ("RESERVE_RESOURCES", {"agent_id": agent_id, "resources": mine}),
        ("RESERVE_RESOURCES", {"agent_id": nobody, "resources": mine}),
        ("GET_AGENTS", {}),
        ("GET_ROLES", {}),
        ("UNRESERVE_RESOURCES", {"agent_id": agent_id, "resources": mine}),
        ("REACTIVATE_AGENT", {"agent_id": agent_id}),
        ("DEACTIVATE_AGENT", {"agent_id": nobody}),
        ("DEACTIVATE_AGENT", {"agent_id": agent_id}),
        ("GET_AGENTS", {}),
        ("REACTIVATE_AGENT", {"agent_id": agent_id}),
        ("DRAIN_AGENT", {"agent_id": nobody}),
        ("DRAIN_AGENT", {"agent_id": agent_id}),
        ("MARK_AGENT_GONE", {"agent_id": nobody}),
        ("TEARDOWN", {"framework_id": nobody}),
        ("LIST_FILES", {"path": "/nothing"}),
        ("READ_FILE", {"path": "/nothing", "offset": 0}),
        *_maintenance({"hostname": "another", "ip": "10.0.0.9"}),
        ("SET_LOGGING_LEVEL", {"level": 2, "duration": {"nanoseconds": 5_000_000_000}}),
        ("GET_LOGGING_LEVEL", {}),
        ("SET_LOGGING_LEVEL", {"level": 0, "duration": {"nanoseconds": 0}}),
    )
    for number, (kind, fields) in enumerate(orders, 1):
        _call(side, f"order {number}: {kind}", side.master, OPERATOR, kind, fields)
    side.wait("/slaves", lambda page: page["slaves"][0]["drain_info"]["state"] == "DRAINED")
    side.note("order: /slaves", side.ask(side.master, "/slaves"))
    _call(side, "order: GET_AGENTS", side.master, OPERATOR, "GET_AGENTS")


def _maintenance(machine: dict[str, str]) -> Iterator[tuple[str, dict[str, Any]]]:
    away = {"start": {"nanoseconds": 1}, "duration": {"nanoseconds": 2}}
    window = {"machine_ids": [machine], "unavailability": away}
    named = {"machines": [machine]}
    yield "START_MAINTENANCE", named
    yield "UPDATE_MAINTENANCE_SCHEDULE", {"schedule": {"windows": [window, window]}}
    yield "UPDATE_MAINTENANCE_SCHEDULE", {"schedule": {"windows": [window]}}
    yield "GET_MAINTENANCE_SCHEDULE", {}
    yield "GET_MAINTENANCE_STATUS", {}
    yield "STOP_MAINTENANCE", named
    yield "START_MAINTENANCE", named
    yield "GET_MAINTENANCE_STATUS", {}
    yield "UPDATE_MAINTENANCE_SCHEDULE", {"schedule": {"windows": []}}
    yield "STOP_MAINTENANCE", named
    yield "GET_MAINTENANCE_SCHEDULE", {}


def send_invalid_calls(side: Side) -> None:
    schedulers, executors = SCHEDULER, f"{OF_AGENT}/api/v1/executor"
    stream_id = {"Mesos_Stream_Id": "x"}
    ids = {"framework_id": {"value": "nobody"}, "executor_id": {"value": "nobody"}}
    requests: tuple[tuple[str, str, object, dict[str, str]], ...] = (
        (OPERATOR, "no JSON", "{", {}),
        (OPERATOR, "no type", {}, {}),
        (OPERATOR, "an unknown type", {"type": "NONSENSE"}, {}),
        (OPERATOR, "no body", {"type": "TEARDOWN"}, {}),
        (OPERATOR, "a wrong content type", "{}", {"Content_Type": "text/plain"}),
        (OPERATOR, "no acceptable type", {"type": "GET_HEALTH"}, {"Accept": "text/html"}),
        (schedulers, "no type", {}, {}),
        (schedulers, "no framework", {"type": "REVIVE"}, stream_id),
        (schedulers, "an unknown framework", {"type": "REVIVE", **ids}, stream_id),
        (schedulers, "no body", {"type": "ACCEPT", **ids}, stream_id),
        (schedulers, "no framework info", {"type": "SUBSCRIBE"}, {}),
        (executors, "no type", ids, {}),
        (executors, "an unknown executor", {"type": "SUBSCRIBE", "subscribe": {}, **ids}, {}),
        (executors, "no body", {"type": "UPDATE", **ids}, {}),
    )
    for path, what, body, headers in requests:
        address = side.agent if path == executors else side.master
        side.note(f"{path} with {what}", side.ask(address, path, body, **headers))
    for path in (OPERATOR, schedulers, executors):
        address = side.agent if path == executors else side.master
        side.note(f"GET {path}", side.ask(address, path))
