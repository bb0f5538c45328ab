"""Requests of people and programs over HTTP, with JSON or forms."""

import copy
import json
from collections.abc import Mapping
from random import Random
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from tests.fuzz.end_to_end.document_mutations import change_document, document_to_bytes
from tests.fuzz.end_to_end.extreme_values import NOT_UTF8
from tests.fuzz.end_to_end.requests import HttpRequest, KnownIds, Port
from tests.fuzz.end_to_end.valid_jobs import valid_job

_TEXT_CHARS_MAX: Final = 1_500
"""Of one part of a target. The server refuses longer lines."""
_FORM: Final = "application/x-www-form-urlencoded"


class _Call(NamedTuple):
    """A valid HTTP request, from which malformed ones are derived.

    Attributes:
        target: path and query. Names in braces are those of `KnownIds`.
        body: JSON.
        form: fields of a form.
    """

    method: str
    target: str
    to: Port = Port.LEADER
    body: Any = None
    form: Mapping[str, str] | None = None


_FILE: Final = "path=/frameworks/{framework_id}/executors/{task_id}/latest"
_TASK: Final = "{framework_id}/{task_id}"
_SANDBOX: Final = f"/v1/agents/{{agent_id}}/tasks/{_TASK}"
_DISK: Final = {
    "name": "disk",
    "type": "SCALAR",
    "scalar": {"value": 1},
    "reservations": [{"type": "DYNAMIC", "role": "r", "principal": "p"}],
}
_CPUS: Final = {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}}
_ABOUT_DISK: Final = {"slaveId": "{agent_id}", "resources": json.dumps([_DISK])}
_TOKEN: Final = {"kind": "user", "secret": "00" * 32, "name": "n", "request": "pem"}
CALLS: Final = (
    _Call("GET", "/v1/jobs?completed=true&name=a*&label=a=b&state=done&owner=o&limit=5"),
    _Call("GET", "/v1/jobs/{job}?instance=0"),
    _Call("GET", "/v1/jobs/{job}/explanation"),
    _Call("GET", "/v1/jobs/{job}/instances/0"),
    _Call("POST", "/v1/jobs/{job}/hold", body={"reason": "because"}),
    _Call("POST", "/v1/jobs/{job}/release", body={"reason": "because"}),
    _Call("POST", "/v1/jobs/{job}/instances/0/move"),
    _Call("POST", "/v1/jobs/{job}/instances/0/cancel"),
    _Call("POST", "/v1/jobs/none/cancel"),
    _Call("POST", "/v1/job-batches", body={"jobs": [{"name": "{job}", "command": "true"}, {}]}),
    _Call("POST", "/v1/job-states", body={"names": ["{job}", "last"], "until": "any"}),
    _Call("POST", "/v1/agents/{agent_id}/trust", body={"resources": "cpus:8", "attributes": "a:b"}),
    _Call("GET", "/v1/brake"),
    _Call("GET", "/v1/events?search=a&subject=task&group=job/{job}&fold=true"),
    _Call("GET", "/v1/jobs/{job}/outcomes?start=0"),
    _Call("GET", "/v1/jobs/{job}/results?start=0"),
    _Call("GET", "/v1/jobs/{job}/logs?search=a&stream=stdout&state=done&start=0"),
    _Call("GET", "/v1/permissions"),
    _Call("POST", "/v1/brake/release"),
    _Call("GET", "/health"),
    _Call("GET", "/ready"),
    _Call("GET", "/metrics"),
    _Call("GET", "/openapi.json"),
    _Call("GET", "/page/page.js"),
    _Call("GET", "/watch?after=1&last=1&limit=1&only=status"),
    _Call("GET", "/v1/tasks?completed=true&name=t&state=running&limit=2&after=0&reverse=true"),
    _Call("GET", f"/v1/tasks/{_TASK}?fence=9&stale=true&index=1&wait_ms=1"),
    _Call("POST", "/v1/tasks/jobs/none/kill", body={"grace_ms": 1_000}),
    _Call("POST", "/v1/tasks/jobs/none/resume"),
    _Call("GET", "/v1/agents?name={agent_id}&state=active&label=a=b"),
    _Call("GET", "/v1/agents/{agent_id}"),
    _Call("GET", "/v1/agents/{agent_id}/isolation"),
    _Call("POST", "/v1/agents/none/drain", body={"deadline_ms": 1_000}),
    _Call("POST", "/v1/agents/{agent_id}/activate"),
    _Call("POST", "/v1/agents/none/restrict", body={"roles": ["a/*"], "needs_gpus": True}),
    _Call("DELETE", "/v1/agents/none"),
    _Call("GET", f"{_SANDBOX}/download?path=stdout&fence=0"),
    _Call("GET", f"{_SANDBOX}/file?path=stdout&offset=0"),
    _Call("GET", f"{_SANDBOX}/directory?path=."),
    _Call("GET", f"{_SANDBOX}/launches"),
    _Call("GET", f"{_SANDBOX}/usage"),
    _Call("GET", "/v1/frameworks?completed=true&name=n&owner=o"),
    _Call("GET", "/v1/frameworks/{framework_id}"),
    _Call("GET", "/v1/frameworks/{framework_id}/explanation"),
    _Call("GET", "/v1/offers?limit=1"),
    _Call("GET", "/v1/roles?name=r"),
    _Call("GET", "/v1/usage?period_ms=1000&by=user"),
    _Call("GET", "/v1/drill?freeze_s=0&canary=c"),
    _Call("GET", "/v1/jobs/{job}/addresses?format=prometheus"),
    _Call("POST", "/identity/join", body=_TOKEN),
    _Call("POST", "/identity/renew", body={"request": "pem"}),
    _Call("GET", "/state?jsonp=f"),
    _Call("GET", "/tasks?limit=1&offset=0&order=asc&task_id=t"),
    _Call("GET", "/frameworks?framework_id={framework_id}"),
    _Call("GET", "/slaves?slave_id={agent_id}"),
    _Call("GET", "/roles"),
    _Call("PUT", "/v1/roles/r/a", body={"weight": 2.5, "limit": "cpus:8;mem:16GB", "force": True}),
    _Call("DELETE", "/v1/roles/r/a"),
    _Call("POST", "/quota", body={"role": "q", "guarantee": [_CPUS], "force": True}),
    _Call("DELETE", "/quota/q"),
    _Call("PUT", "/weights", body=[{"role": "q", "weight": 2.5}]),
    _Call("GET", "/metrics/snapshot?timeout=1secs"),
    _Call("POST", "/teardown", form={"frameworkId": "none"}),
    _Call("POST", "/reserve", form=_ABOUT_DISK),
    _Call("POST", "/unreserve", form=_ABOUT_DISK),
    _Call("GET", "/state?jsonp=f", Port.AGENT),
    _Call("GET", "/metrics/snapshot?timeout=1secs", Port.AGENT),
    _Call("GET", "/containers?container_id={task_id}", Port.AGENT),
    _Call("GET", "/monitor/statistics", Port.AGENT),
    _Call("GET", f"/usage/{_TASK}", Port.AGENT),
    _Call("GET", f"/files/browse?limit=5&fence=9&{_FILE}", Port.AGENT),
    _Call("GET", f"/files/read?offset=0&length=9&{_FILE}/stdout", Port.AGENT),
    _Call("GET", f"/files/download?{_FILE}/stdout", Port.AGENT),
    _Call("GET", f"/sandbox/{_TASK}/files?pattern=stdout&offset=0&length=9&fence=0", Port.AGENT),
    _Call("GET", f"/sandbox/{_TASK}", Port.AGENT),
    _Call("GET", "/jobs/{job}/files?numbers=0&attempt=0&since=1", Port.AGENT),
    _Call("POST", f"/exec/{_TASK}", Port.AGENT, body={"command": ["true", "a"]}),
    _Call("GET", f"/terminal/{_TASK}", Port.AGENT),
)


