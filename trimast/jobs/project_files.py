"""Selects the files of a project: what Git would track, less credentials and environments."""

import math
import os
import stat
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple
lazy import logging

from trimast.auth.identity_directory import KEY_FILE, MASTERS_FILE
from trimast.jobs.description import BadDescription
from trimast.jobs.gitignore import IgnoreRules, TrackedFiles, read_outer_rules
from trimast.jobs.project import can_be_project
from trimast.jobs.receipts import RECEIPT, REPLACED, STAGING, Copy, read_receipt
from trimast.jobs.selection import ANSWERS, Cause, Omission, Selection
from trimast.jobs.shared_steps import run_once
from trimast.jobs.upload_archives import LocalFile
from trimast.model.units import MIB, format_mib

ENTRIES_MAX: Final = 100_000
"""The number of files that an agent extracts by default."""
IMPLICIT_BYTES_MAX: Final = 256 * MIB
IMPLICIT_ENTRIES_MAX: Final = 20_000
"""The limits of a project that the user has not named."""
SOURCES_BYTES_MAX: Final = 32 * MIB
SOURCES_ENTRIES_MAX: Final = 5_000
"""The limits of the search for Python files, which replaces a project that is too large."""

_SECRET_NAMES: Final = frozenset(
    (
        *(".aws", ".azure", ".gnupg", ".kube", ".ssh"),
        *(".git-credentials", ".netrc", ".npmrc", ".pgpass", ".pypirc", "_netrc"),
        *(".Renviron", ".boto", ".dockercfg", ".htpasswd", ".httr-oauth", ".my.cnf", ".s3cfg"),
        *(".terraformrc", ".vault-token", "kaggle.json", "kubeconfig", "rclone.conf"),
        *(".secrets", "secrets.json", "secrets.toml", "secrets.yaml", "secrets.yml"),
    )
)
_SECRET_PATHS: Final = (
    *("/.docker/config.json", "/.config/gcloud", "/.config/gh", "/.cargo/credentials.toml"),
    *("/huggingface/token", "/.huggingface/token", "/huggingface/stored_tokens"),
)
_SECRET_JSON: Final = ("credentials", "service-account", "service_account", "client_secret")
"""The beginnings and ends of the names under which cloud consoles save keys."""
_SECRET_PREFIXES: Final = (".env", "id_dsa", "id_ecdsa", "id_ed25519", "id_rsa")
_SECRET_SUFFIXES: Final = (
    *(".env", ".jks", ".key", ".keytab", ".kubeconfig", ".p12", ".pem", ".pfx", ".ppk"),
    *(".tfstate", ".tfstate.backup"),
)
_CACHE_MARKERS: Final = ("CACHEDIR.TAG", "conda-meta", "pyvenv.cfg")
"""A directory with one of these is a cache or an environment."""
TEMPLATE_SUFFIXES: Final = (".dist", ".example", ".sample", ".template")
_CLUTTER_NAMES: Final = frozenset(
    (
        *(".DS_Store", ".idea", ".ipynb_checkpoints", ".vscode", "Thumbs.db"),
        *(".cache", ".coverage", ".hypothesis", ".nox", ".tox", "coverage.xml", "htmlcov"),
        *(".mypy_cache", ".pytest_cache", ".ruff_cache"),
        *(".eggs", ".pdm-build", ".pdm-python", ".pixi", ".python-version", ".venv"),
    )
)
_CLUTTER_SUFFIXES: Final = (".egg-info", ".o", ".pyc", ".pyo", ".swp", "~")
"""Tools leave these files behind. If Git ignores them, their absence is not worth a message."""
_LFS_HEADER: Final = b"version https://git-lfs.github.com/spec/"
_LFS_POINTER_BYTES: Final = range(120, 150)
_IDENTITY_FILES: Final = (KEY_FILE, MASTERS_FILE)
_DIRECTORY_MTIME_S: Final = 946_684_800
"""The year 2000. The real time changes with ignored files, which must not update a service."""


