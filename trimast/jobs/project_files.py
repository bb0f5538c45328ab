"""Selects the files of a project: what Git would track, less credentials and environments."""

import logging
import os
import stat
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from functools import lru_cache
from pathlib import Path
from typing import Final

from trimast.auth.identity_directory import KEY_FILE, MASTERS_FILE
from trimast.jobs.description import BadDescription
from trimast.jobs.gitignore import IgnoreRules, read_outer_rules
from trimast.jobs.packs import Entry
from trimast.jobs.project import can_be_project
from trimast.model.units import MIB, format_mib

IMPLICIT_BYTES_MAX: Final = 256 * MIB
IMPLICIT_ENTRIES_MAX: Final = 20_000
"""The limits of a project that the user has not named."""
SOURCES_BYTES_MAX: Final = 32 * MIB
SOURCES_ENTRIES_MAX: Final = 5_000
"""The limits of the search for Python files, which replaces a project that is too large."""

_OMITTED_NAMES: Final = frozenset(
    (
        *(".git", "__pycache__"),
        *(".aws", ".azure", ".gnupg", ".kube", ".ssh"),
        *(".git-credentials", ".netrc", ".npmrc", ".pgpass", ".pypirc"),
    )
)
_OMITTED_PREFIXES: Final = (".env", "id_dsa", "id_ecdsa", "id_ed25519", "id_rsa")
_OMITTED_SUFFIXES: Final = (".env", ".key", ".p12", ".pem", ".pfx")
_OMITTED_MARKERS: Final = ("CACHEDIR.TAG", "conda-meta", "pyvenv.cfg")
"""A directory with one of these is a cache or an environment."""
_IDENTITY_FILES: Final = (KEY_FILE, MASTERS_FILE)
_DIRECTORY_MTIME_S: Final = 946_684_800
"""The year 2000. The real time changes with ignored files, which must not update a service."""
_log: Final = logging.getLogger("trimast")
"""Without any configuration, its warnings are printed on stderr."""


@dataclass(frozen=True, slots=True)
class ProjectWalk:
    """Yields the entries of a project, breadth first. Raises OSError.

    Attributes:
        root: An absolute path without links.
        exclude: The patterns for `is_excluded`.
        skips_unreadable: Warn about a file without permission, instead of failing.
        wants_only_sources: Yield only Python files, and the directories that were searched.
    """

    root: Path
    exclude: Sequence[str]
    skips_unreadable: bool = False
    wants_only_sources: bool = False

    def __iter__(self) -> Iterator[Entry]:
        pending = deque([("", str(self.root), read_outer_rules(self.root))])
        while pending:
            prefix, directory, inherited = pending.popleft()
            rules = inherited.extended(directory)
            for child in sorted(os.scandir(directory), key=lambda child: child.name):
                name = prefix + child.name
                if self._is_wanted(name, child, rules) and (entry := self._describe(name, child)):
                    yield entry
                    if entry.is_directory:
                        pending.append((f"{name}/", child.path, rules))

    def _is_wanted(self, name: str, child: os.DirEntry[str], rules: IgnoreRules) -> bool:
        is_directory = child.is_dir(follow_symlinks=False)
        if self.wants_only_sources:
            may_be_source = is_directory or name.endswith(".py")
            if not may_be_source or child.name.startswith("."):
                return False
        if _is_omitted_name(child.name) or is_excluded(name, self.exclude):
            return False
        if rules.is_ignored(child.path, is_directory=is_directory):
            return False
        return not (is_directory and _is_omitted_directory(child.path))

    def _describe(self, name: str, child: os.DirEntry[str]) -> Entry | None:
        try:
            entry = Entry.from_stat(name, child.path, child.stat(follow_symlinks=False))
        except FileNotFoundError:
            return None  # It was a temporary file.
        if entry.link:
            return self._confine_link(entry)
        if not (entry.is_directory or stat.S_ISREG(entry.mode)):
            return None
        needed = os.R_OK | os.X_OK if entry.is_directory else os.R_OK
        if self.skips_unreadable and not os.access(entry.path, needed):
            warn_once(f"{entry.path} is not sent: you may not read it")
            return None
        if entry.is_directory:
            return entry._replace(mtime_s=_DIRECTORY_MTIME_S, stamp=())
        return entry

    def _confine_link(self, entry: Entry) -> Entry | None:
        """Make a link relative. Following it could send a file that is ignored or secret."""
        target = Path(os.path.realpath(entry.path))
        if not target.is_relative_to(self.root):
            warn_once(
                f"{entry.path} is a link that leaves the project, so it is sent only with --file "
                "(`files` in Python)"
            )
            return None
        return entry._replace(link=os.path.relpath(target, os.path.dirname(entry.path)))


