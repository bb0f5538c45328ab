"""The lines of `trimast job show` and `trimast job versions` that say what a job runs."""

import shlex
import textwrap
from collections.abc import Collection, Iterator, Mapping
from itertools import islice
from typing import Any, Final

_NAMES_SHOWN: Final = 6
_COMMAND_CHARS_SHOWN: Final = 300
_COMMIT_CHARS_SHOWN: Final = 12


def describe_provenance(fields: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield a topic and a line for each fact in the definition of a job."""
    provenance = fields.get("provenance") or {}
    if program := provenance.get("program"):
        yield "program", program
    command = fields.get("command")
    if command and not fields.get("calls"):  # The command of a map only starts its worker.
        line = command if isinstance(command, str) else shlex.join(command)
        yield "command", textwrap.shorten(line, _COMMAND_CHARS_SHOWN)
    if time_limit := fields.get("time_limit"):
        yield "limit", f"{time_limit} for each attempt"
    if image := fields.get("image"):
        yield "image", image
    if commit := describe_commit(fields):
        yield "commit", commit
    if count := provenance.get("file_count"):
        yield "files", f"{count:,} ({_list_some(provenance['files'])})"
    if python := provenance.get("python"):
        yield "python", python
    if packages := provenance.get("packages"):
        yield "packages", _list_some(packages)
    if provenance.get("is_truncated"):
        yield "note", "the lists of files and packages were too long to keep completely"


def describe_commit(fields: Mapping[str, Any]) -> str:
    """Return the commit in the definition of a job with the state of its tree, or ""."""
    provenance = fields.get("provenance")
    if not provenance or not provenance["commit"]:
        return ""
    states = {True: "dirty", False: "clean", None: "possibly dirty"}
    return f"{provenance['commit'][:_COMMIT_CHARS_SHOWN]} ({states[provenance['is_dirty']]})"


def _list_some(names: Collection[str]) -> str:
    shown = ", ".join(islice(names, _NAMES_SHOWN))
    if len(names) <= _NAMES_SHOWN:
        return shown
    return f"{shown}, and {len(names) - _NAMES_SHOWN} more in --json"