class _Scope(NamedTuple):
    """What Git says about the entries of a directory.

    Attributes:
        is_ignored: A pattern matches the directory or a parent, so only tracked entries travel.
        fetched: The files that Trimast has fetched into the directory or a parent, by their paths.
    """

    rules: IgnoreRules
    tracked: TrackedFiles
    is_ignored: bool = False
    fetched: Mapping[str, Copy] = {}

    def with_receipt(self, directory: str) -> _Scope:
        copies = read_receipt(Path(directory))
        if not copies:
            return self
        fetched = {f"{directory}/{path}": copy for path, copy in copies.items()}
        return self._replace(fetched={**self.fetched, **fetched})


@dataclass(frozen=True, slots=True)
class ProjectWalk:
    """Yields the entries and omissions of a project, breadth first. Raises OSError.

    Attributes:
        root: An absolute path without links.
        exclude: The patterns for `is_excluded`.
        skips_unreadable: Omit a file without permission, instead of failing.
        wants_only_sources: Yield only Python files, and the directories that were searched.
    """

    root: Path
    exclude: Sequence[str]
    skips_unreadable: bool = False
    wants_only_sources: bool = False

    def __iter__(self) -> Iterator[LocalFile | Omission]:
        top = _Scope(read_outer_rules(self.root), TrackedFiles(str(self.root)))
        pending = deque([("", str(self.root), top)])
        while pending:
            prefix, directory, scope = pending.popleft()
            children = {child.name: child for child in os.scandir(directory)}
            if not children and _is_submodule(directory, self.root, scope.tracked):
                yield Omission(directory, Cause.EMPTY_SUBMODULE)
            if ".git" in children:
                scope = scope._replace(tracked=TrackedFiles(directory))
            if ".gitignore" in children:
                scope = scope._replace(rules=scope.rules.extended(directory))
            if RECEIPT in children:
                scope = scope.with_receipt(directory)
            for child_name, child in sorted(children.items()):
                name = prefix + child_name
                if not self._is_candidate(name, child):
                    continue
                is_directory = child.is_dir(follow_symlinks=False)
                is_matched = scope.rules.is_ignored(child.path, is_directory=is_directory)
                child_scope = scope._replace(is_ignored=True) if is_matched else scope
                found = self._classify(name, child, child_scope)
                if found is not None:
                    yield found
                if not isinstance(found, LocalFile):
                    continue
                if is_directory:
                    pending.append((f"{name}/", child.path, child_scope))
                elif _is_lfs_pointer(found):
                    yield Omission(child.path, Cause.LFS_POINTER)

    def take(self, entries_max: int, bytes_max: float = math.inf) -> tuple[Selection, bool]:
        """Return what is found until a limit is exceeded, and whether the walk was completed."""
        entries: list[LocalFile] = []
        omissions: list[Omission] = []
        total_bytes = 0
        for found in self:
            if isinstance(found, Omission):
                omissions.append(found)
                continue
            entries.append(found)
            total_bytes += found.size
            if len(entries) > entries_max or total_bytes > bytes_max:
                return Selection(entries, omissions), False
        return Selection(entries, omissions), True

    def _is_candidate(self, name: str, child: os.DirEntry[str]) -> bool:
        """Return False for what is neither sent nor missed."""
        if self.wants_only_sources:
            may_be_source = child.is_dir(follow_symlinks=False) or name.endswith(".py")
            if not may_be_source or child.name.startswith("."):
                return False
        if child.name in (".git", "__pycache__", RECEIPT, REPLACED, ANSWERS):
            return False
        if child.name.startswith(STAGING):
            return False
        if self.exclude and is_excluded(name, self.exclude):
            return False
        may_be_directory = child.is_symlink() or child.is_dir()
        return not (may_be_directory and is_cache(child.path))

    def _classify(
        self, name: str, child: os.DirEntry[str], scope: _Scope
    ) -> LocalFile | Omission | None:
        if _may_be_secret(child, scope.tracked):
            return Omission(child.path, Cause.SECRET)
        if not scope.is_ignored and _is_fetched(child, scope):
            return Omission(child.path, Cause.FETCHED)
        if not scope.is_ignored or child.path in scope.tracked:
            return self._describe(name, child)
        can_be_added = os.path.isfile(child) or os.path.isdir(child)
        # Tools often ignore their directory from within, with a .gitignore of its own.
        is_by_product = is_clutter(child.name) or is_clutter(Path(name).parent.name)
        if is_by_product or not can_be_added:
            return None
        return Omission(child.path, Cause.IGNORED)

    def _describe(self, name: str, child: os.DirEntry[str]) -> LocalFile | Omission | None:
        try:
            entry = LocalFile.from_stat(name, child.path, child.stat(follow_symlinks=False))
        except FileNotFoundError:
            return None  # It was a temporary file.
        if entry.link:
            return self._confine_link(entry)
        is_directory = entry.is_directory
        if not (is_directory or stat.S_ISREG(entry.mode)):
            return None
        needed = os.R_OK | os.X_OK if is_directory else os.R_OK
        if self.skips_unreadable and not os.access(entry.path, needed):
            return Omission(entry.path, Cause.UNREADABLE)
        if is_directory:
            return entry._replace(mtime_s=_DIRECTORY_MTIME_S, stamp=())
        return entry

    def _confine_link(self, entry: LocalFile) -> LocalFile | Omission:
        """Make a link relative. Following it could send a file that is ignored or secret."""
        target = Path(os.path.realpath(entry.path))
        if not target.is_relative_to(self.root):
            return Omission(entry.path, Cause.OUTSIDE)
        return entry._replace(link=os.path.relpath(target, os.path.dirname(entry.path)))


