"""Rotates the stdout and stderr files of tasks while the tasks keep writing to them.

A task has its file open and appends to it, so the file cannot be replaced. Instead, its older part
is copied to `stdout.rotated.1` and removed from its front with FALLOC_FL_COLLAPSE_RANGE, which ext4
and XFS support. No output is lost or duplicated by that. On other file systems the file is
truncated, and output that arrives between the copy and the truncation is lost.
"""

import asyncio
import contextlib
import ctypes
import errno
import os
import stat
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final, Protocol

import structlog
from msgspec import Struct
from prometheus_client import CollectorRegistry, Counter

from trimast.auth.principal import current_user, working_for
from trimast.model.jobs.choices import ROTATED
from trimast.output.protocol import STREAMS
from trimast.process.durable_files import write_all
from trimast.process.fair_threads import FairThreads
from trimast.process.user_paths import open_beneath, open_directory

log = structlog.get_logger()

CHECK_INTERVAL_S: Final = 0.5
"""The check interval. Files that do not grow are checked less often; see `ScanSchedule`."""
HOLD_S: Final = 60.0
"""How long the rotation of a sandbox is postponed after the last request of its reader."""
HELD_BYTES_FACTOR: Final = 100
"""How many times larger than usual a file may grow while its rotation is postponed."""
_DROPPED: Final = "user.trimast.dropped"
_COLLAPSE_RANGE: Final = 0x08
_COPY_BYTES: Final = 1024 * 1024
_NEW: Final = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_FRAGMENT_BYTES: Final = 4096

_libc: Final = ctypes.CDLL(None, use_errno=True)
_libc.fallocate.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)


class HasSandboxes(Protocol):
    def written_paths(self) -> tuple[list[Path], list[Path]]:
        """Return the sandboxes of live tasks, and of tasks that terminated since the last call."""

    def owner_at(self, sandbox: Path) -> str:
        """Return the user of a sandbox, or "" if unknown."""


class WholeOutput(Protocol):
    def is_kept(self, sandbox: Path) -> bool:
        """Return whether the output in a sandbox must not be rotated. Any thread may call this."""

    def check_size(self, sandbox: Path, size_bytes: int) -> None:
        """Stop the task if such output has become too large."""


