"""Resolves, lists and opens the files of launches, whose contents are untrusted.

The ids in a path of the files API are looked up among the known sandboxes, and never become part of
a file name, so a forged path resolves to nothing.
"""

import errno
import grp
import heapq
import os
import pwd
import stat
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import lru_cache, partial
from itertools import islice
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import asdict, replace

from trimast.agent.core.container_ids import fence_of
from trimast.agent.packs.format import Row
from trimast.agent.packs.reader import Reader, Run
from trimast.agent.packs.records import Record
from trimast.agent.sandbox.output_files import BATCH_BYTES
from trimast.model.ids import JOBS, AgentId, FrameworkId, TaskId, TaskKey
from trimast.model.jobs.placeholder_files import is_placeholder
from trimast.process.user_paths import check_hard_link, open_beneath, open_directory, parts_of

PATH_CHARS_MAX: Final = 8192


class SandboxPath(Struct, frozen=True):
    """A path that was resolved to a launch.

    Attributes:
        below: The path within the sandbox; "" for the sandbox itself.
    """

    run: Run
    below: str


class PathLookup:
    """The resolver of the paths in requests.

    Args:
        work_dir: The agent's work directory, as it appears in the paths that clients receive.
    """

    def __init__(self, reader: Reader, work_dir: Path) -> None:
        self.reader: Final = reader
        self._work_dir_parts = [part for part in str(work_dir).split("/") if part]

    def find(self, path: str, fence: int | None = None) -> SandboxPath | None:
        """Resolve a path, or return None if it is in no known sandbox.

        Args:
            fence: The launch that `latest` in the path refers to; None for the newest one.
            path: `WORK_DIR/slaves/A/frameworks/F/executors/E/runs/C/…`, where C is a fence, a
                container's id or `latest`; or `/frameworks/F/executors/E/runs/latest/…` as in
                Mesos, where `runs` is optional.
        """
        if len(path) > PATH_CHARS_MAX or "\0" in path:
            return None
        parts = [part for part in path.split("/") if part not in {"", "."}]
        depth = len(self._work_dir_parts)
        if parts[:depth] == self._work_dir_parts:
            return self._resolve_run(parts[depth:], fence)
        match parts:
            case ["frameworks", framework_id, "executors", executor_id, "runs", "latest", *rest]:
                return self._latest(_key(framework_id, executor_id), fence, rest)
            case ["frameworks", framework_id, "executors", executor_id, "latest", *rest]:
                return self._latest(_key(framework_id, executor_id), fence, rest)
            case _:
                return None

    def places(self) -> dict[str, str]:
        """Return the sandboxes that the current user may read, keyed by their request paths."""
        found: dict[str, str] = {}
        for record in self.reader.sandboxes.list_all():
            key = record.key
            if self.reader.validate_read_access(Run(key, 0, 0, record.fence, record)) is None:
                found[str(record.path)] = str(record.path)
                name = f"/frameworks/{key.framework_id}/executors/{key.task_id}/runs/latest"
                found[name] = str(record.path)  # Launches are in order, so the newest one wins.
        return found

    def _resolve_run(self, parts: list[str], chosen: int | None) -> SandboxPath | None:
        """Resolve `slaves/A/frameworks/F/executors/E/runs/C/…`, where names and ids alternate."""
        if len(parts) < 8 or parts[0:7:2] != ["slaves", "frameworks", "executors", "runs"]:
            return None
        agent_id, framework_id, executor_id, run = parts[1:8:2]
        rest = parts[8:]
        key = _key(framework_id, executor_id)
        if run == "latest":
            return self._latest(key, chosen, rest)
        fence = fence_of(run, key)
        if fence is None:
            return None
        resolved = self._latest(key, fence, rest)
        sandbox = None if resolved is None else resolved.run.sandbox
        path = self.reader.sandboxes.path(AgentId(agent_id), key, fence)
        if sandbox is not None and sandbox.path != path and key.framework_id != JOBS:
            return None
        return resolved

    def _latest(self, key: TaskKey, fence: int | None, rest: list[str]) -> SandboxPath | None:
        run = self.reader.find_launch(key, fence)
        if run is None:
            return None
        return SandboxPath(run, "/".join(rest))