def walk_project(
    root: Path, exclude: Sequence[str], *, is_implicit: bool
) -> tuple[Selection, bool]:
    """Return a project's entries up to its limits, and whether those are all. Raises OSError."""
    walk = ProjectWalk(root, tuple(exclude), skips_unreadable=is_implicit)
    limits = (IMPLICIT_ENTRIES_MAX, IMPLICIT_BYTES_MAX) if is_implicit else (ENTRIES_MAX, math.inf)
    return run_once(walk, lambda: walk.take(*limits))


def select_implicit(root: Path, exclude: Sequence[str], *, is_engine: bool) -> Selection:
    """Return the entries of a project that the user has not named.

    Raises:
        BadDescription: It is too large. An engine gets its Python files instead.
        OSError: It cannot be read.
    """
    problem = f"{root} is not the directory of one project"
    if can_be_project(root):
        selection, is_complete = walk_project(root, exclude, is_implicit=True)
        if is_complete:
            return selection
        entries = selection.entries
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
    walk = ProjectWalk(root, exclude, skips_unreadable=True, wants_only_sources=True)
    selection, is_complete = walk.take(SOURCES_ENTRIES_MAX, SOURCES_BYTES_MAX)
    sent = "its *.py files" if is_complete else "the *.py files nearest to its top"
    warn_once(
        f"{problem}, so only {sent} are sent; leave files out with .gitignore, or name the "
        "directory to send with project="
    )
    files = [entry for entry in selection.entries if not entry.is_directory]
    return Selection(files, selection.omissions, has_only_sources=True)


def describe_empty_directory(path: str, root: Path) -> LocalFile:
    """Return the entry for a directory of a project, without its contents."""
    mode = stat.S_IFDIR | 0o755
    return LocalFile(
        os.path.relpath(path, root), path, mode, 0, _DIRECTORY_MTIME_S, link="", stamp=()
    )


def is_clutter(name: str) -> bool:
    """Return whether a file of this name is a by-product of a tool, which no job needs."""
    return name == "__pycache__" or name in _CLUTTER_NAMES or name.endswith(_CLUTTER_SUFFIXES)