class LogRotation:
    """Rotates the output files of all tasks.

    Args:
        bytes_max: The size beyond which a file is rotated.
        files_max: The number of rotated files to keep per stream. Fewer are kept if a fast writer
            makes them much larger than `bytes_max`.
        whole: The exceptions, or None.

    Attributes:
        lock: Held while offsets and names of files change. Hold it to read at an offset.
    """

    def __init__(
        self,
        sandboxes: HasSandboxes,
        *,
        bytes_max: int,
        files_max: int,
        registry: CollectorRegistry,
        whole: WholeOutput | None = None,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._whole = whole
        self._now_s = now_s
        self._held_until_s: dict[Path, float] = {}
        self.lock = threading.Lock()
        self._sandboxes = sandboxes
        self._bytes_max = bytes_max
        self._files_max = files_max
        self._schedule = ScanSchedule()
        self._threads = FairThreads("logs", 2, current_user=current_user)
        self._due: set[Path] = set()
        self._in_progress: dict[str, list[Path]] = {}
        """The sandboxes that are being checked, by user."""
        self._rotations = Counter(
            "trimast_agent_log_rotations_total",
            "Rotations of the stdout or stderr of a task.",
            registry=registry,
        )
        self._failures = Counter(
            "trimast_agent_log_rotations_failed_total",
            "Failed rotations of the stdout or stderr of a task.",
            registry=registry,
        )

    async def keep_rotating(self) -> None:
        """Rotate files periodically, until cancelled."""
        async with asyncio.TaskGroup() as checks:
            while True:
                self.start_checks(checks)
                await asyncio.sleep(CHECK_INTERVAL_S)

    def start_checks(self, checks: asyncio.TaskGroup) -> None:
        """Start to check the due sandboxes of each user whose previous check has finished."""
        live, released = self._sandboxes.written_paths()
        self._due.update(self._schedule.due(live), released, self.release_holds())
        by_owner: dict[str, list[Path]] = {}
        # After a restart, the owner of a sandbox may become known in the middle of a check.
        for sandbox in self._due.difference(*self._in_progress.values()):
            by_owner.setdefault(self._sandboxes.owner_at(sandbox), []).append(sandbox)
        for user in by_owner.keys() - self._in_progress.keys():
            self._in_progress[user] = by_owner[user]
            self._due.difference_update(by_owner[user])
            checks.create_task(self._check(user))

    async def _check(self, user: str) -> None:
        with working_for(user):
            kept = await self._threads.run(self.rotate_all, self._in_progress[user])
        del self._in_progress[user]
        if self._whole is not None:
            for sandbox, size in kept.items():
                self._whole.check_size(sandbox, size)

    def hold(self, sandbox: Path) -> None:
        """Postpone the rotation of a sandbox, because a client needs all of its output."""
        self._held_until_s[sandbox] = self._now_s() + HOLD_S

    def release_holds(self) -> list[Path]:
        """Forget the holds that have expired, and return their sandboxes."""
        now_s = self._now_s()
        expired = [path for path, until_s in self._held_until_s.items() if until_s <= now_s]
        for path in expired:
            del self._held_until_s[path]
        return expired

    def rotate_all(self, sandboxes: Iterable[Path]) -> dict[Path, int]:
        """Rotate what is too large, and return the sizes of the output that is kept whole."""
        kept: dict[Path, int] = {}
        for sandbox in sandboxes:
            if self._whole is not None and self._whole.is_kept(sandbox):
                size = kept[sandbox] = sum(_size_of(f"{sandbox}/{name}") for name in STREAMS)
            else:
                size = sum(self._rotate_if_large(sandbox, name) for name in STREAMS)
            self._schedule.checked(sandbox, size)
        return kept

    def _rotate_if_large(self, sandbox: Path, name: str) -> int:
        """Rotate the file if it is too large, and return its size before the rotation."""
        try:
            size = os.lstat(f"{sandbox}/{name}").st_size
            bytes_max = self._bytes_max
            if sandbox in self._held_until_s:
                bytes_max *= HELD_BYTES_FACTOR
            if size > bytes_max:
                self._rotate(sandbox, name)
        except FileNotFoundError:
            return 0  # The task has removed it.
        except OSError as error:
            self._failures.inc()
            log.warning("log_not_rotated", path=str(sandbox / name), error=str(error))
            return 0
        return size

    def _rotate(self, sandbox: Path, name: str) -> None:
        with contextlib.ExitStack() as stack:
            sandbox_fd = open_directory(sandbox)
            stack.callback(os.close, sandbox_fd)
            owner = os.fstat(sandbox_fd).st_uid
            if not _is_safe_to_truncate(
                os.stat(name, dir_fd=sandbox_fd, follow_symlinks=False), owner
            ):
                return  # The task has replaced it, maybe with a link to a file of another user.
            file = open_beneath(sandbox_fd, name, os.O_RDWR)
            stack.callback(os.close, file)
            info = os.fstat(file)
            if not _is_safe_to_truncate(info, owner):
                return
            block = max(os.fstatvfs(file).f_bsize, _FRAGMENT_BYTES)
            end = (info.st_size - 1) // block * block
            if end <= 0:
                return
            copy = -1
            if self._files_max:
                copy = self._copy(sandbox_fd, file, name, info, end)
            if copy != -1:
                stack.callback(os.close, copy)
            with self.lock:
                self._remove_prefix(file, end, copy, rest_max=max(self._bytes_max, block))
                if copy != -1:
                    self._shift(sandbox_fd, name)
            self._rotations.inc()

    def _copy(self, sandbox_fd: int, file: int, name: str, info: os.stat_result, end: int) -> int:
        """Copy the data before `end`, or only its tail if it exceeds the total that is kept."""
        with contextlib.suppress(FileNotFoundError):
            os.unlink(_temporary_name(name), dir_fd=sandbox_fd)
        copy = open_beneath(sandbox_fd, _temporary_name(name), _NEW, 0o600)
        try:
            os.fchown(copy, info.st_uid, info.st_gid)
            os.fchmod(copy, stat.S_IMODE(info.st_mode) & 0o644)
            begin = max(0, end - self._bytes_max * self._files_max)
            _copy_range(file, copy, begin, end)
            record_dropped(copy, dropped_bytes(file) + begin)
        except OSError:
            os.close(copy)
            os.unlink(_temporary_name(name), dir_fd=sandbox_fd)
            raise
        return copy

    def _remove_prefix(self, file: int, end: int, copy: int, *, rest_max: int) -> None:
        if _libc.fallocate(file, _COLLAPSE_RANGE, 0, end) != 0:
            number = ctypes.get_errno()
            if number not in {errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS}:
                raise OSError(number, os.strerror(number))
            size = os.fstat(file).st_size
            if copy != -1:
                _copy_rest(file, copy, begin=end, end=size, bytes_max=rest_max)
            os.ftruncate(file, 0)
            end = size
        record_dropped(file, dropped_bytes(file) + end)

    def _shift(self, sandbox_fd: int, name: str) -> None:
        for number in range(self._files_max - 1, 0, -1):
            with contextlib.suppress(FileNotFoundError):
                os.rename(
                    f"{name}{ROTATED}{number}",
                    f"{name}{ROTATED}{number + 1}",
                    src_dir_fd=sandbox_fd,
                    dst_dir_fd=sandbox_fd,
                )
        os.rename(
            _temporary_name(name), f"{name}{ROTATED}1", src_dir_fd=sandbox_fd, dst_dir_fd=sandbox_fd
        )
        # A file is larger than `bytes_max` by what the task wrote before it was rotated.
        left = self._bytes_max * (self._files_max + 1)
        for number in range(1, self._files_max + 1):
            with contextlib.suppress(FileNotFoundError):
                rotated = f"{name}{ROTATED}{number}"
                left -= os.stat(rotated, dir_fd=sandbox_fd, follow_symlinks=False).st_size
                if left < 0:
                    os.unlink(rotated, dir_fd=sandbox_fd)


def _size_of(path: str) -> int:
    try:
        return os.lstat(path).st_size
    except OSError:
        return 0


def record_dropped(file: int, count: int) -> None:
    with contextlib.suppress(OSError):
        os.setxattr(file, _DROPPED, str(count).encode())


def dropped_bytes(file: int) -> int:
    """Return how many bytes of output precede this file because they were rotated out.

    Return 0 if the file system cannot store the count.
    """
    try:
        text = os.getxattr(file, _DROPPED)
    except OSError:
        return 0
    if text.isdigit() and len(text) <= 18:
        return int(text)
    return 0


def _temporary_name(name: str) -> str:
    return f".{name}.rotating"


def _is_safe_to_truncate(info: os.stat_result, owner: int) -> bool:
    """Return whether a file is safe to truncate: regular, owned by `owner`, and with one link."""
    return stat.S_ISREG(info.st_mode) and info.st_nlink == 1 and info.st_uid == owner


def _copy_rest(file: int, copy: int, *, begin: int, end: int, bytes_max: int) -> None:
    """Append what the task wrote during the copy. Of too much output, keep only the newest.

    The readers of all users wait meanwhile, and a task can give its file any size in an instant.
    """
    if end - begin > bytes_max:
        begin = end - bytes_max
        # Start the copy again, since its offsets cannot express a gap.
        os.ftruncate(copy, 0)
        os.lseek(copy, 0, os.SEEK_SET)
        record_dropped(copy, dropped_bytes(file) + begin)
    _copy_range(file, copy, begin, end)


def _copy_range(source: int, target: int, begin: int, end: int) -> None:
    while begin < end:
        data = os.pread(source, min(_COPY_BYTES, end - begin), begin)
        if not data:
            return  # The task has truncated it meanwhile.
        write_all(target, data)
        begin += len(data)


ROUNDS_MAX: Final = 8
"""The maximum number of rounds between two checks of a sandbox."""


class _Backoff(Struct):
    """The exponential backoff of one sandbox.

    Attributes:
        size: The size at the last check.
        rounds: The number of rounds between two checks.
        left: The number of rounds until the next check.
    """

    size: int
    rounds: int = 1
    left: int = 0


class ScanSchedule:
    def __init__(self) -> None:
        self._backoffs: dict[Path, _Backoff] = {}

    def due(self, paths: Iterable[Path]) -> list[Path]:
        """Return the paths to check in this round, and forget any that are not in `paths`."""
        backoffs: dict[Path, _Backoff] = {}
        due: list[Path] = []
        for path in paths:
            backoff = self._backoffs.get(path)
            if backoff is None:
                due.append(path)
                continue
            backoffs[path] = backoff
            if backoff.left:
                backoff.left -= 1
            else:
                due.append(path)
        self._backoffs = backoffs
        return due

    def checked(self, path: Path, size: int) -> None:
        """Record the result of checking a path that was due."""
        backoff = self._backoffs.get(path)
        if backoff is None:
            self._backoffs[path] = _Backoff(size)
            return
        if backoff.size == size:
            backoff.rounds = min(ROUNDS_MAX, 2 * backoff.rounds)
        else:
            backoff.rounds = 1
        backoff.left = backoff.rounds - 1
        backoff.size = size
