"""Creates, finds and removes the sandboxes of tasks, and records their owners."""

import asyncio
import contextlib
import os
import shutil
import stat
import subprocess
import threading
from collections import deque
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog

from trimast.auth.principal import current_principal
from trimast.model.access import Verb
from trimast.model.ids import AgentId, FrameworkId, TaskId, TaskKey
from trimast.model.value import Value
from trimast.process.clock import wall_ms

log = structlog.get_logger()

COLLECT_EVERY_S: Final = 60.0
PRIVATE: Final = 0o700
"""The mode of a sandbox: only the user of its task, and root, may read it."""
PASSABLE: Final = 0o711
"""The mode of all parent directories: users can pass through them, but cannot list them."""
OPEN: Final = 0o755
"""The mode of a directory that several users share."""
TMP: Final = ".tmp"
"""The directory in a sandbox that is /tmp for tasks with an allocated uid."""
_LATEST: Final = "latest"


class _ReleasedSandbox(Value):
    since_ms: int
    key: TaskKey
    path: Path


class Sandboxes:
    """The sandboxes, in the layout of Mesos: `slaves/A/frameworks/F/executors/T/runs/<fence>`.

    Only directories that this class has created, or found at startup, are ever served or removed.

    Args:
        kept_max, age_max_ms: Limits for the sandboxes of terminated tasks; the oldest go first.
        headroom: The fraction of the disk to keep free. A fuller disk lowers the age limit.
        disk_share_used: Returns the used fraction, 0 to 1, of the disk that a directory is on.
        owner_of: Returns the user who started a launch, by its fence; "" if unknown.
        host_of: Returns the executor in whose sandbox a task runs, and the fence of its launch;
            None for a task with its own sandbox.
    """

    def __init__(
        self,
        root: Path,
        *,
        kept_max: int,
        age_max_ms: int,
        headroom: float = 0.0,
        disk_share_used: Callable[[Path], float] = lambda _root: 0.0,
        owner_of: Callable[[int], str] = lambda _fence: "",
        host_of: Callable[[TaskKey, int | None], tuple[TaskKey, int] | None] = lambda *_: None,
    ) -> None:
        self._root = root
        self._kept_max = kept_max
        self._age_max_ms = age_max_ms
        self._headroom = headroom
        self._disk_share_used = disk_share_used
        self._owner_of = owner_of
        self._host_of = host_of
        self._launches: dict[TaskKey, dict[int, Path]] = {}
        self._lock = threading.Lock()
        self._old: deque[_ReleasedSandbox] = deque()
        self._visible: set[Path] = set()
        self._newly_released: list[Path] = []
        self._live: dict[tuple[TaskKey, int], Path] = {}
        self._made: set[Path] | None = set()
        self._pool = ThreadPoolExecutor(1, thread_name_prefix="sandboxes")

    def create(self, agent_id: AgentId, key: TaskKey, fence: int) -> Path:
        """Create a sandbox, from any thread. Raises OSError, including if it already exists."""
        path = self.path(agent_id, key, fence)
        runs = os.path.dirname(path)
        _make_passable(os.path.dirname(runs))
        if not _make_passable(runs) and stat.S_IMODE(os.stat(runs).st_mode) == PRIVATE:
            _close_to_containers(path.parent)
        made = self._made
        if made is not None:
            made.add(path)
        path.mkdir(PRIVATE)
        owner = self._owner_of(fence)
        if owner:
            write_owner(path, owner)
        self._register(key, path)
        self._live[key, fence] = path
        self._visible.add(path)
        try:
            os.symlink(path.name, f"{runs}/{_LATEST}")
        except FileExistsError:
            new = f"{runs}/.{_LATEST}-{fence}"
            os.symlink(path.name, new)
            os.replace(new, f"{runs}/{_LATEST}")
        return path

    def share(self, agent_id: AgentId, key: TaskKey, fence: int) -> Path:
        """Create a sandbox that several tasks share, or return it if it already exists."""
        try:
            return self.create(agent_id, key, fence)
        except FileExistsError:
            return self.path(agent_id, key, fence)

    def path(self, agent_id: AgentId, key: TaskKey, fence: int) -> Path:
        """Return the path of a sandbox, whether or not it exists."""
        executor = f"{agent_id}/frameworks/{key.framework_id}/executors/{key.task_id}"
        return self._root / f"{executor}/runs/{fence}"

    def live(self) -> dict[tuple[TaskKey, int], Path]:
        """Return the sandboxes of all tasks that have not been released.

        After a restart, the sandboxes of earlier tasks are missing until `keep_collecting` finds
        them.
        """
        return dict(self._live)

    def written_paths(self) -> tuple[list[Path], list[Path]]:
        """Return the sandboxes of live tasks, and those that were released since the last call."""
        released, self._newly_released = self._newly_released, []
        return list(self._live.values()), released

    def find(self, key: TaskKey, fence: int | None = None) -> Path | None:
        """Return the sandbox of the task's launch with this fence, by default the newest.

        A task that an executor runs has the executor's sandbox.
        """
        found = self._launches.get(key, {})
        path = found.get(max(found, default=0) if fence is None else fence)
        if path is not None:
            return path
        host = self._host_of(key, fence)
        return None if host is None else self._launches.get(host[0], {}).get(host[1])

    def fences_of(self, key: TaskKey) -> list[int]:
        """Return the fences of the task's launches that have a sandbox here, newest first."""
        return sorted(self._launches.get(key, ()), reverse=True)

    def all_of(self, framework_id: FrameworkId) -> list[tuple[TaskKey, Path]]:
        """Return the sandboxes of all launches of a framework."""
        keys = [key for key in list(self._launches) if key.framework_id == framework_id]
        return [(key, path) for key in keys for path in list(self._launches.get(key, {}).values())]

    def all_launches(self) -> list[tuple[TaskKey, Path]]:
        """Return the sandboxes of all launches, in launch order for each task."""
        return [
            (key, path)
            for key, runs in list(self._launches.items())
            for _, path in sorted(runs.items())
        ]

    def find_run(self, agent_id: AgentId, key: TaskKey, fence: int) -> Path | None:
        """Return the sandbox of one launch, or None if it does not exist."""
        path = self.path(agent_id, key, fence)
        return path if path in self._visible else None

    def release(self, agent_id: AgentId, key: TaskKey, fence: int) -> None:
        """Make the sandbox of a terminated task eligible for garbage collection."""
        path = self._live.pop((key, fence), None)
        if path is not None:
            self._newly_released.append(path)
        self._old.append(_ReleasedSandbox(wall_ms(), key, path or self.path(agent_id, key, fence)))

    async def keep_collecting(self, held: Collection[tuple[TaskKey, int]]) -> None:
        """Find the sandboxes from before a restart, then remove old ones until cancelled.

        Args:
            held: The tasks and executors that the agent still knows after a restart.
        """
        loop = asyncio.get_running_loop()
        found = await loop.run_in_executor(self._pool, self._scan, frozenset(held))
        made, self._made = self._made or set(), None
        found = [old for old in found if old.path not in made]  # These were created meanwhile.
        released = {old.path for old in self._old}
        for old in found:
            self._register(old.key, old.path)
            self._visible.add(old.path)
            if old.since_ms < 0 and old.path not in released:
                self._live[old.key, int(old.path.name)] = old.path
        self._old.extendleft(reversed([old for old in found if old.since_ms >= 0]))
        while True:
            expired = self._pop_expired(wall_ms(), self._age_max_now_ms())
            if expired:
                log.info("sandboxes_collected", count=len(expired), old=len(self._old))
                await loop.run_in_executor(self._pool, _remove_all, expired)
            await asyncio.sleep(COLLECT_EVERY_S)

    def close(self) -> None:
        self._pool.shutdown(wait=False, cancel_futures=True)

    def _register(self, key: TaskKey, path: Path) -> None:
        with self._lock:
            self._launches.setdefault(key, {})[int(path.name)] = path

    def _forget(self, key: TaskKey, path: Path) -> None:
        with self._lock:
            found = self._launches.get(key, {})
            found.pop(int(path.name), None)
            if not found:
                self._launches.pop(key, None)

    def _age_max_now_ms(self) -> float:
        """Return the age limit, which shrinks in proportion to disk usage, as in Mesos."""
        return self._age_max_ms * max(0.0, 1 - self._headroom - self._disk_share_used(self._root))

    def _pop_expired(self, now_ms: int, age_max_ms: float) -> list[Path]:
        """Return the sandboxes to remove, and forget them so that none is served half removed."""
        expired: list[Path] = []
        while self._old and (
            len(self._old) > self._kept_max or now_ms - self._old[0].since_ms > age_max_ms
        ):
            old = self._old.popleft()
            self._visible.discard(old.path)
            self._forget(old.key, old.path)
            expired.append(old.path)
        return expired

    def _scan(self, held: frozenset[tuple[TaskKey, int]]) -> list[_ReleasedSandbox]:
        """Return the sandboxes on disk, oldest first. Those in `held` have a `since_ms` of -1."""
        found: list[_ReleasedSandbox] = []
        for runs in self._root.glob("*/frameworks/*/executors/*/runs"):
            executor = runs.parent
            key = TaskKey(FrameworkId(executor.parent.parent.name), TaskId(executor.name))
            for run in _runs_in(runs):
                since_ms = round(run.stat(follow_symlinks=False).st_mtime * 1000)
                is_held = (key, int(run.name)) in held
                found.append(_ReleasedSandbox(-1 if is_held else since_ms, key, Path(run.path)))
        return sorted(found, key=lambda old: (old.since_ms, int(old.path.name)))