def is_cache(directory: str) -> bool:
    """Return whether a directory is a cache, an environment or the output of setuptools."""
    has_marker = any(os.access(f"{directory}/{marker}", os.F_OK) for marker in _CACHE_MARKERS)
    return has_marker or _is_setuptools_output(directory)


def _is_fetched(child: os.DirEntry[str], scope: _Scope) -> bool:
    """Return whether a file or a whole tree is an unchanged copy of results, and not committed."""
    if not child.is_dir(follow_symlinks=False):
        copy = scope.fetched.get(child.path)
        is_unchanged = copy is not None and copy.describes(child.stat(follow_symlinks=False))
        return is_unchanged and child.path not in scope.tracked
    if not (scope.fetched or _has(child, RECEIPT)) or not os.access(child, os.R_OK | os.X_OK):
        return False
    scope = scope.with_receipt(child.path)
    entries = [entry for entry in os.scandir(child) if entry.name != RECEIPT]
    return bool(entries) and all(_is_fetched(entry, scope) for entry in entries)


def _may_be_secret(child: os.DirEntry[str], tracked: TrackedFiles) -> bool:
    if not is_secret(child.path, is_directory=child.is_dir(follow_symlinks=False)):
        return False
    # Secrets are committed by mistake, so being tracked clears only a template.
    return not (child.name.endswith(TEMPLATE_SUFFIXES) and child.path in tracked)


def is_secret(path: str, *, is_directory: bool) -> bool:
    """Return whether an absolute path is a usual place of credentials."""
    name = path.rpartition("/")[2]
    if name.startswith(_SECRET_PREFIXES) or name.endswith(_SECRET_SUFFIXES):
        return True
    if name in _SECRET_NAMES or path.endswith(_SECRET_PATHS):
        return True
    if is_directory:
        return all(os.access(f"{path}/{file}", os.F_OK) for file in _IDENTITY_FILES)
    stem = name.removesuffix(".json")
    return stem != name and (stem.startswith(_SECRET_JSON) or stem.endswith(_SECRET_JSON))


def _has(directory: os.DirEntry[str], name: str) -> bool:
    return os.access(f"{directory.path}/{name}", os.F_OK)


def _is_submodule(directory: str, root: Path, tracked: TrackedFiles) -> bool:
    """Return whether an empty directory stands for a submodule."""
    return (root / ".gitmodules").exists() and directory in tracked


def _is_lfs_pointer(entry: LocalFile) -> bool:
    if entry.size not in _LFS_POINTER_BYTES:
        return False
    with open(entry.path, "rb") as file:
        return file.read(len(_LFS_HEADER)) == _LFS_HEADER


def _is_setuptools_output(directory: str) -> bool:
    """Return whether a directory has old metadata or modules, which would hide the current ones."""
    if not directory.endswith("/build"):
        return directory.endswith(".egg-info")
    if not any(Path(directory).with_name(name).exists() for name in ("pyproject.toml", "setup.py")):
        return False
    patterns = ("bdist.*", "lib.*-*", "temp.*-*", "lib/**/*.py")
    return any(any(Path(directory).glob(pattern)) for pattern in patterns)


def is_excluded(name: str, patterns: Sequence[str]) -> bool:
    """Return whether a pattern of `exclude` matches the end of a path in the sandbox."""
    return any(fnmatchcase(f"/{name}", f"*/{pattern}") for pattern in patterns)


def find_fullest(entries: Iterable[LocalFile]) -> str:
    """Return the name at the top of the sandbox that has the most entries."""
    return Counter(entry.name.partition("/")[0] for entry in entries).most_common(1)[0][0]


def format_largest(entries: Sequence[LocalFile]) -> str:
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
    # Without any configuration, warnings are printed on stderr.
    logging.getLogger("trimast").warning("warning: %s", message)
