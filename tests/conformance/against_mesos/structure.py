"""Describes the structure of a JSON document, so that two clusters' responses can be compared.

A structure maps paths to what is there: `tasks[sleeper].state` to `TASK_RUNNING`, and
`tasks[sleeper].name` to `'sleeper'`. Ids, times and the like are reduced to their kind.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

Structure = Mapping[str, frozenset[str]]

_NAMES: Final = ("task_id", "id", "name", "executor_id", "state", "key")
"""Fields that tell the items of a list apart, if both clusters give them the same values."""
_HOLDERS: Final = ("executor_info", "framework_info", "task_added", "task")
"""Items with such a field have its name. Otherwise one item could hide what another lacks."""
_CONSTANT: Final = re.compile(r"[A-Z][A-Z_0-9]+|\*")
_SAME: Final = re.compile(r"[a-z*/-]{1,40}")
"""Names that the story has given, unlike ids, numbers and times."""
_WITH_DIGIT: Final = re.compile(r"\S*[0-9]\S*")
"""Words that are ids, addresses or paths."""
_OF_OFFERS: Final = re.compile(r"offers\[")
"""Offers come in other parts each time."""
_MEASURED: Final = re.compile(
    r"time(stamp|_seconds)?(\.nanoseconds)?$|pid$|\.port$|statistics|^body\.[^.]*/|load_|_bytes$"
    r"|_total$"
)
"""Numbers that differ from run to run, such as times and metrics."""
_CHOSEN: Final = re.compile(r"uuid|hostname|\.user$|Date$|Stream-Id$")
"""Texts that a cluster or its machine chooses, and that need not have a digit."""


def structure_of(document: Any) -> Structure:
    found: dict[str, set[str]] = {}
    for path, kind in _walk(document, ""):
        found.setdefault(path, set()).add(kind)
    return {path: frozenset(kinds) for path, kinds in found.items()}


def _walk(value: Any, path: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        yield path, "object"
        for name, member in value.items():
            yield from _walk(member, f"{path}.{name}" if path else name)
    elif isinstance(value, list):
        yield path, "list" if value else "empty list"
        for item in value:
            yield from _walk(item, f"{path}[{_name_of(item)}]")
    else:
        yield path, _kind_of(value, path)


def _name_of(item: Any) -> str:
    """ "" if the item has no name that both clusters would give it."""
    if isinstance(item, dict):
        if inner := next((item[name] for name in _HOLDERS if name in item), None):
            return _name_of(inner)
        if status := (item.get("update") or item.get("task_updated") or {}).get("status"):
            return f"{status['task_id']['value']}/{status['state']}"
        for name in ("state",) if "source" in item and "state" in item else _NAMES:
            value = item.get(name)
            if isinstance(value, dict):
                value = value.get("value")
            if isinstance(value, str) and (_SAME.fullmatch(value) or _CONSTANT.fullmatch(value)):
                return value
    return ""


def _kind_of(value: Any, path: str) -> str:
    if value is None or isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, int | float):
        shape = "integer" if isinstance(value, int) else "number"
        varies = _MEASURED.search(path) or _OF_OFFERS.search(path)
        return shape if varies else f"{shape} {value:g}"
    if not value:
        return "empty text"
    if _CHOSEN.search(path):
        return "text"
    return value if _CONSTANT.fullmatch(value) else repr(_WITH_DIGIT.sub("#", value))


def differences(theirs: Structure, ours: Structure) -> Iterator[str]:
    """Each with its path first. What is inside of something missing is not listed."""
    for path in sorted(theirs.keys() | ours.keys()):
        if theirs.get(path) == ours.get(path):
            continue
        if path not in ours:
            if _parent(path) in ours or not path:
                yield f"{path}: missing ({_text(theirs[path])})"
        elif path not in theirs:
            if _parent(path) in theirs or not path:
                yield f"{path}: additional ({_text(ours[path])})"
        else:
            yield f"{path}: {_text(ours[path])}, in Mesos {_text(theirs[path])}"


def _parent(path: str) -> str:
    return re.sub(r"(\[[^][]*\]|\.?[^][.]+)$", "", path)


def _text(kinds: frozenset[str]) -> str:
    return " or ".join(sorted(kinds))