def find_key(path: str) -> TaskKey | None:
    """Return the task that a path of the files API seems to name."""
    before, found, after = path[:PATH_CHARS_MAX].partition("/executors/")
    if not found:
        return None
    return _key(before.rpartition("/")[2], after.partition("/")[0])


def _key(framework_id: str, executor_id: str) -> TaskKey:
    return TaskKey(FrameworkId(framework_id), TaskId(executor_id))


ENTRIES_MAX: Final = 10_000
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class FileInfo(Struct, frozen=True):
    """A directory entry of the Mesos files API. `uid` and `gid` are names."""

    path: str
    nlink: int
    size: int
    mtime: int
    mode: str
    uid: str
    gid: str

    def document(self) -> dict[str, Any]:
        return asdict(self)


class OpenFile(Struct, frozen=True):
    """A regular file, which its reader must close.

    Attributes:
        read: Yields the bytes between two offsets, or fewer if the file has shrunk. Raises OSError.
    """

    size: int
    read: Callable[[int, int], Iterator[bytes]]
    close: Callable[[], None]


def list_directory(
    reader: Reader, resolved: SandboxPath, shown_as: str, limit: int = ENTRIES_MAX
) -> tuple[list[FileInfo], int]:
    """Return the first `limit` entries by name, and the number of omitted entries.

    As in Mesos, a file has no entries. If `shown_as` ends with a slash, it must be a directory.
    Raises OSError.
    """
    if not shown_as.endswith("/") and _is_file(reader, resolved):
        return [], 0
    sealed = resolved.run.sealed
    if sealed is None:
        return _list_sandbox(resolved, shown_as, limit)
    with Record(reader.store, sealed) as record:
        found = _list_record(record, resolved.below, shown_as)
    try:
        scratch, omitted = _list_sandbox(resolved, shown_as, limit)
    except OSError:
        if found is None:
            raise
        scratch, omitted = [], 0
    entries = {info.path: info for info in (*scratch, *(found or ()))}
    listed = [entries[path] for path in heapq.nsmallest(limit, entries)]
    return listed, omitted + len(entries) - len(listed)


def _list_record(record: Record, directory: str, shown_as: str) -> list[FileInfo] | None:
    """Return the entries of a directory, or None if the record does not have that directory."""
    prefix = os.fsencode("".join(f"{part}/" for part in parts_of(directory)))

    def is_related(row: Row) -> bool:
        return row.path.startswith(prefix) or (stat.S_ISDIR(row.mode) and row.path == prefix[:-1])

    rows: dict[bytes, Row] = {}
    for row, _ in record.read_rows(is_related, is_listing=True):
        name, slash, _ = row.path[len(prefix) :].partition(b"/")
        # A directory follows its contents, unless it is not a result itself.
        rows[name] = Row(name, stat.S_IFDIR | 0o755, row.mtime_s) if slash else row
    if prefix and not rows:
        return None
    assert record.summary is not None
    return [
        FileInfo(
            path=_to_text(f"{shown_as.rstrip('/')}/{os.fsdecode(name)}"),
            nlink=1,
            size=row.size,
            mtime=int(row.mtime_s),
            mode=stat.filemode(row.mode),
            uid=_user(record.summary.uid),
            gid=_group(record.summary.gid),
        )
        for name, row in rows.items()
        if name
    ]


def _list_sandbox(resolved: SandboxPath, shown_as: str, limit: int) -> tuple[list[FileInfo], int]:
    directory = _open(resolved, _DIRECTORY)
    try:
        with os.scandir(directory) as entries:
            listed = heapq.nsmallest(limit, (entry.name for entry in entries))
        omitted = 0
        if len(listed) == limit:
            with os.scandir(directory) as entries:
                omitted = sum(1 for _ in islice(entries, limit, None))
        found = [_stat_entry(directory, name, f"{shown_as.rstrip('/')}/{name}") for name in listed]
        return [info for info in found if info is not None], omitted
    finally:
        os.close(directory)


