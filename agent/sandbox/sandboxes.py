"""Creates and finds the sandboxes of tasks, and records their owners."""

import asyncio
import hashlib
import os
import stat
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Container, Iterator
from contextlib import contextmanager, suppress
from enum import Enum, auto
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote

from msgspec import Struct

from trimast.agent.sandbox.contents import Sidecar, write_sidecar
from trimast.agent.sandbox.file_clock import FileClock
from trimast.model.access import Handover
from trimast.model.ids import JOBS, AgentId, FrameworkId, JobName, LaunchId, TaskId, TaskKey
from trimast.model.jobs.checkpoints import CheckpointId
from trimast.model.jobs.choices import TIME_LIMIT_FILE
from trimast.model.jobs.info import name_of_job
from trimast.process.clock import monotonic_ms
from trimast.process.user_paths import open_task_file

START_DELAY_S: Final = 0.05
"""The delay of each new sandbox of a user whose old ones are deleted too slowly."""
PRIVATE: Final = 0o700
"""The mode of a sandbox: only the user of its task, and root, may read it."""
PASSABLE: Final = 0o711
"""The mode of all parent directories: users can pass through them, but cannot list them."""
OPEN: Final = 0o755
"""The mode of a directory that several users share."""
_CLOCK_FILE: Final = ".clock.json"
_LATEST: Final = "latest"
_SERVICE: Final = "service"
_RANGE_PREFIX: Final = "range-"


class Stage(Enum):
    """What the files of a sandbox are."""

    LOG = auto()
    """The files of a service or a framework, which are never sealed."""
    OPEN = auto()
    """The results of a batch attempt that runs, or has yet to be sealed."""
    INTERRUPTED = auto()
    """The same, but the machine has restarted since, so they may be short or zeroed."""
    SEALED = auto()
    """Scratch, and until they are deleted, the originals of what a pack has."""
    SHARED = auto()
    """Those of any member of a range. They are neither served nor sealed."""


class SandboxRecord(Struct, eq=False):
    """What the sealer and the garbage collector need to know about a sandbox.

    Attributes:
        since_ms: The monotonic time of its release, or 0 before that.
        has_input: Whether it has copies of input; see `record_input`.
        is_stored: Whether its results are in a result store.
        has_failed: Whether its task is known to have ended without success.
        is_recovered: Whether it was released before the agent started.
        has_partial_files: Whether its attempt was stopped for its files, and so is not done.
        is_finished: Whether nothing changes it any more, so that it may be sealed.
        has_scratch: False if the sealer has found nothing but results and input.
        checkpoint: The checkpoint that was taken from it, if any.
        reader_count: The reads for which its results must stay; see `Sandboxes.pin`.
        is_forgotten: Whether its deletion has begun.
        host: For the heir of a range, the task after which the path is named.
    """

    key: TaskKey
    fence: int
    path: Path
    owner: str
    since_ms: int = 0
    has_input: bool = False
    is_stored: bool = False
    is_recovered: bool = False
    has_partial_files: bool = False
    has_failed: bool = False
    stage: Stage = Stage.LOG
    is_finished: bool = False
    has_scratch: bool = True
    checkpoint: CheckpointId | None = None
    reader_count: int = 0
    is_from_earlier_process: bool = False
    is_forgotten: bool = False
    host: TaskKey | None = None

    @property
    def is_disposable(self) -> bool:
        """Whether no reader needs the results in it."""
        return self.stage in (Stage.SEALED, Stage.SHARED)


