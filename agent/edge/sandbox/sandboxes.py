"""Creates the sandboxes of tasks, finds them, and removes old ones."""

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
from pathlib import Path
from typing import Final

import structlog

from agent.edge.sandbox.owner_file import remove_owner, write_owner
from trimast.edge.clock import wall_ms
from trimast.model.ids import AgentId, FrameworkId, TaskId, TaskKey
from trimast.model.value import Value

log = structlog.get_logger()

COLLECT_EVERY_S: Final = 60.0
PRIVATE: Final = 0o700
"""The mode of a sandbox: only the user of its task, and root, may read it."""
PASSABLE: Final = 0o711
"""The mode of all parent directories: users can pass through them, but cannot list them."""
OPEN: Final = 0o755
"""The mode of a directory that several users share."""
TMP: Final = ".tmp"
"""The folder in a sandbox that is /tmp for tasks with a uid of their client."""
_LATEST: Final = "latest"


class _Old(Value):
    since_ms: int
    key: TaskKey
    path: Path


class Sandboxes:
    """The layout is that of Mesos: `slaves/A/frameworks/F/executors/T/runs/<fence>`.

    Only directories that it has created, or found at the start, are ever shown or removed.

    Args:
        kept_max, age_max_ms: limits for the sandboxes of ended tasks; the oldest are removed first.
        headroom: the share of the disk to keep free. The fuller the disk, the lower is the age
            limit.
        disk_share_used: returns the used share, 0 to 1, of the disk that a directory is on.
        owner_of: returns the client that has started a launch, by its fence; "" if unknown.
        host_of: returns the executor in whose sandbox a task runs, and the fence of its launch;
            None for tasks with a sandbox of their own.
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
        self._changing = threading.Lock()
        self._old: deque[_Old] = deque()
        self._shown: set[Path] = set()
        self._settled: list[Path] = []
        self._live: dict[tuple[TaskKey, int], Path] = {}
        self._made: set[Path] | None = set()
        self._pool = ThreadPoolExecutor(1, thread_name_prefix="sandboxes")

    def create(self, agent_id: AgentId, key: TaskKey, fence: int) -> Path:
        """May be called from any thread. Raises OSError, also if it exists already."""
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
        self._note(key, path)
        self._live[key, fence] = path
        self._shown.add(path)
        try:
            os.symlink(path.name, f"{runs}/{_LATEST}")
        except FileExistsError:
            new = f"{runs}/.{_LATEST}-{fence}"
            os.symlink(path.name, new)
            os.replace(new, f"{runs}/{_LATEST}")
        return path

    def share(self, agent_id: AgentId, key: TaskKey, fence: int) -> Path:
        """Like `create`, but returns an existing directory: several tasks share it."""
        try:
            return self.create(agent_id, key, fence)
        except FileExistsError:
            return self.path(agent_id, key, fence)

    def path(self, agent_id: AgentId, key: TaskKey, fence: int) -> Path:
        """The path of a sandbox, whether it exists or not."""
        executor = f"{agent_id}/frameworks/{key.framework_id}/executors/{key.task_id}"
        return self._root / f"{executor}/runs/{fence}"

    def live(self) -> dict[tuple[TaskKey, int], Path]:
        """The sandboxes of all tasks that `release` was not called for.

        After a restart, those of earlier tasks are missing until `keep_collecting` has found them.
        """
        return dict(self._live)

    def written_paths(self) -> tuple[list[Path], list[Path]]:
        """The sandboxes of live tasks, and of those that were released since the last call."""
        settled, self._settled = self._settled, []
        return list(self._live.values()), settled

    def find(self, key: TaskKey, fence: int | None = None) -> Path | None:
        """The sandbox of the newest launch of this task, or of the one with this fence. Tasks that
        an executor runs have its sandbox."""
        found = self._launches.get(key, {})
        path = found.get(max(found, default=0) if fence is None else fence)
        if path is not None:
            return path
        host = self._host_of(key, fence)
        return None if host is None else self._launches.get(host[0], {}).get(host[1])

    def fences_of(self, key: TaskKey) -> list[int]:
        """Those of all launches of this task that have a sandbox here, newest first."""
        return sorted(self._launches.get(key, ()), reverse=True)

    def all_of(self, framework_id: FrameworkId) -> list[tuple[TaskKey, Path]]:
        """The sandboxes of all launches of a framework."""
        keys = [key for key in list(self._launches) if key.framework_id == framework_id]
        return [(key, path) for key in keys for path in list(self._launches.get(key, {}).values())]

    def all_launches(self) -> list[tuple[TaskKey, Path]]:
        """The sandboxes of all launches, those of each task in their order."""
        return [
            (key, path)
            for key, runs in list(self._launches.items())
            for _, path in sorted(runs.items())
        ]

    def find_run(self, agent_id: AgentId, key: TaskKey, fence: int) -> Path | None:
        """The sandbox of one launch, if it exists."""
        path = self.path(agent_id, key, fence)
        return path if path in self._shown else None

    def release(self, agent_id: AgentId, key: TaskKey, fence: int) -> None:
        """The task has ended, and its sandbox may be removed once it is old."""
        path = self._live.pop((key, fence), None)
        if path is not None:
            self._settled.append(path)
        self._old.append(_Old(wall_ms(), key, path or self.path(agent_id, key, fence)))

    async def keep_collecting(self, held: Collection[tuple[TaskKey, int]]) -> None:
        """Find the sandboxes from before a restart, then remove old ones until it is cancelled.

        Args:
            held: tasks and executors that the agent still knows after a restart.
        """
        loop = asyncio.get_running_loop()
        found = await loop.run_in_executor(self._pool, self._scan, frozenset(held))
        made, self._made = self._made or set(), None
        found = [old for old in found if old.path not in made]  # These were created meanwhile.
        settled = {old.path for old in self._old}
        for old in found:
            self._note(old.key, old.path)
            self._shown.add(old.path)
            if old.since_ms < 0 and old.path not in settled:
                self._live[old.key, int(old.path.name)] = old.path
        self._old.extendleft(reversed([old for old in found if old.since_ms >= 0]))
        while True:
            excess = self._excess(wall_ms(), self._age_max_now_ms())
            if excess:
                log.info("sandboxes_collected", count=len(excess), old=len(self._old))
                await loop.run_in_executor(self._pool, _remove_all, excess)
            await asyncio.sleep(COLLECT_EVERY_S)

    def close(self) -> None:
        self._pool.shutdown(wait=False, cancel_futures=True)

    def _note(self, key: TaskKey, path: Path) -> None:
        with self._changing:
            self._launches.setdefault(key, {})[int(path.name)] = path

    def _forget(self, key: TaskKey, path: Path) -> None:
        with self._changing:
            found = self._launches.get(key, {})
            found.pop(int(path.name), None)
            if not found:
                self._launches.pop(key, None)

    def _age_max_now_ms(self) -> float:
        """As in Mesos: with an empty disk the full limit, with a half full one half of it."""
        return self._age_max_ms * max(0.0, 1 - self._headroom - self._disk_share_used(self._root))

    def _excess(self, now_ms: int, age_max_ms: float) -> list[Path]:
        """The sandboxes to remove. Forgotten at once, so that none is shown partly removed."""
        excess: list[Path] = []
        while self._old and (
            len(self._old) > self._kept_max or now_ms - self._old[0].since_ms > age_max_ms
        ):
            old = self._old.popleft()
            self._shown.discard(old.path)
            self._forget(old.key, old.path)
            excess.append(old.path)
        return excess

    def _scan(self, held: frozenset[tuple[TaskKey, int]]) -> list[_Old]:
        """Oldest first. `since_ms` is -1 for those in `held`, which must not be removed yet."""
        found: list[_Old] = []
        for runs in self._root.glob("*/frameworks/*/executors/*/runs"):
            executor = runs.parent
            key = TaskKey(FrameworkId(executor.parent.parent.name), TaskId(executor.name))
            for run in _runs_in(runs):
                since_ms = round(run.stat(follow_symlinks=False).st_mtime * 1000)
                is_held = (key, int(run.name)) in held
                found.append(_Old(-1 if is_held else since_ms, key, Path(run.path)))
        return sorted(found, key=lambda old: (old.since_ms, int(old.path.name)))


def open_to_container(sandbox: Path) -> None:
    """Make a sandbox accessible to a container whose user is chosen by its image, and so unknown.

    The sandbox itself becomes readable, and its parent private. The container is not affected by
    the parent, because it has the sandbox mounted.
    """
    sandbox.parent.chmod(PRIVATE)
    sandbox.chmod(OPEN)


def _make_passable(folder: str) -> bool:
    """False if it exists. `os.makedirs` would make the parent directories readable to all users."""
    while True:
        try:
            os.mkdir(folder, PASSABLE)
        except FileExistsError:
            return False
        except FileNotFoundError:
            parent = os.path.dirname(folder)
            if not _make_passable(parent) and os.path.islink(parent):
                raise  # It leads nowhere.
        else:
            return True


def _close_to_containers(runs: Path) -> None:
    """Undo what `open_to_container` has done for earlier runs of the task."""
    for run in _runs_in(runs):
        os.chmod(run.path, PRIVATE)
    runs.chmod(PASSABLE)


def disk_share_used(root: Path) -> float:
    """From 0 to 1, without the space that is reserved for root."""
    try:
        facts = os.statvfs(root)
    except OSError as error:
        log.warning("disk_not_measured", path=str(root), error=str(error))
        return 0.0
    used = facts.f_blocks - facts.f_bfree
    return used / max(1, used + facts.f_bavail)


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