def open_file(reader: Reader, resolved: SandboxPath) -> OpenFile:
    """Open a regular file. Raises OSError (EISDIR, EINVAL)."""
    reader.refresh(resolved.run)
    if resolved.run.sealed is not None:
        with ExitStack() as cleanup:
            record = cleanup.enter_context(Record(reader.store, resolved.run.sealed))
            if found := _find_row(record, resolved.below):
                read = partial(record.read_contents, *found)
                return OpenFile(found[0].size, read, cleanup.pop_all().close)
    _refuse_placeholder(resolved)
    file = _open(resolved, os.O_RDONLY)
    try:
        info = os.fstat(file)
        _check_regular(info.st_mode)
        assert resolved.run.sandbox is not None
        check_hard_link(info, resolved.run.sandbox.path.lstat().st_uid)
    except OSError:
        os.close(file)
        raise

    def read_live(begin: int, end: int) -> Iterator[bytes]:
        while begin < end:
            with reader.rotation:
                data = os.pread(file, min(BATCH_BYTES, end - begin), begin)
            if not data:
                return
            begin += len(data)
            yield data

    return OpenFile(info.st_size, read_live, partial(os.close, file))


def read_range(
    reader: Reader, resolved: SandboxPath, offset: int, length: int
) -> tuple[int, bytes]:
    """Return the size of a file, and a part of it. Raises OSError."""
    with closing(open_file(reader, resolved)) as file:
        begin = min(offset, file.size)
        return file.size, b"".join(file.read(begin, min(begin + length, file.size)))


def check_readable(reader: Reader, resolved: SandboxPath) -> None:
    """Raise OSError unless a path is that of a regular file."""
    open_file(reader, resolved).close()


def _find_row(record: Record, below: str) -> tuple[Row, bytes] | None:
    """Return a regular file of a record, or None. Raises OSError as the kernel would."""
    path = os.fsencode("/".join(parts_of(below)))

    def is_on_path(row: Row) -> bool:
        if stat.S_ISLNK(row.mode) and path.startswith(row.path + b"/"):
            return True
        return row.path == path

    if not path:
        _check_regular(stat.S_IFDIR)
    found = next(record.read_rows(is_on_path), None)
    if found is not None:
        _check_regular(found[0].mode)
    return found


def _refuse_placeholder(resolved: SandboxPath) -> None:
    """Raise OSError for a placeholder, since to open it would fail its task."""
    parent, _, name = resolved.below.rpartition("/")
    directory = _open(replace(resolved, below=parent), os.O_RDONLY | os.O_DIRECTORY)
    try:
        if name and is_placeholder(os.stat(name, dir_fd=directory, follow_symlinks=False)):
            raise OSError(errno.EINVAL, "A placeholder for a file that was not sent")
    finally:
        os.close(directory)


def _check_regular(mode: int) -> None:
    if stat.S_ISLNK(mode):
        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
    if stat.S_ISDIR(mode):
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR))
    if not stat.S_ISREG(mode):
        raise OSError(errno.EINVAL, "Not a regular file")


def _is_file(reader: Reader, resolved: SandboxPath) -> bool:
    try:
        check_readable(reader, resolved)
    except OSError:
        return False
    return True


def _open(resolved: SandboxPath, flags: int) -> int:
    if resolved.run.sandbox is None:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
    root = open_directory(resolved.run.sandbox.path)
    try:
        return open_beneath(root, resolved.below, flags)
    finally:
        os.close(root)


def _to_text(path: str) -> str:
    """Replace the surrogates in a file name that is not UTF-8."""
    return path.encode("utf-8", "replace").decode()


def _stat_entry(directory: int, name: str, shown_as: str) -> FileInfo | None:
    try:
        info = os.stat(name, dir_fd=directory, follow_symlinks=False)
    except FileNotFoundError:
        return None  # It was removed meanwhile.
    return FileInfo(
        path=_to_text(shown_as),
        nlink=info.st_nlink,
        size=info.st_size,
        mtime=int(info.st_mtime),
        mode=stat.filemode(info.st_mode),
        uid=_user(info.st_uid),
        gid=_group(info.st_gid),
    )


@lru_cache(maxsize=256)
def _user(number: int) -> str:
    try:
        return pwd.getpwuid(number).pw_name
    except KeyError:
        return str(number)


@lru_cache(maxsize=256)
def _group(number: int) -> str:
    try:
        return grp.getgrgid(number).gr_name
    except KeyError:
        return str(number)