class Sandboxes:
    """The sandboxes, in the layout of Mesos: `slaves/A/frameworks/F/executors/T/runs/<fence>`.

    Only directories that this class has created or found at startup are ever served or removed.

    Args:
        needs_recovery: Whether the directory may have sandboxes that `recover` has yet to find.
        owner_of: Returns the user who started a launch, by its key and fence; "" if unknown.
        host_of: Returns the executor in whose sandbox a task runs, and the fence of its launch;
            None for a task with its own sandbox.
        incarnation: The id of the agent's incarnation.
        is_service: Returns whether the task of a job belongs to a service.
        convert: Receives the sandboxes of jobs that lack `Sidecar.LAUNCH`, in a worker thread. It
            returns those whose stage it has set, and passes the others to `adopt` later.
        find_handover: Returns the latest handover of the job with a name, or None.

    Attributes:
        is_complete: Set when all sandboxes are known. Until then, none may be reported as missing.
        slowed_owners: The users with whose deletions the garbage collector is behind.
    """

    def __init__(
        self,
        root: Path,
        *,
        needs_recovery: bool = False,
        owner_of: Callable[[TaskKey, int], str] = lambda _key, _fence: "",
        host_of: Callable[[TaskKey, int | None], tuple[TaskKey, int] | None] = lambda *_: None,
        incarnation: str = "",
        is_service: Callable[[TaskKey], bool] = lambda _key: False,
        convert: Callable[[list[SandboxRecord]], list[SandboxRecord]] = lambda records: records,
        find_handover: Callable[[str], Handover | None] = lambda _job: None,
    ) -> None:
        self.root: Final = root
        self._launch_mark = _format_launch(incarnation)
        self._is_service = is_service
        self._convert = convert
        self._owner_of = owner_of
        self._host_of = host_of
        self._find_handover = find_handover
        self.clock: Final = FileClock()
        self._launches: dict[TaskKey, dict[int, SandboxRecord]] = {}
        self._heirs: dict[TaskKey, dict[int, TaskKey]] = {}
        """The keys of the sandboxes with a `host`, by that and their fence."""
        self._lock = threading.Lock()
        self._creating: list[LaunchId] = []
        self._removal_lock = threading.Lock()
        self._records: dict[Path, SandboxRecord] = {}
        self._released = deque[SandboxRecord]()
        self._released_early: dict[Path, tuple[bool, bool]] = {}
        """`is_stored` and `has_failed` of those that were released before `recover` found them."""
        self._newly_released: list[Path] = []
        self._live: dict[tuple[TaskKey, int], Path] = {}
        self.is_complete: Final = asyncio.Event()
        self.slowed_owners: Final[set[str]] = set()
        if not needs_recovery:
            self.is_complete.set()

    def create(
        self, agent_id: AgentId, key: TaskKey, fence: int, *, is_range: bool = False
    ) -> Path:
        """Create a sandbox, in a worker thread. Raises OSError, including if it already exists."""
        owner = self._owner_of(key, fence)
        if owner in self.slowed_owners:
            time.sleep(START_DELAY_S)
        with self._removal_lock:
            self._creating.append(LaunchId(key, fence))
        try:
            return self._create(
                self.path(agent_id, key, fence), key, fence, owner, is_range=is_range
            )
        finally:
            self._creating.remove(LaunchId(key, fence))

    def _create(self, path: Path, key: TaskKey, fence: int, owner: str, *, is_range: bool) -> Path:
        runs = os.path.dirname(path)
        _make_passable(os.path.dirname(runs))
        if not _make_passable(runs) and stat.S_IMODE(os.stat(runs).st_mode) == PRIVATE:
            _close_to_containers(path.parent)
        path.mkdir(PRIVATE)
        record = SandboxRecord(key, fence, path, owner)
        try:
            if owner:
                record_owner(path, owner)
            if is_range:
                record.stage = Stage.SHARED
                os.symlink(_RANGE_PREFIX + self._launch_mark, f"{path}{Sidecar.LAUNCH}")
            elif key.framework_id == JOBS:
                self.mark_launch(record, is_service=self._is_service(key))
        finally:
            self._register(record)
            self._live[key, fence] = path
        try:
            os.symlink(path.name, f"{runs}/{_LATEST}")
        except FileExistsError:
            new = f"{runs}/.{_LATEST}-{fence}"
            os.symlink(path.name, new)
            os.replace(new, f"{runs}/{_LATEST}")
        return path

    def mark_launch(self, record: SandboxRecord, *, is_service: bool) -> None:
        """Record that this incarnation runs the task of a job. Raises OSError."""
        record.stage = Stage.LOG if is_service else Stage.OPEN
        # A short link needs one system call and no data block, and cannot be half written.
        os.symlink(_SERVICE if is_service else self._launch_mark, f"{record.path}{Sidecar.LAUNCH}")

    def assign(self, agent_id: AgentId, launch: LaunchId, heir: TaskKey) -> None:
        """Let the sandbox of a range belong to one member. Raises OSError, but not before that."""
        path = self.path(agent_id, *launch)
        record = self._records.get(path)
        if record is not None and record.stage is Stage.SHARED:
            _pass_on(record, heir, Stage.OPEN)
            self._register(record)
            if heir != launch.key:
                with self._lock:
                    self._unlist(*launch)
            self._live[heir, launch.fence] = self._live.pop(launch)
        with suppress(FileExistsError, FileNotFoundError):
            os.symlink(heir.task_id, f"{path}{Sidecar.HEIR}")
        if heir == launch.key:
            return  # A runner that is slow to start has yet to open its plan and its spool.
        for sidecar in (Sidecar.PLAN, Sidecar.SPOOL):
            Path(f"{path}{sidecar}").unlink(missing_ok=True)

    def find_heir(self, launch: LaunchId) -> LaunchId:
        """Return the launch to which the process and the sandbox of this one belong now."""
        return LaunchId(self._heirs.get(launch.key, {}).get(launch.fence, launch.key), launch.fence)

    def share(self, agent_id: AgentId, key: TaskKey, fence: int) -> Path:
        """Create a sandbox that several tasks share, or return it if it already exists."""
        try:
            return self.create(agent_id, key, fence)
        except FileExistsError:
            return self.path(agent_id, key, fence)

    def path(self, agent_id: AgentId, key: TaskKey, fence: int) -> Path:
        """Return the path of a sandbox, whether or not it exists."""
        executor = f"{agent_id}/frameworks/{key.framework_id}/executors/{key.task_id}"
        return self.root / f"{executor}/runs/{fence}"

    def live(self) -> dict[tuple[TaskKey, int], Path]:
        """Return the sandboxes of all tasks that have not been released.

        After a restart, the sandboxes of earlier tasks are missing until `recover` finds
        them.
        """
        return dict(self._live)

    def owner_of_launch(self, key: TaskKey, fence: int) -> str:
        """Return the user of a launch that is about to get a sandbox, or "" if unknown."""
        return self._owner_of(key, fence)

    def owner_at(self, sandbox: Path) -> str:
        """Return the user of a sandbox without reading the disk, or "" if unknown."""
        record = self._records.get(sandbox)
        return "" if record is None else record.owner

    def current_owner_of(self, record: SandboxRecord) -> str:
        """Return the user with access to a sandbox. After a handover, that is not its `owner`."""
        recipient = None
        if record.key.framework_id == JOBS:
            recipient = self.find_recipient(name_of_job(record.key.task_id), record.fence)
        return recipient or record.owner

    def current_owner_of_launch(self, launch: LaunchId) -> str:
        """Return the user who owns a launch after any handover, without reading the disk; or ""."""
        key = launch.key
        if key.framework_id == JOBS:
            recipient = self.find_recipient(name_of_job(key.task_id), launch.fence)
            if recipient is not None:
                return recipient
        record = self._launches.get(key, {}).get(launch.fence)
        if record is None:
            return self._owner_of(key, launch.fence)
        return record.owner

    def find_recipient(self, job: str, fence: int) -> str | None:
        """Return the user to whom a launch of a job has been handed over, or None."""
        handover = self._find_handover(job)
        if handover is None or not handover.covers(fence):
            return None
        return handover.owner

    def written_paths(self) -> tuple[list[Path], list[Path]]:
        """Return the sandboxes of live tasks, and the logs released since the last call."""
        released = self._newly_released
        self._newly_released = []
        return list(self._live.values()), released

    def find(self, key: TaskKey, fence: int | None = None) -> Path | None:
        """Return the sandbox of the task's launch with this fence, by default the newest.

        A task that an executor runs has the executor's sandbox.
        """
        found = dict(self._launches.get(key, ()))
        record = found.get(max(found, default=0) if fence is None else fence)
        record = record or self.find_host(key, fence)
        return None if record is None else record.path

    def find_host(self, key: TaskKey, fence: int | None) -> SandboxRecord | None:
        """Return the sandbox of the executor that runs a task, if it has one."""
        host = self._host_of(key, fence)
        if host is None:
            return None
        return self._launches.get(host[0], {}).get(host[1])

    def list_records(self, key: TaskKey) -> list[SandboxRecord]:
        """Return the sandboxes of all launches of a task, without those of uncut ranges."""
        records = list(self._launches.get(key, {}).values())
        unshared = (record for record in records if record.stage is not Stage.SHARED)
        return [record for record in unshared if record.key == key]  # `assign` may run meanwhile.

    def list_records_of_job(self, job: JobName) -> list[SandboxRecord]:
        """Return the sandboxes of all jobs with a name."""
        return [
            record
            for record in self.list_all()
            if record.stage is not Stage.SHARED
            and record.key.framework_id == JOBS
            and name_of_job(record.key.task_id) == job
        ]

    def list_all(self) -> list[SandboxRecord]:
        """Return all sandboxes, in launch order."""
        return sorted(self._records.copy().values(), key=lambda record: record.fence)

    @contextmanager
    def pin(self, record: SandboxRecord) -> Iterator[bool]:
        """Yield whether a sandbox is unsealed. If so, its results are not deleted meanwhile."""
        with self._lock:
            record.reader_count += 1
        try:
            yield record.stage is not Stage.SEALED
        finally:
            with self._lock:
                record.reader_count -= 1

    def find_record(self, sandbox: Path) -> SandboxRecord | None:
        return self._records.get(sandbox)

    def mark_input(self, path: Path) -> None:
        """Remember that a sandbox has copies of input."""
        self._records[path].has_input = True

    def mark_partial(self, key: TaskKey, fence: int) -> None:
        """Remember that a launch is being stopped for its files. This blocks."""
        if record := self._launches.get(key, {}).get(fence):
            record.has_partial_files = True
            with suppress(OSError):  # An empty file needs no block, but it needs an inode.
                write_sidecar(record.path, Sidecar.PARTIAL, b"")

    def mark_finished(
        self, launch: LaunchId, *, is_stored: bool, has_failed: bool
    ) -> SandboxRecord | None:
        """Remember how a task has ended, and return its sandbox if it has one."""
        record = self._launches.get(launch.key, {}).get(launch.fence)
        if record is not None:
            record.is_finished = True
            record.is_stored = is_stored
            record.has_failed = has_failed
        return record

    def release(
        self,
        agent_id: AgentId,
        key: TaskKey,
        fence: int,
        *,
        is_stored: bool = False,
        has_failed: bool = False,
    ) -> None:
        """Make the sandbox of a terminated task eligible for garbage collection.

        Args:
            key: The task for which the sandbox was created.
        """
        path = self._live.pop(self.find_heir(LaunchId(key, fence)), None)
        if path is None:
            if not self.is_complete.is_set():
                self._released_early[self.path(agent_id, key, fence)] = (is_stored, has_failed)
            return
        record = self._records[path]
        if record.stage is Stage.LOG:
            self._newly_released.append(path)
        record.is_finished = True
        record.since_ms = monotonic_ms()
        record.is_stored = is_stored
        record.has_failed = has_failed
        self._released.append(record)

    def take_released(self) -> list[SandboxRecord]:
        """Return the sandboxes that were released since the last call, oldest first."""
        return [self._released.popleft() for _ in range(len(self._released))]

    def adopt(self, record: SandboxRecord) -> None:
        """Add a sandbox whose task finished before the agent started. Any thread may call it."""
        record.is_finished = record.is_recovered = True
        self._register(record)
        self._released.append(record)

    async def recover(self, held: Collection[tuple[TaskKey, int]]) -> None:
        """Find the sandboxes from before a restart, and release those that are not `held`."""
        held = frozenset(held)
        found = list[SandboxRecord]()
        for record in await asyncio.to_thread(self._scan):
            if (record.key, record.fence) in self._creating or record.path in self._records:
                continue  # It was created meanwhile.
            if record.stage is Stage.SHARED:
                self._read_heir(record)  # It may have been assigned meanwhile.
            self._register(record)
            if record.path in self._released_early:
                record.is_finished = True
                record.since_ms = monotonic_ms()
                record.is_stored, record.has_failed = self._released_early[record.path]
                self._released.append(record)
            elif (record.host or record.key, record.fence) in held:
                self._live[record.key, record.fence] = record.path
            else:
                record.is_finished = record.is_recovered = True
                found.append(record)
        self._released.extendleft(reversed(found))
        self._released_early.clear()
        self.is_complete.set()

    def save_clock(self) -> None:
        """Store what the next process needs to tell the age of sandboxes. This blocks."""
        self.clock.save(self.root / _CLOCK_FILE)

    def forget(self, record: SandboxRecord) -> None:
        """Stop serving a sandbox, before it is deleted."""
        with self._lock:
            record.is_forgotten = True
            del self._records[record.path]
            self._unlist(record.key, record.fence)
            if record.host is not None:
                del self._heirs[record.host][record.fence]
                if not self._heirs[record.host]:
                    del self._heirs[record.host]

    def _unlist(self, key: TaskKey, fence: int) -> None:
        found = self._launches.get(key, {})
        found.pop(fence, None)
        if not found:
            self._launches.pop(key, None)

    @contextmanager
    def lock_task(self, key: TaskKey) -> Iterator[bool]:
        """Yield whether a task has or is getting a sandbox. If not, it gets none meanwhile."""
        with self._removal_lock:
            is_creating = any(launch.key == key for launch in list(self._creating))
            yield is_creating or key in self._launches or key in self._heirs

    def _register(self, record: SandboxRecord) -> None:
        with self._lock:
            self._records[record.path] = record
            self._launches.setdefault(record.key, {})[record.fence] = record
            if record.host is not None:
                self._heirs.setdefault(record.host, {})[record.fence] = record.key

    def _scan(self) -> list[SandboxRecord]:
        """Return the sandboxes on disk, oldest first."""
        self.clock.load(self.root / _CLOCK_FILE)
        found: list[SandboxRecord] = []
        unmarked: list[SandboxRecord] = []
        for runs in self.root.glob("*/frameworks/*/executors/*/runs"):
            executor = runs.parent
            key = TaskKey(FrameworkId(executor.parent.parent.name), TaskId(executor.name))
            with suppress(FileNotFoundError):  # An operator is deleting it.
                names = set(os.listdir(runs))
                for run in _runs_in(runs):
                    record = read_record(key, Path(run.path), names, self.clock)
                    if (key, record.fence) in self._creating or record.path in self._records:
                        continue
                    is_marked = key.framework_id != JOBS or self._read_stage(record, names)
                    (found if is_marked else unmarked).append(record)
        found += self._convert(unmarked)
        return sorted(found, key=lambda record: (record.since_ms, record.fence))

    def _read_stage(self, record: SandboxRecord, names: Container[str]) -> bool:
        """Set the stage of a job's sandbox, and return whether its sidecars name one."""
        is_launched = f"{record.fence}{Sidecar.LAUNCH}" in names
        is_sealed = f"{record.fence}{Sidecar.SEALED}" in names
        if is_launched:
            stages = {_SERVICE: Stage.LOG, self._launch_mark: Stage.OPEN}
            mark = os.readlink(f"{record.path}{Sidecar.LAUNCH}")
            record.stage = stages.get(mark, Stage.INTERRUPTED)
            if mark.startswith(_RANGE_PREFIX):
                record.stage = Stage.SHARED
                self._read_heir(record)
        if is_sealed and record.stage is not Stage.SHARED:
            record.stage = Stage.SEALED
        return is_launched or is_sealed

    def _read_heir(self, record: SandboxRecord) -> None:
        """Give the sandbox of a range to its heir, if it has one."""
        with suppress(OSError):
            heir = TaskKey(JOBS, TaskId(os.readlink(f"{record.path}{Sidecar.HEIR}")))
            mark = os.readlink(f"{record.path}{Sidecar.LAUNCH}")
            is_whole = mark == _RANGE_PREFIX + self._launch_mark
            _pass_on(record, heir, Stage.OPEN if is_whole else Stage.INTERRUPTED)


