"""Lists a bounded sample of the files that stay on this machine, for their placeholders."""

import json
import os
import re
import shlex
import stat
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import chain, islice, zip_longest
from pathlib import Path, PurePath
from typing import Final, NamedTuple

from trimast.jobs.answers import can_send, read_answers
from trimast.jobs.environments.layout import is_reserved
from trimast.jobs.plan import Plan
from trimast.jobs.project import find_current_directory
from trimast.jobs.project_files import is_cache, is_clutter, is_excluded
from trimast.jobs.selection import ANSWERS, Cause
from trimast.model.jobs.placeholder_files import DIRECTORIES_MAX, FILES_MAX, PlaceholderKind
from trimast.model.jobs.sandbox_paths import is_output_name
from trimast.model.strings import printable

LISTED_MAX: Final = FILES_MAX
"""The entries of one directory that are read."""
EXAMINED_MAX: Final = 20_000
"""After this many entries in all, only `SAMPLE_MIN` of each further directory are read."""
SAMPLE_MIN: Final = 20
_CAUSES: Final = (Cause.IGNORED, Cause.FETCHED, Cause.SECRET, Cause.OUTSIDE)
_NO_DATA: Final = re.compile(
    r"\.git\w*|\.trimast-.*|\.tmp|\.Rproj\.user|\.Rhistory|\.snakemake|\.nextflow.*|\.quarto"
    r"|node_modules|renv|wandb|slurm-[\d_]+\.out|.*-(journal|wal|shm)"
)
"""Tools keep their state under these names, and create it again."""
_DATABASE_SUFFIXES: Final = (".db", ".db3", ".duckdb", ".sqlite", ".sqlite3")
_SQLITE_HEADER: Final = b"SQLite format 3\0"
_SQLITE_PAGE_BYTES_MIN: Final = 512


class _Entry(NamedTuple):
    """A path that stays here.

    Attributes:
        subject: The path of which the user is asked to send or omit all, or "" if a part travels.
    """

    path: str
    subject: str
    is_directory: bool


def encode_placeholders(plan: Plan, script: str) -> bytes:
    """Return the contents of `PLACEHOLDER_LIST`, or b"" if nothing stays behind.

    Args:
        script: Outside a project, the absolute path of the script whose neighbors stay behind.
    """
    sampler = _Sampler(plan, script)
    groups: dict[str, list[tuple[str, PlaceholderKind]]] = {}
    for entry in sampler.sample():
        if kind := _classify(entry):
            groups.setdefault(entry.subject, []).append((sampler.name_of(entry.path), kind))
    listed = [(*sampler.describe(subject), sorted(found)) for subject, found in groups.items()]
    return json.dumps(sorted(listed), separators=(",", ":")).encode() if listed else b""