def select_implicit(root: Path, exclude: Sequence[str], *, is_engine: bool) -> list[Entry]:
    """Return the entries of a project that the user has not named.

    Raises:
        BadDescription: It is too large. An engine gets its Python files instead.
        OSError: It cannot be read.
    """
    walk = ProjectWalk(root, exclude, skips_unreadable=True)
    problem = f"{root} is not the directory of one project"
    if can_be_project(root):
        entries, is_complete = _take(walk, IMPLICIT_ENTRIES_MAX, IMPLICIT_BYTES_MAX)
        if is_complete:
            return entries
        if len(entries) > IMPLICIT_ENTRIES_MAX:
            excess = f"{IMPLICIT_ENTRIES_MAX} files, most of them in {find_fullest(entries)}"
        else:
            excess = f"{IMPLICIT_BYTES_MAX // MIB} MiB, including {format_largest(entries)}"
        problem = f"{root} has more than {excess}"
    if not is_engine:
        raise BadDescription(
            f"project: {problem}; leave files out with .gitignore or --exclude PATTERN, send all "
            f"of them with --project {root}, or none with --project none"
        )
    walk = replace(walk, wants_only_sources=True)
    entries, is_complete = _take(walk, SOURCES_ENTRIES_MAX, SOURCES_BYTES_MAX)
    sent = "its *.py files" if is_complete else "the *.py files nearest to its top"
    warn_once(
        f"{problem}, so only {sent} are sent; leave files out with .gitignore, or name the "
        "directory to send with project="
    )
    return [entry for entry in entries if not entry.is_directory]


def _take(walk: ProjectWalk, entries_max: int, bytes_max: int) -> tuple[list[Entry], bool]:
    """Return the entries until a limit is exceeded, and whether the walk was completed."""
    entries = []
    total_bytes = 0
    for entry in walk:
        entries.append(entry)
        total_bytes += entry.size
        if len(entries) > entries_max or total_bytes > bytes_max:
            return entries, False
    return entries, True


def _is_omitted_name(name: str) -> bool:
    has_affix = name.startswith(_OMITTED_PREFIXES) or name.endswith(_OMITTED_SUFFIXES)
    return has_affix or name in _OMITTED_NAMES


def _is_omitted_directory(path: str) -> bool:
    def has(name: str) -> bool:
        return os.path.exists(f"{path}/{name}")

    return any(map(has, _OMITTED_MARKERS)) or all(map(has, _IDENTITY_FILES))


def is_excluded(name: str, patterns: Sequence[str]) -> bool:
    """Return whether a pattern of `exclude` matches the end of a path in the sandbox."""
    return any(fnmatchcase(f"/{name}", f"*/{pattern}") for pattern in patterns)


def find_fullest(entries: Iterable[Entry]) -> str:
    """Return the name at the top of the sandbox that has the most entries."""
    return Counter(entry.name.partition("/")[0] for entry in entries).most_common(1)[0][0]


def format_largest(entries: Sequence[Entry]) -> str:
    """Name the three largest paths, at the first depth that has several."""
    groups = Counter[str]()
    for depth in range(1, max(entry.name.count("/") for entry in entries) + 2):
        groups.clear()
        for entry in entries:
            groups["/".join(entry.name.split("/")[:depth])] += entry.size
        if len(groups) > 1:
            break
    return ", ".join(f"{name} ({format_mib(size)})" for name, size in groups.most_common(3))


@lru_cache(maxsize=1_000)
def warn_once(message: str) -> None:
    """Print a warning, but not again for each job that a program submits."""
    _log.warning("warning: %s", message)
