"""Searches /proc for the deleted files that processes hold, in bounded time.

Source: proc_pid_fd(5), proc_pid_fdinfo(5) and proc_pid_maps(5).
"""

import os
import re
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from itertools import chain, pairwise
from typing import Final, NamedTuple, Self, TypeVar

from trimast.agent.disk.hidden_files import HiddenFiles
from trimast.agent.launcher.proc_stat import FLAGS, PF_EXITING, PF_FORKNOEXEC, stat_of
from trimast.process.system_calls import has_same_descriptors
from trimast.process.user_paths import access_as

_DELETED: Final = " (deleted)"
_RING: Final = "anon_inode:[io_uring]"
_MAPPING_SUFFIXES: Final = (f"{_DELETED}\n".encode(), f"{_RING}\n".encode())
_HELD_FILE: Final = re.compile(rb"^scm_fds:\s+[1-9]|\(deleted\)$")
"""Matches a line in the fdinfo of a socket with queued files, or of a ring with a deleted one."""
_READ_BYTES: Final = 64 * 1024
_REMEMBERED_MAX: Final = 50_000

T = TypeVar("T")


class OpenFile(NamedTuple):
    """A link in /proc, its own status, and that of its file."""

    path: str
    link: os.stat_result
    info: os.stat_result


class _Mapping(NamedTuple):
    """A line of `maps` that has a file. Its link in `map_files` is `name`."""

    name: str
    is_shared: bool
    device: int
    inode: int
    target: str

    @classmethod
    def parse(cls, line: bytes) -> Self:
        addresses, mode, _offset, device, inode, target = line.rstrip().split(maxsplit=5)
        start, end = (int(address, 16) for address in addresses.split(b"-"))
        major, minor = (int(number, 16) for number in device.split(b":"))
        return cls(
            name=f"{start:x}-{end:x}",
            is_shared=mode.endswith(b"s"),
            device=os.makedev(major, minor),
            inode=int(inode),
            target=os.fsdecode(target),
        )


@dataclass(slots=True)
class _Table:
    """The descriptors of a thread.

    Attributes:
        devices: The numbers under which the thread sees the disk.
        inodes: The deleted files and the io_urings among the descriptors.
    """

    directory: str
    devices: set[int]
    inodes: set[int] = field(default_factory=set)