class _Sampler:
    """Walks what a job lacks of one directory, which stands for the top of its sandbox."""

    def __init__(self, plan: Plan, script: str) -> None:
        self._plan = plan
        project = plan.sources.project
        self._root = Path(os.path.realpath(project or find_current_directory()))
        """The directory of the answers."""
        is_elsewhere = project is None and not Path(script).is_relative_to(self._root)
        self._base = os.path.dirname(script) if is_elsewhere else str(self._root)
        self._lacks_rest = project is None or plan.selection.has_only_sources
        answers = read_answers(self._root).items()
        self._omitted = {os.path.normpath(self._root / path) for path, sent in answers if not sent}
        files = [entry for entry in plan.selection.entries if not entry.is_directory]
        self._sent = {script, *(entry.path for entry in files)}
        self._sent_names = [entry.name for entry in files]
        self._partly_sent = {self._base}
        if self._lacks_rest:
            self._partly_sent.update(str(top) for path in self._sent for top in Path(path).parents)
        patterns = filter(None, [*plan.job.outputs, plan.job.checkpoint])
        self._results = [os.path.abspath(re.sub(r"\{\w*\}", "*", each)) for each in patterns]

    def name_of(self, path: str) -> str:
        return path.removeprefix(os.path.join(self._base, ""))

    def sample(self) -> Iterator[_Entry]:
        """Yield directories, breadth first, and then files of each directory in turn."""
        files_by_directory: dict[str, list[_Entry]] = {}
        pending = deque[_Entry]()

        def add(entries: Iterable[_Entry]) -> None:
            for entry in entries:
                if entry.is_directory:
                    pending.append(entry)
                else:
                    files_by_directory.setdefault(os.path.dirname(entry.path), []).append(entry)

        add(self._list_tops())
        examined = 0
        for directory in islice(filter(self._needs_placeholder, _drain(pending)), DIRECTORIES_MAX):
            if directory.subject:
                yield directory
            limit = LISTED_MAX if examined < EXAMINED_MAX else SAMPLE_MIN
            children = self._list_children(directory, limit)
            examined += len(children)
            add(children)
        files = _interleave(map(_mix_suffixes, files_by_directory.values()))
        yield from islice(filter(self._needs_placeholder, files), FILES_MAX)

    def _list_tops(self) -> Iterator[_Entry]:
        if self._lacks_rest:
            yield _Entry(self._base, "", is_directory=True)
            return
        for path, cause in self._plan.selection.omissions:
            if cause in _CAUSES and path.startswith(f"{self._base}/"):
                parent = os.path.dirname(path)
                if not self._is_below_exempt(parent):
                    yield _Entry(path, path, os.path.isdir(path))

    def _is_below_exempt(self, directory: str) -> bool:
        """Return whether a directory that travels, or a parent, is a result or is omitted."""
        if not (self._omitted or self._results) or directory == self._base:
            return False
        return self._is_exempt(directory) or self._is_below_exempt(os.path.dirname(directory))

    def _list_children(self, directory: _Entry, limit: int) -> list[_Entry]:
        try:
            with os.scandir(directory.path) as listing:
                found = [(child.path, child.is_dir()) for child in islice(listing, limit)]
        except OSError:
            return []
        children = []
        for path, is_directory in sorted(found):
            name = os.path.basename(path)
            # Such a directory may be the user's home, whose settings a task does not get.
            if not directory.subject and name.startswith(".") and not name.startswith(".env"):
                continue
            subject = "" if path in self._partly_sent else directory.subject or path
            children.append(_Entry(path, subject, is_directory))
        return children

    def _needs_placeholder(self, entry: _Entry) -> bool:
        if entry.path == self._base:
            return True
        name = self.name_of(entry.path)
        last = os.path.basename(name)
        if entry.path in self._sent or self._is_exempt(entry.path) or is_output_name(name):
            return False
        if is_clutter(last) or _NO_DATA.fullmatch(last):
            return False
        job = self._plan.job
        if job.exclude and is_excluded(name, job.exclusions):
            return False
        if (job.volumes or job.has_inputs) and is_reserved(job, self._plan.sources.project, name):
            return False
        return not (entry.is_directory and is_cache(entry.path))

    def _is_exempt(self, path: str) -> bool:
        if path in self._omitted:
            return True
        return any(PurePath(path).full_match(pattern) for pattern in self._results)

    def describe(self, path: str) -> tuple[str, str]:
        """Return the subject and the remedy of an `OmittedPath`."""
        subject = os.path.relpath(path, self._root)
        sending = f"pass --file {shlex.quote(os.path.relpath(path))}"
        if can_send(self._root, subject):
            sending = f"add the line `send {subject}` to {ANSWERS}, or {sending}"
        omitting = f"add `omit {subject}`"
        if self._can_exclude(subject):
            omitting += f", or pass --exclude {shlex.quote(subject)}"
        return subject, printable(f"To send it, {sending}. To run without it, {omitting}")

    def _can_exclude(self, subject: str) -> bool:
        """Return whether the pattern, which applies at any depth, would leave out nothing else."""
        if self._plan.sources.project is None or re.search(r"[*?\[]", subject):
            return False
        return f"/{subject}/" not in self._all_sent

    @cached_property
    def _all_sent(self) -> str:
        return "".join(f"/{name}/\0" for name in self._sent_names)


def _drain(pending: deque[_Entry]) -> Iterator[_Entry]:
    """Yield the entries of a queue, including those that are added meanwhile."""
    while pending:
        yield pending.popleft()


def _interleave(groups: Iterable[Sequence[_Entry]]) -> Iterator[_Entry]:
    return filter(None, chain.from_iterable(zip_longest(*groups)))


def _mix_suffixes(files: Sequence[_Entry]) -> list[_Entry]:
    """Order the files of a directory so that a sample has each kind of them."""
    by_suffix: dict[str, list[_Entry]] = {}
    for file in files:
        by_suffix.setdefault(os.path.splitext(file.path)[1], []).append(file)
    return list(_interleave(by_suffix.values()))


def _classify(entry: _Entry) -> PlaceholderKind | None:
    """Return None for what no program could read, such as a dangling link."""
    if entry.is_directory:
        return PlaceholderKind.DIRECTORY
    try:
        info = os.stat(entry.path)
        if not stat.S_ISREG(info.st_mode):
            return None
        if not info.st_size:
            return PlaceholderKind.EMPTY
        if _is_database(entry.path, info.st_size):
            return PlaceholderKind.DATABASE
    except OSError:
        return None
    return PlaceholderKind.PROGRAM if info.st_mode & stat.S_IXUSR else PlaceholderKind.FILE


def _is_database(path: str, size: int) -> bool:
    if path.endswith(_DATABASE_SUFFIXES):
        return True
    if size % _SQLITE_PAGE_BYTES_MIN:
        return False
    with open(path, "rb", buffering=0) as file:
        return file.read(len(_SQLITE_HEADER)) == _SQLITE_HEADER