def open_to_container(sandbox: Path) -> None:
    """Make a sandbox accessible to a container whose user is chosen by its image, and so unknown.

    The sandbox itself becomes readable, and its parent private. The container is not affected by
    the parent, because it has the sandbox mounted.
    """
    sandbox.parent.chmod(PRIVATE)
    sandbox.chmod(OPEN)


def _make_passable(directory: str) -> bool:
    """Create a directory and its parents with mode `PASSABLE`. Return False if it exists.

    `os.makedirs` would make the parents readable to all users.
    """
    while True:
        try:
            os.mkdir(directory, PASSABLE)
        except FileExistsError:
            return False
        except FileNotFoundError:
            parent = os.path.dirname(directory)
            if not _make_passable(parent) and os.path.islink(parent):
                raise  # The parent is a dangling symlink.
        else:
            return True


def _close_to_containers(runs: Path) -> None:
    """Undo what `open_to_container` has done for earlier runs of the task."""
    for run in _runs_in(runs):
        os.chmod(run.path, PRIVATE)
    runs.chmod(PASSABLE)


def disk_share_used(root: Path) -> float:
    """Return the used fraction of a disk, excluding the space that is reserved for root."""
    try:
        info = os.statvfs(root)
    except OSError as error:
        log.warning("disk_not_measured", path=str(root), error=str(error))
        return 0.0
    used = info.f_blocks - info.f_bfree
    return used / max(1, used + info.f_bavail)


