"""Reads and writes cgroup control files, and signals the processes that they list."""

import contextlib
import os
import signal
from collections.abc import Callable

from trimast.process.system_calls import pidfd_open, pidfd_send_signal


def write(directory: int | None, path: str, data: bytes) -> None:
    """Write a control file, or raise an OSError that names it."""
    file = os.open(path, os.O_WRONLY | os.O_CLOEXEC, dir_fd=directory)
    try:
        os.write(file, data)
    except OSError as error:
        raise OSError(error.errno, error.strerror, path) from None
    finally:
        os.close(file)


def read(directory: int, path: str) -> bytes:
    file = os.open(path, os.O_RDONLY | os.O_CLOEXEC, dir_fd=directory)
    try:
        parts: list[bytes] = []
        while part := os.read(file, 65536):
            parts.append(part)
    finally:
        os.close(file)
    return b"".join(parts)


def read_counters(directory: int, path: str) -> dict[str, int]:
    """Parse a file with a name and a number per line. Return {} if it does not exist."""
    with contextlib.suppress(FileNotFoundError):
        lines = [line.split() for line in read(directory, path).decode("ascii").splitlines()]
        return {line[0]: int(line[1]) for line in lines if len(line) == 2}
    return {}


def read_numbers(directory: int, path: str) -> list[int]:
    """Return the numbers in a file, or [] if it is missing or its cgroup is being removed."""
    with contextlib.suppress(FileNotFoundError):
        try:
            return [int(number) for number in read(directory, path).split()]
        except OSError as error:
            if error.errno != _NO_DEVICE:
                raise
    return []


def directories_below(parent: int, name: str) -> list[str]:
    """Return a directory's subdirectories, deepest first, then itself; [] if it is missing."""
    try:
        directory = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC, dir_fd=parent)
    except FileNotFoundError:
        return []
    try:
        found = [
            f"{name}/{below}"
            for entry in directories_in(directory)
            for below in directories_below(directory, entry)
        ]
    finally:
        os.close(directory)
    return [*found, name]


def remove_directory(parent: int, name: str) -> bool:
    """Remove a directory if it exists. Return False if it is in use."""
    try:
        os.rmdir(name, dir_fd=parent)
    except FileNotFoundError:
        return True
    except OSError:
        return False
    return True


def make_directory(parent: int, name: str) -> None:
    """Create a directory unless it exists."""
    with contextlib.suppress(FileExistsError):
        os.mkdir(name, 0o755, dir_fd=parent)


def make_directories(path: str) -> None:
    """Create a directory and its parents. Raises OSError.

    Its mode lets tasks read their own cgroups, but not list those of other tasks.
    """
    for _ in range(_ATTEMPTS):
        with contextlib.suppress(FileNotFoundError):
            os.makedirs(path, exist_ok=True)
            break
    else:
        # Each time, another launcher has removed the common parent, because it was empty.
        os.makedirs(path, exist_ok=True)
    with contextlib.suppress(OSError):  # An operator may have made it for this user.
        os.chmod(path, 0o711)


def directories_in(parent: int) -> list[str]:
    with os.scandir(parent) as entries:
        return sorted(entry.name for entry in entries if entry.is_dir(follow_symlinks=False))


def open_directory(path: str) -> int:
    return os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)


_NO_DEVICE = 19
_ATTEMPTS = 10


def kill_listed(list_pids: Callable[[], list[int]], number: int = signal.SIGKILL) -> bool:
    """Signal the listed processes, and return True if the list was empty."""
    pids = list_pids()
    if not pids:
        return True
    handles = {pid: handle for pid in set(pids) if (handle := _open(pid)) != -1}
    try:
        # A pid that is still listed now belongs to the process whose pidfd we hold.
        for pid in list_pids():
            if pid in handles:
                _send(handles[pid], number)
    finally:
        for handle in handles.values():
            os.close(handle)
    return False


def _open(pid: int) -> int:
    try:
        return pidfd_open(pid)
    except OSError:
        return -1


def _send(handle: int, number: int) -> None:
    try:
        pidfd_send_signal(handle, number)
    except OSError:
        return  # The process has exited, or belongs to a user that we may not signal.