def _pass_on(record: SandboxRecord, heir: TaskKey, stage: Stage) -> None:
    if heir != record.key:
        record.host = record.key
        record.key = heir
    record.stage = stage  # This comes last, because it lets other threads serve the sandbox.


def _format_launch(incarnation: str) -> str:
    """Return the target of `Sidecar.LAUNCH`. It is short enough to fit into an inode."""
    return hashlib.blake2b(incarnation.encode(), digest_size=8).hexdigest()


def read_record(key: TaskKey, path: Path, names: Container[str], clock: FileClock) -> SandboxRecord:
    """Describe a sandbox from before the agent's start, given the names beside it."""
    has_owner = path.name + Sidecar.USER in names or path.name + Sidecar.OWNER in names
    return SandboxRecord(
        key=key,
        fence=int(path.name),
        path=path,
        owner=owner_of(path) if has_owner else "",
        since_ms=clock.to_monotonic(path.lstat().st_mtime),
        has_input=path.name + Sidecar.INPUT in names,
        is_stored=path.name + Sidecar.STORED in names,
        has_partial_files=path.name + Sidecar.PARTIAL in names,
        has_failed=path.name + Sidecar.FAILED in names,
        is_from_earlier_process=True,
    )


def open_to_container(sandbox: Path) -> None:
    """Make a sandbox accessible to a container whose user is chosen by its image, and so unknown.

    The sandbox itself becomes writable, and its parent private. The container is not affected by
    the parent, because it has the sandbox mounted.
    """
    sandbox.parent.chmod(PRIVATE)
    sandbox.chmod(0o777)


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