class OpenFileScan:
    """One search of the processes of a task.

    Args:
        device: Files on other devices are left out.
        deadline_s: A `time.thread_time`, so that a busy machine ends no search early.

    Attributes:
        hidden: The reasons why the search may have missed files.
    """

    def __init__(self, main_pid: int, pids: Iterable[int], device: int, deadline_s: float) -> None:
        self._main_pid = main_pid
        self._pids = pids
        self._device = device
        self._deadline_s = deadline_s
        self._sockets: set[str] = set()
        self.hidden: set[HiddenFiles] = set()

    def visit_deleted(self, visit: Callable[[OpenFile], None]) -> None:
        """Call `visit` for each deleted file that is open or mapped. This blocks."""
        for thread in self._list_threads():
            directory = f"/proc/{thread}"
            try:
                with _choose_access(directory):
                    table = _Table(directory, self._list_devices(directory))
                    for file in chain(self._search_descriptors(table), self._search_maps(table)):
                        visit(file)
            except PermissionError:
                if self._runs_user_code(thread):
                    self.hidden.add(HiddenFiles.UNDUMPABLE)
            except OSError:
                continue  # The thread has exited.

    def _list_threads(self) -> Iterator[int]:
        """Yield each process, and each of its threads that has descriptors of its own."""
        for pid in self._take_until_deadline(self._pids):
            yield pid
            with suppress(OSError):  # The process has exited.
                threads = map(int, os.listdir(f"/proc/{pid}/task"))  # The main thread comes first.
                for previous, thread in self._take_until_deadline(pairwise(threads)):
                    if _has_other_descriptors(thread, previous):
                        yield thread

    def _runs_user_code(self, thread: int) -> bool:
        """Return False for zombies and for relays of the launcher, which refuse inspection too."""
        with suppress(OSError):
            if stat := stat_of(thread):
                flags = int(stat[FLAGS])
                is_relay = thread == self._main_pid and flags & PF_FORKNOEXEC
                return not (is_relay or flags & PF_EXITING)
        return False

    def _list_devices(self, directory: str) -> set[int]:
        # The files of a container have the device of its overlay, not that of the disk.
        try:
            root_device = os.stat(f"{directory}/root").st_dev
        except PermissionError:
            raise
        except OSError:  # A broken root directory must not hide the descriptors.
            return {self._device}
        if root_device != os.stat("/").st_dev:
            return {self._device, root_device}
        return {self._device}

    def _search_descriptors(self, table: _Table) -> Iterator[OpenFile]:
        with os.scandir(f"{table.directory}/fd") as links:
            for link in self._take_until_deadline(links):
                with suppress(OSError):
                    # The name comes first, because the status of a file on a hung mount blocks.
                    target = os.readlink(link.path)
                    if target.endswith(_DELETED) and (file := _find_deleted(link.path, table)):
                        remember(table.inodes, file.info.st_ino)
                        yield file
                    elif target == _RING:
                        remember(table.inodes, link.stat().st_ino)
                        self._check_holder(table, link.name, HiddenFiles.RING)
                    elif target.startswith("socket:") and target not in self._sockets:
                        remember(self._sockets, target)
                        self._check_holder(table, link.name, HiddenFiles.SOCKET)

    def _check_holder(self, table: _Table, descriptor: str, kind: HiddenFiles) -> None:
        lines = self._read_lines(f"{table.directory}/fdinfo/{descriptor}")
        if any(map(_HELD_FILE.search, lines)):
            self.hidden.add(kind)

    def _search_maps(self, table: _Table) -> Iterator[OpenFile]:
        # This is much faster than reading each link in `map_files`.
        for line in self._read_lines(f"{table.directory}/maps"):
            if not line.endswith(_MAPPING_SUFFIXES):
                continue
            mapping = _Mapping.parse(line)
            has_descriptor = mapping.inode in table.inodes
            if mapping.target == _RING and not has_descriptor:
                self.hidden.add(HiddenFiles.RING)  # Only a descriptor would list its files.
            if not mapping.target.endswith(_DELETED):
                continue
            try:
                if file := _find_deleted(f"{table.directory}/map_files/{mapping.name}", table):
                    yield file
            except PermissionError:  # The agent lacks CAP_SYS_ADMIN.
                # Private mappings are libraries, which many programs unpack, load and delete.
                is_data = mapping.is_shared and mapping.device in table.devices
                if is_data and not has_descriptor:
                    self.hidden.add(HiddenFiles.MAPPING)
            except OSError:
                continue  # The mapping has changed.

    def _read_lines(self, path: str) -> Iterator[bytes]:
        with suppress(OSError), open(path, "rb", buffering=_READ_BYTES) as file:
            batches = iter(lambda: file.readlines(_READ_BYTES), [])
            for lines in self._take_until_deadline(batches):
                yield from lines

    def _take_until_deadline(self, items: Iterable[T]) -> Iterator[T]:
        for item in items:
            if time.thread_time() > self._deadline_s:
                self.hidden.add(HiddenFiles.TOO_MANY)
                return
            yield item


def _choose_access(directory: str) -> AbstractContextManager[None]:
    """Return a context in which the agent may inspect a thread. Raises OSError."""
    try:
        os.readlink(f"{directory}/root")
    except PermissionError:  # In a container, root often lacks CAP_SYS_PTRACE.
        owner = os.stat(directory)
        return access_as(owner.st_uid, owner.st_gid)
    return nullcontext()


def _find_deleted(link: str, table: _Table) -> OpenFile | None:
    """Return the file of a link, if it is on the disk and has no name. Raises OSError."""
    info = os.stat(link)
    if info.st_dev in table.devices and not info.st_nlink:
        return OpenFile(link, os.lstat(link), info)
    return None


def remember(items: set[T], item: T) -> None:
    """Add an item unless the set is full, so that no task decides how much memory is used."""
    if len(items) < _REMEMBERED_MAX:
        items.add(item)


def _has_other_descriptors(thread: int, other: int) -> bool:
    with suppress(OSError):
        return not has_same_descriptors(thread, other)
    with suppress(OSError):  # Containers forbid that call. Since Linux 6.2, the size is a count.
        return os.stat(f"/proc/{thread}/fd").st_size != os.stat(f"/proc/{other}/fd").st_size
    return True  # One of them has exited.