def http_request(random: Random, known: KnownIds) -> HttpRequest:
    """Every second request submits a job, because that has the most fields."""
    if random.randrange(2):
        return _request(random, known, _Call("POST", "/v1/jobs", body=valid_job(random)))
    return _request(random, known, random.choice(CALLS))


def _request(random: Random, known: KnownIds, call: _Call) -> HttpRequest:
    path, _, query = call.target.partition("?")
    parts: dict[str, Any] = {
        "path": [_filled(part, known) for part in path[1:].split("/")],
        "query": {
            name: _filled(text, known)
            for name, _, text in (pair.partition("=") for pair in query.split("&") if pair)
        },
    }
    data = copy.deepcopy(call.body)
    if call.form is not None:
        data = {name: _filled(text, known) for name, text in call.form.items()}
    is_in_data = data is not None and random.randrange(10) > 0
    change = change_document(random, data if is_in_data else parts)
    body = b"" if data is None else document_to_bytes(data)
    if call.form is not None:
        body = _pairs(data).encode("ascii")
    return HttpRequest(
        call=f"{call.method} {call.target}",
        change=change,
        to=call.to,
        method=call.method,
        target=_target(parts),
        body=body,
        headers={} if call.form is None else {"Content-Type": _FORM},
    )


def _filled(text: str, known: KnownIds) -> str:
    if "{" not in text or text.startswith("["):
        return text
    return text.format(**{name: getattr(known, name) for name in KnownIds.__dataclass_fields__})


def _target(parts: Mapping[str, Any]) -> str:
    path, query = parts.get("path"), parts.get("query")
    steps = path if isinstance(path, list) else [path]
    target = "/" + "/".join(_quoted(step, _TEXT_CHARS_MAX) for step in steps)
    return f"{target}?{_pairs(query, _TEXT_CHARS_MAX)}" if query else target


def _pairs(values: Any, chars_max: int | None = None) -> str:
    if not isinstance(values, dict):
        return _quoted(values, chars_max)
    pairs = ((_quoted(n, chars_max), _quoted(v, chars_max)) for n, v in values.items())
    return "&".join(f"{name}={value}" for name, value in pairs)


def _quoted(value: Any, chars_max: int | None) -> str:
    data = str(value)[:chars_max].encode("utf-8", "surrogatepass")
    return quote(data.replace(NOT_UTF8.encode("ascii"), b"\xff"), safe="")
