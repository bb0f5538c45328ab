"""Finds the differences between two clusters, and which of them are on purpose.

Those on purpose are in a table of `docs/reference/mesos-compatibility.md`.
Its first column names calls,
endpoints and events, and the second one paths in their responses, or `PATH: additional` for what
only Trimast has; `*` stands for anything.
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

from tests.conformance.against_mesos.side import Response, Side
from tests.conformance.against_mesos.structure import differences, structure_of

PAGE: Final = Path(__file__).parents[3] / "docs" / "reference" / "mesos-compatibility.md"
SECTION: Final = "## Differences from a real Mesos"
OF_TRANSPORT: Final = {"Date", "Content-Length", "Server", "X-Content-Type-Options"}
OF_MASTERS: Final = ("master/", "allocator/", "registrar/")
OF_AGENTS: Final = ("slave/", "containerizer/", "gc/", "resource_provider_manager/")
"""Metrics."""
_PLACE: Final = re.compile(r"^.*/frameworks/[^/]+/|(?<=/runs/)(?!latest).*$")
"""The parts of paths to sandboxes that differ."""
_ID: Final = re.compile(r"(?<=/)[^/]*-F?[0-9]+(?=/)")
"""Of frameworks, in the names of metrics."""
_ROW: Final = re.compile(r"^\| `([^|]+)` \| `([^|]+)` \| (.+) \|$", re.M)


class Difference(NamedTuple):
    """A difference between the responses of the two clusters.

    Attributes:
        step: of the story, such as `running: GET_TASKS`.
        text: begins with a path in the response.
    """

    step: str
    text: str

    @property
    def group(self) -> str:
        moment, _, rest = self.step.partition(": ")
        if moment.endswith(("scheduler", "executor", "watch")):
            return f"events for a {moment.split()[-1]}"
        if moment.startswith("order"):
            return "orders of operators"
        if not rest:
            return "invalid calls"
        of = "agents" if rest.startswith("agent's ") else "masters"
        return f"{'older pages' if '/' in rest else 'operator API'} of {of}"


@dataclass(frozen=True, slots=True)
class OnPurpose:
    place: str
    path: str

    def covers(self, difference: Difference) -> bool:
        path, _, what = difference.text.partition(": ")
        if path == "status" and self.path != "status":
            return False  # No wildcard excuses another status code.
        found = (path, f"{path}: {what.partition(' ')[0]}")
        is_there = _matches(self.place, _place_of(difference.step))
        return is_there and any(_matches(self.path, each) for each in found)


def rows_on_purpose() -> list[OnPurpose]:
    _, _, section = PAGE.read_text(encoding="utf-8").partition(SECTION)
    return [OnPurpose(place, path) for place, path, _why in _ROW.findall(section)]


def compare(mesos: Side, trimast: Side) -> list[Difference]:
    theirs, ours = _documents(mesos), _documents(trimast)
    return [
        Difference(step, text)
        for step in dict.fromkeys((*theirs, *ours))
        for text in differences(structure_of(theirs.get(step)), structure_of(ours.get(step)))
    ]


def sums(found: list[Difference]) -> Iterator[str]:
    counts = Counter(difference.group for difference in found)
    for group, number in sorted(counts.items()):
        yield f"{number:5} {group}"
    yield f"{sum(counts.values()):5} in all"


def _place_of(step: str) -> str:
    """Without the moment in the story."""
    return re.sub(r"^(new|running|ended|busy|changed|odd|order( \d+)?): ", "", step)


def _matches(pattern: str, text: str) -> bool:
    parts = map(re.escape, pattern.split("*"))
    return re.fullmatch(".*".join(parts), text) is not None


def _documents(side: Side) -> Mapping[str, Any]:
    responses = {step: _document(step, response) for step, response in side.responses.items()}
    return {**responses, **side.events}


def _document(step: str, response: Response) -> Mapping[str, Any]:
    body = response.document
    if "metrics" in step.lower():
        body = _own_metrics(body, "slave/" if "agent's" in step else "master/")
    if step.endswith("/files/debug"):
        body = {_PLACE.sub("", name): "" for name in body if "agent's" in step}
    if response.status >= 400 and isinstance(body, str) and body and not _is_of_schedulers(step):
        body = "text"  # Programs read only the errors of the scheduler API.
    names = sorted(response.headers.keys() - OF_TRANSPORT)
    content_type = response.headers.get("Content-Type", "")
    return {
        "status": response.status,
        "headers": names,
        "content_type": content_type.partition(";")[0],
        "body": body,
    }


def _is_of_schedulers(step: str) -> bool:
    return step.startswith(("/api/v1/scheduler", "scheduler's"))


def _own_metrics(body: Any, process: str) -> Any:
    """The reference has master and agent in one process, and their metrics in one list."""
    if "get_metrics" in body:
        body = {each["name"]: each["value"] for each in body["get_metrics"]["metrics"]}
    others = OF_AGENTS if process == "master/" else OF_MASTERS
    return {
        _ID.sub("ID", name): value for name, value in body.items() if not name.startswith(others)
    }