def _runs_in(runs: Path) -> Iterator["os.DirEntry[str]"]:
    with os.scandir(runs) as entries:
        for entry in entries:
            if entry.name.isdecimal() and entry.is_dir(follow_symlinks=False):
                yield entry


def _remove_all(paths: list[Path]) -> None:
    for path in paths:
        remove_owner(path)
        with contextlib.suppress(RecursionError):
            shutil.rmtree(path, onerror=_log_failure)
        if os.path.exists(path):  # Unlike `Path.exists`, it accepts a name that is too long.
            # The task has nested directories deeper than Python's recursion limit.
            subprocess.run(["rm", "-rf", "--", path], stdin=subprocess.DEVNULL, check=False)
        _remove_if_empty(path.parent)


def _remove_if_empty(runs: Path) -> None:
    """Remove the parent directories after the last run of a task."""
    try:
        if set(os.listdir(runs)) <= {_LATEST}:
            (runs / _LATEST).unlink(missing_ok=True)
            for directory in (runs, runs.parent, runs.parent.parent, runs.parent.parent.parent):
                directory.rmdir()
    except OSError:
        return  # Another task uses the directory.


def _log_failure(_function: object, path: str, info: tuple[type, BaseException, object]) -> None:
    if not isinstance(info[1], FileNotFoundError):
        log.warning("sandbox_not_removed", path=path, error=str(info[1]))


# The owner of a launch is stored in a file next to its sandbox, for as long as the sandbox exists.
# The names of tasks, jobs and frameworks can be reused, even by other users, so ownership depends
# on the launch and not on a name. Tasks cannot write to this file's directory, unless they run as
# the agent's Unix user.

OWNER_SUFFIX: Final = ".owner"
_OWNER_BYTES_MAX: Final = 4096


def write_owner(sandbox: Path, owner: str) -> None:
    """Record the owner of a sandbox. Raises OSError."""
    file = os.open(
        _owner_path(sandbox), os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600
    )
    with open(file, "wb") as output:
        output.write(owner.encode())


def owner_of(sandbox: Path) -> str:
    """Return the user who started the framework or job; "" if unknown (operators only)."""
    try:
        with open(_owner_path(sandbox), "rb") as file:
            return file.read(_OWNER_BYTES_MAX).decode()
    except (OSError, ValueError):
        return ""


def remove_owner(sandbox: Path) -> None:
    with suppress(OSError):  # None was known, or the name is too long for any sandbox.
        os.unlink(_owner_path(sandbox))


def validate_read_access(sandbox: Path) -> str | None:
    """Return why the current user may not read a sandbox's files, or None if they may."""
    principal = current_principal()
    if principal.validate_permission(Verb.LOGS) is None:
        return None  # This user may read all files.
    return principal.validate_permission(Verb.LOGS, owner_of(sandbox))


def _owner_path(sandbox: Path) -> str:
    return f"{sandbox}{OWNER_SUFFIX}"
