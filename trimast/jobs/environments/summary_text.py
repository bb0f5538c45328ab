"""Tells the user what a job gets, and how that differs from what is on this machine."""

import os
import shlex
import sys
import warnings
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final, NamedTuple

from trimast.jobs.environments.summary import Summary
from trimast.jobs.selection import Cause, Omission
from trimast.model.strings import pluralize, printable
from trimast.model.units import MIB, format_mib
lazy from trimast.jobs.client_cache import locate_cache_entry
lazy from trimast.jobs.errors import JobDiffers

NAMES_SHOWN: Final = 5
_ADDED_BY_NAME: Final = (
    Cause.IGNORED,
    Cause.FETCHED,
    Cause.SECRET,
    Cause.CREDENTIALS,
    Cause.OUTSIDE,
    Cause.CHECKPOINT,
)
_COMMANDS: Final = {
    Cause.LFS_POINTER: "git lfs pull",
    Cause.EMPTY_SUBMODULE: "git submodule update --init",
}


def describe_summary(summary: Summary, limit: int | None = NAMES_SHOWN) -> list[str]:
    """Return a line each for the files, the packages, what is left out, and what is missed.

    Args:
        limit: The number of names in each list, or None for all.
    """
    return [notice.line for notice in _list_notices(summary, limit)]


def describe_news(summary: Summary) -> list[str]:
    """Return the lines about differences, and about changes since the last call for the project."""
    notices = _list_notices(summary, NAMES_SHOWN)
    states = [sha256(ascii(notice.state).encode()).hexdigest() for notice in notices]
    known: list[str] = []
    if any(notice.state is not None for notice in notices):
        path = locate_cache_entry("notices", ascii(summary.project))
        with suppress(OSError, ValueError):  # Without a cache, each submission says everything.
            known = path.read_text(encoding="ascii").split()
        if known != states:
            with suppress(OSError):
                path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                path.write_text("\n".join(states), encoding="ascii")
    pairs = zip(notices, states, strict=True)
    return [notice.line for notice, state in pairs if notice.state is None or state not in known]


class _Notice(NamedTuple):
    """A line, and what must change for it to be repeated. With None, it is always printed."""

    line: str
    state: object = None