def _runs_in(runs: Path) -> Iterator[os.DirEntry[str]]:
    with os.scandir(runs) as entries:
        for entry in entries:
            if entry.name.isdecimal() and entry.is_dir(follow_symlinks=False):
                yield entry


# The owner of a launch is stored in a file next to its sandbox, for as long as the sandbox exists.
# The names of tasks, jobs and frameworks can be reused, even by other users, so ownership depends
# on the launch and not on a name. Tasks cannot write to this file's directory, unless they run as
# the agent's Unix user.

_OWNER_BYTES_MAX: Final = 4096


def is_of_job(sandbox: Path) -> bool:
    """Return whether a sandbox belongs to a job, even if the collector has just forgotten it."""
    framework_id, _executors, _task_id, _runs, _fence = sandbox.parts[-5:]
    return framework_id == JOBS


def record_owner(sandbox: Path, owner: str) -> None:
    """Write the sidecar that `owner_of` reads. Raises OSError."""
    os.symlink(quote(owner, safe=""), f"{sandbox}{Sidecar.USER}")


def owner_of(sandbox: Path) -> str:
    """Return the user who started the framework or job; "" if unknown (operators only)."""
    with suppress(OSError):
        return unquote(os.readlink(f"{sandbox}{Sidecar.USER}"))
    try:
        with open(f"{sandbox}{Sidecar.OWNER}", "rb") as file:
            return file.read(_OWNER_BYTES_MAX).decode()
    except OSError, ValueError:
        return ""


def write_time_limit(sandbox: Path, limit_ms: int) -> None:
    """Write the `TIME_LIMIT_FILE` of a running task. Raises OSError."""
    descriptor = open_task_file(sandbox / TIME_LIMIT_FILE, os.O_WRONLY | os.O_CREAT)
    with os.fdopen(descriptor, "w") as file:
        os.fchmod(descriptor, 0o644)
        os.ftruncate(descriptor, 0)
        file.write(f"{limit_ms // 1000}\n")
