"""Resolves, lists and opens files in sandboxes, whose contents are untrusted.

The ids in a path of the files API are looked up among the known sandboxes, and never become part of
a file name, so a forged path resolves to nothing.
"""

import errno
import grp
import heapq
import os
import pwd
import stat
from functools import lru_cache
from itertools import islice
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import asdict, replace

from trimast.agent.core.container_ids import fence_of
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.ids import AgentId, FrameworkId, TaskId, TaskKey
from trimast.model.jobs.placeholder_files import is_placeholder
from trimast.process.user_paths import check_hard_link, open_beneath, open_directory

PATH_CHARS_MAX: Final = 8192


class SandboxPath(Struct, frozen=True):
    """A path that was resolved to a sandbox.

    Attributes:
        sandbox: The sandbox's directory on this machine.
        below: The path within the sandbox; "" for the sandbox itself.
    """

    sandbox: Path
    below: str


class PathLookup:
    """The resolver of the paths in requests.

    Args:
        work_dir: The agent's work directory, as it appears in the paths that clients receive.
    """

    def __init__(self, sandboxes: Sandboxes, work_dir: Path) -> None:
        self._sandboxes = sandboxes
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
        for key, path in self._sandboxes.all_launches():
            if self._sandboxes.validate_read_access(path) is None:
                found[str(path)] = str(path)
                name = f"/frameworks/{key.framework_id}/executors/{key.task_id}/runs/latest"
                found[name] = str(path)  # Launches are in order, so the newest one wins.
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
        sandbox = self._sandboxes.find_run(AgentId(agent_id), key, fence)
        if sandbox is None:
            return None
        return SandboxPath(sandbox, "/".join(rest))

    def _latest(self, key: TaskKey, fence: int | None, rest: list[str]) -> SandboxPath | None:
        sandbox = self._sandboxes.find(key, fence)
        if sandbox is None:
            return None
        return SandboxPath(sandbox, "/".join(rest))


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


def list_directory(
    resolved: SandboxPath, shown_as: str, limit: int = ENTRIES_MAX
) -> tuple[list[FileInfo], int]:
    """Return the first `limit` entries by name, and the number of omitted entries.

    As in Mesos, a file has no entries. If `shown_as` ends with a slash, it must be a directory.
    Raises OSError.
    """
    if not shown_as.endswith("/") and _is_file(resolved):
        return [], 0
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


def open_file(resolved: SandboxPath) -> tuple[int, int]:
    """Open a regular file, and return its descriptor and size. Raises OSError (EISDIR, EINVAL)."""
    _refuse_placeholder(resolved)
    file = _open(resolved, os.O_RDONLY)
    try:
        info = os.fstat(file)
        if stat.S_ISDIR(info.st_mode):
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR))
        if not stat.S_ISREG(info.st_mode):
            raise OSError(errno.EINVAL, "Not a regular file")
        check_hard_link(info, resolved.sandbox.lstat().st_uid)
    except OSError:
        os.close(file)
        raise
    return file, info.st_size


def _refuse_placeholder(resolved: SandboxPath) -> None:
    """Raise OSError for a placeholder, since to open it would fail its task."""
    parent, _, name = resolved.below.rpartition("/")
    directory = _open(replace(resolved, below=parent), os.O_RDONLY | os.O_DIRECTORY)
    try:
        if name and is_placeholder(os.stat(name, dir_fd=directory, follow_symlinks=False)):
            raise OSError(errno.EINVAL, "A placeholder for a file that was not sent")
    finally:
        os.close(directory)


def _is_file(resolved: SandboxPath) -> bool:
    try:
        os.close(open_file(resolved)[0])
    except OSError:
        return False
    return True


def _open(resolved: SandboxPath, flags: int) -> int:
    root = open_directory(resolved.sandbox)
    try:
        return open_beneath(root, resolved.below, flags)
    finally:
        os.close(root)


def _stat_entry(directory: int, name: str, shown_as: str) -> FileInfo | None:
    try:
        info = os.stat(name, dir_fd=directory, follow_symlinks=False)
    except FileNotFoundError:
        return None  # It was removed meanwhile.
    return FileInfo(
        # A file name that is not UTF-8 contains surrogates, which are replaced here.
        path=shown_as.encode("utf-8", "replace").decode(),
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