def _list_notices(summary: Summary, limit: int | None) -> list[_Notice]:
    notices = []
    if summary.project is not None:
        count = pluralize(len(summary.files), "file")
        size_bytes = sum(file.size for file in summary.files)
        line = f"project: {summary.project} ({count}, {format_mib(size_bytes)})"
        magnitude = (size_bytes // MIB).bit_length()
        notices.append(_Notice(f"{line}; to send none: --project none", ("project", magnitude)))
    if _has_other_environment(summary):
        notices.append(_Notice(_describe_packages(summary, limit, is_python=False)))
    elif summary.requirements is not None:
        line = _describe_packages(summary, limit, is_python=False)
        notices.append(_Notice(line, (line, summary.packages)))
    if summary.omissions:
        line = _describe_omissions(summary, limit, is_python=False)
        is_broken = any(omission.cause in _COMMANDS for omission in summary.omissions)
        notices.append(_Notice(line, None if is_broken else summary.omissions))
    if summary.unsent:
        notices.append(_Notice(_describe_unsent(summary.unsent, limit)))
    return [*notices, *(_Notice(line, line) for line in summary.notices)]


def _describe_unsent(paths: Sequence[str], limit: int | None) -> str:
    remedy = f"to send a file, pass --file {shlex.quote(paths[0])}"
    if os.path.isabs(paths[0]):
        remedy = "unless the agents share it, send it with --file, and name it by a relative path"
    return f"not sent with the job: {join_names(paths, limit)}; {remedy}"


def warn_about_differences(summary: Summary) -> None:
    """Warn a Python program if its job lacks files or gets other packages."""
    lines = []
    if _has_other_environment(summary):
        lines.append(_describe_packages(summary, NAMES_SHOWN, is_python=True))
    if summary.omissions:
        lines.append(_describe_omissions(summary, NAMES_SHOWN, is_python=True))
    for line in [*lines, *summary.notices]:
        warnings.warn(printable(line), JobDiffers, stacklevel=_find_user_level())


def _find_user_level() -> int:
    """Return the `stacklevel` at which the caller's warning names a line outside of Trimast."""
    level = 1
    frame = sys._getframe(level)
    while frame.f_back and frame.f_globals.get("__name__", "").startswith("trimast."):
        frame = frame.f_back
        level += 1
    return level


def join_names(names: Sequence[str], limit: int | None = NAMES_SHOWN) -> str:
    """Return a phrase such as "a, b and 3 more"."""
    shown = names[:limit]
    if len(shown) == len(names):
        return ", ".join(shown)
    return f"{', '.join(shown)} and {len(names) - len(shown)} more"


def _has_other_environment(summary: Summary) -> bool:
    comparison = summary.comparison
    if summary.lacks_declaration:
        return True
    if comparison is None:
        return False
    minor = _find_minor_version(summary.python)
    return comparison.has_other_packages or minor not in (None, comparison.python)


def _find_minor_version(python: str) -> str | None:
    """Return None for a range, from which each agent chooses."""
    if not python[:1].isdecimal():
        return None
    return ".".join(python.split(".")[:2])


def _describe_packages(summary: Summary, limit: int | None, *, is_python: bool) -> str:
    if summary.requirements is None:
        parts = ["packages: those of the agent"]
        if summary.lacks_declaration:
            parts.append("to choose them, activate your environment, or add a requirements.txt")
    else:
        source = join_names(summary.requirements, limit) or "no requirements"
        if not summary.is_locked:
            source += " (not locked)"
        python = summary.python or "of the agent"
        parts = [f"packages: {len(summary.packages)} from {source}"]
        # A conda environment has an exact version of Python, or none at all.
        if not summary.is_conda or _find_minor_version(python):
            parts[0] += f", with Python {python}"
    comparison = summary.comparison
    if comparison is None:
        return "; ".join(parts)
    place = _format_path(str(comparison.directory), summary.project)
    if _find_minor_version(summary.python) not in (None, comparison.python):
        option = f"--python-version {comparison.python}"
        if is_python:
            option = f"python_version={comparison.python!r}"
        parts.append(f"{place} has Python {comparison.python} ({option})")
    if comparison.changed:
        changes = [f"{name} {here} (job: {there})" for name, here, there in comparison.changed]
        parts.append(f"{place} differs: {join_names(changes, limit)}")
    if comparison.only_here:
        option = "requirements=" if is_python else "--requirements"
        parts.append(f"only in {place}: {join_names(comparison.only_here, limit)} (see {option})")
    if comparison.only_in_job:
        parts.append(f"not in {place}: {join_names(comparison.only_in_job, limit)}")
    return "; ".join(parts)


def _describe_omissions(summary: Summary, limit: int | None, *, is_python: bool) -> str:
    groups = []
    additions = []
    remedies = []
    is_shortened = False
    for cause in Cause:
        paths = [omission.path for omission in summary.omissions if omission.cause is cause]
        if not paths:
            continue
        labels = {path: os.path.relpath(path) for path in paths}
        if cause is Cause.IGNORED and limit is not None and len(paths) > limit:
            labels = _group_by_directory(paths, summary)
        groups.append(f"{join_names(list(labels.values()), limit)} ({cause.value})")
        shown = list(labels)[:limit]
        is_shortened |= len(shown) < len(labels)
        if cause in _ADDED_BY_NAME:
            additions += [os.path.relpath(path) for path in shown if os.path.exists(path)]
        elif cause in _COMMANDS:
            remedies.append(f"run `{_COMMANDS[cause]}`")
    if is_shortened and not is_python:
        remedies.append("--dry-run lists all")
    if additions and is_python:
        remedies.append(f"to add: files={additions}")
    elif additions:
        remedies.append("to add: " + " ".join(f"--file {shlex.quote(path)}" for path in additions))
    return f"left out: {'; '.join([*groups, *remedies])}"


def _group_by_directory(paths: Sequence[str], summary: Summary) -> dict[str, str]:
    """Return a label for each path to add, with one directory in the place of several siblings."""
    counts = Counter(map(os.path.dirname, paths))
    others = [omission for omission in summary.omissions if omission.cause is not Cause.IGNORED]
    labels = {}
    # Directories come first, because they are more likely to hold data than stray files are.
    for path in sorted(paths, key=os.path.isfile):
        parent = os.path.dirname(path)
        # Adding the whole directory would also send its secrets, or the project's .git.
        can_add_parent = parent != str(summary.project) and not _contains_any(parent, others)
        if counts[parent] > 1 and can_add_parent:
            labels[parent] = f"{counts[parent]} entries of {os.path.relpath(parent)}"
        else:
            labels[path] = os.path.relpath(path)
    return labels


def _contains_any(directory: str, omissions: Sequence[Omission]) -> bool:
    return any(omission.path.startswith(f"{directory}/") for omission in omissions)


def _format_path(path: str, project: Path | None) -> str:
    if project is not None and Path(path).is_relative_to(project):
        return os.path.relpath(path)
    return path
