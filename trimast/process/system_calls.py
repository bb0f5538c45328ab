"""Makes system calls that not every Python offers.

Python has `os.pidfd_open`, `os.memfd_create`, `signal.pidfd_send_signal` and the `setsid` of
`os.posix_spawn` only if it was built with a new C library. conda-forge builds its own with an old
one, so that it runs on old machines. The kernel and the C library that it runs with have them all.

Every Python uses these functions, so that tests with one hold for the others.
"""

import ctypes
import errno
import os
import struct
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from typing import Final

_PIDFD_SEND_SIGNAL: Final = 424
_QUOTACTL_FD: Final = 443
_PIDFD_OPEN: Final = 434
"""The same numbers on all architectures for which there are wheels of gRPC."""
_BPF: Final = {"x86_64": 321, "aarch64": 280, "riscv64": 280, "ppc64le": 361, "s390x": 351}
_WAITID: Final = {"x86_64": 247, "aarch64": 95, "riscv64": 95, "ppc64le": 272, "s390x": 281}.get(
    os.uname().machine
)
_SETGROUPS: Final = {"x86_64": 116, "aarch64": 159, "riscv64": 159, "ppc64le": 81, "s390x": 206}
_MS_REC_BIND: Final = 16384 | 4096
_MS_REC_PRIVATE: Final = 16384 | (1 << 18)
_MNT_DETACH: Final = 2
_IN_CHANGES: Final = 0xFCE
"""All events of inotify(7) but IN_ACCESS, IN_OPEN and IN_CLOSE_NOWRITE."""
_IN_ONLYDIR_DONT_FOLLOW: Final = 0x03000000
_MFD_CLOEXEC: Final = 0x01
_M_ARENA_MAX: Final = -8
_SPAWN_SETSIGDEF: Final = 0x04
_SPAWN_SETSID: Final = 0x80
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_LIBC.syscall.restype = ctypes.c_long

_Opaque = ctypes.c_uint64 * 64
"""Space for a structure of the C library; the largest has 336 bytes."""


def read_linux_version() -> tuple[int, ...]:
    """Return the major and minor version of the running kernel, such as (6, 1)."""
    numbers = os.uname().release.replace("-", ".").split(".")[:2]
    return tuple(int(number) for number in numbers if number.isdigit())


def pidfd_open(pid: int) -> int:
    """Return a descriptor that refers to the process even if its pid is reused. Raises OSError."""
    return _syscall(_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(handle: int, number: int) -> None:
    """Send a signal to the process of a pidfd, or raise OSError."""
    _syscall(_PIDFD_SEND_SIGNAL, handle, number, 0, 0)


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file in memory, which is closed on exec. Raises OSError."""
    file: int = _LIBC.memfd_create(os.fsencode(name), _MFD_CLOEXEC)
    if file < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return file


def close_other_files(*kept: int) -> None:
    """Close all descriptors but the standard streams and these.

    In some Pythons, `os.closerange` tries each number up to the limit, which takes 26 ms.
    """
    for file in map(int, os.listdir("/proc/self/fd")):
        if file > 2 and file not in kept:
            with suppress(OSError):  # It is that of the listing.
                os.close(file)


def inotify_init() -> int:
    """Return a descriptor that becomes readable when a watch has an event. Raises OSError."""
    return _check(_LIBC.inotify_init1(os.O_CLOEXEC))


def watch_for_changes(events: int, directory: os.PathLike[str]) -> None:
    """Add a directory and its direct entries to a descriptor of inotify. Raises OSError."""
    mask = _IN_CHANGES | _IN_ONLYDIR_DONT_FOLLOW
    _check(_LIBC.inotify_add_watch(events, os.fsencode(directory), mask))


def watch_file(events: int, path: str, mask: int) -> int:
    """Add a file to a descriptor of inotify, and return the number of the watch. Raises OSError."""
    return _check(_LIBC.inotify_add_watch(events, os.fsencode(path), mask))


def stop_watching(events: int, watch: int) -> None:
    """Remove a watch, unless the kernel has removed it together with its file."""
    _LIBC.inotify_rm_watch(events, watch)


def read_child_usage(pid: int) -> tuple[int, int]:
    """Return the CPU time in microseconds and the peak RSS in bytes of a child that has exited.

    Unlike `os.wait4`, this does not reap the child. Both values are 0 if they are unknown.
    """
    usage = (ctypes.c_long * 18)()
    if _WAITID is not None and ctypes.sizeof(ctypes.c_long) == 8:
        options = os.WEXITED | os.WNOWAIT | os.WNOHANG
        _syscall(_WAITID, os.P_PID, pid, 0, options, ctypes.addressof(usage))
    user_s, user_us, system_s, system_us, peak_kib = usage[:5]
    return (user_s + system_s) * 1_000_000 + user_us + system_us, peak_kib * 1024


@contextmanager
def signal_self_after(number: int, seconds: int) -> Iterator[None]:
    """Let the kernel signal this process after a delay, even if it is stopped. Raises OSError."""
    library = _LIBC
    if not hasattr(_LIBC, "timer_create"):
        library = ctypes.CDLL("librt.so.1", use_errno=True)
    timer = ctypes.c_void_p()
    # A `struct sigevent` has a value, the signal, and SIGEV_SIGNAL, which is 0.
    event = ctypes.create_string_buffer(struct.pack("Pii", 0, number, 0), 64)
    if library.timer_create(time.CLOCK_MONOTONIC, event, ctypes.byref(timer)):
        raise OSError(ctypes.get_errno(), "cannot create a timer")
    try:
        if library.timer_settime(timer, 0, (ctypes.c_long * 4)(0, 0, seconds, 0), None):
            raise OSError(ctypes.get_errno(), "cannot set a timer")
        yield
    finally:
        library.timer_delete(timer)


@contextmanager
def file_access_as(uid: int, gid: int, groups: Sequence[int]) -> Iterator[None]:
    """Give the calling thread of root the file permissions of a user. Raises OSError."""
    own_groups = os.getgroups()
    _set_thread_groups(groups)
    try:
        _LIBC.setfsgid(gid)
        _LIBC.setfsuid(uid)
        # The call reports no error. It returns the value that applied before.
        if ctypes.c_uint32(_LIBC.setfsuid(uid)).value != uid:
            raise PermissionError(errno.EPERM, f"cannot act as the uid {uid}")
        yield
    finally:
        _LIBC.setfsuid(os.geteuid())
        _LIBC.setfsgid(os.getegid())
        _set_thread_groups(own_groups)


def _set_thread_groups(groups: Sequence[int]) -> None:
    """Set the groups of this thread. The C library would set those of all threads."""
    number = _find_number("setgroups", _SETGROUPS)
    array = (ctypes.c_uint32 * len(groups))(*groups)
    _syscall(number, len(groups), ctypes.addressof(array))


def bind_descriptor(source: int, target: str) -> None:
    """Mount an open file or directory, and the mounts below it, at a path. Raises OSError."""
    path = os.fsencode(target)
    link = f"/proc/self/fd/{source}".encode()
    _check(_LIBC.mount(link, path, None, ctypes.c_ulong(_MS_REC_BIND), None))
    # Otherwise detaching the copy would also unmount what is mounted below the original.
    _check(_LIBC.mount(None, path, None, ctypes.c_ulong(_MS_REC_PRIVATE), None))


def detach_mount(target: str) -> None:
    """Unmount a path without waiting for its users. Raises OSError."""
    _check(_LIBC.umount2(os.fsencode(target), _MNT_DETACH))


def share_one_heap() -> None:
    """Let all later threads allocate from the same heap; see mallopt(3).

    By default, glibc has up to eight heaps per core, and each keeps the buffers that it has freed.
    """
    if hasattr(_LIBC, "mallopt"):  # musl has only one heap.
        _LIBC.mallopt(_M_ARENA_MAX, 1)


def quotactl_fd(file: int, command: int, owner_id: int, data: bytes) -> bytes:
    """Run a quota command on the file system of a file, and return its data. Raises OSError."""
    buffer = ctypes.create_string_buffer(data, len(data))
    _syscall(_QUOTACTL_FD, file, command, owner_id, ctypes.addressof(buffer))
    return buffer.raw


def bpf(command: int, attributes: bytes) -> int:
    """See bpf(2). Raises OSError.

    Args:
        attributes: The beginning of a `union bpf_attr`; the kernel takes the rest for zero.
    """
    number = _find_number("bpf", _BPF)
    kept = ctypes.create_string_buffer(attributes)
    return _syscall(number, command, ctypes.addressof(kept), len(attributes))


def spawn_session(
    path: str,
    arguments: Sequence[str],
    environment: Mapping[str, str],
    *,
    files: Iterable[int] = (),
    default_signals: Iterable[int] = (),
) -> int:
    """Start a program in a new session, and return its pid.

    It works like vfork: nothing is copied, and other threads do not matter.

    Args:
        files: These become its stdin, stdout, stderr.
        default_signals: These are not ignored by the program, though we ignore them.

    Raises OSError.
    """
    actions = _Opaque()
    pid = ctypes.c_int()
    variables = [f"{name}={value}" for name, value in environment.items()]
    _LIBC.posix_spawn_file_actions_init(actions)
    try:
        for descriptor, file in enumerate(files):
            _LIBC.posix_spawn_file_actions_adddup2(actions, file, descriptor)
        error = _LIBC.posix_spawn(
            ctypes.byref(pid),
            _strings([path])[0],
            actions,
            _attributes(tuple(default_signals)),
            _strings(arguments),
            _strings(variables),
        )
    finally:
        _LIBC.posix_spawn_file_actions_destroy(actions)
    if error:
        raise OSError(error, os.strerror(error), path)
    return pid.value


@cache
def _attributes(default_signals: tuple[int, ...]) -> ctypes.Array[ctypes.c_uint64]:
    signals = _Opaque()
    attributes = _Opaque()
    _LIBC.sigemptyset(signals)
    for number in default_signals:
        _LIBC.sigaddset(signals, int(number))
    _LIBC.posix_spawnattr_init(attributes)
    _LIBC.posix_spawnattr_setflags(attributes, ctypes.c_short(_SPAWN_SETSID | _SPAWN_SETSIGDEF))
    _LIBC.posix_spawnattr_setsigdefault(attributes, signals)
    return attributes


def _find_number(name: str, numbers: Mapping[str, int]) -> int:
    """Return the number of a system call, given those on 64-bit processors. Raises OSError."""
    number = numbers.get(os.uname().machine)
    if number is None or ctypes.sizeof(ctypes.c_long) != 8:
        raise OSError(errno.ENOSYS, f"the number of {name}(2) is unknown for this processor")
    return number


def _syscall(number: int, *arguments: int) -> int:
    return _check(_LIBC.syscall(*map(ctypes.c_long, (number, *arguments))))


def _check(result: int) -> int:
    if result == -1:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
    return result


def encode_strings(texts: Sequence[str]) -> list[bytes]:
    """Return strings as the kernel takes them. Raise ValueError if one contains a null byte."""
    if not texts:
        return []
    encoded = os.fsencode("\0".join(texts)).split(b"\0")
    if len(encoded) != len(texts):
        raise ValueError("embedded null byte")
    return encoded


def _strings(texts: Sequence[str]) -> ctypes.Array[ctypes.c_char_p]:
    """Return a C array of the strings. Raises ValueError."""
    return (ctypes.c_char_p * (len(texts) + 1))(*encode_strings(texts))


def sync_whole(file: int) -> None:
    """Sync the file system of a file. Raises OSError for any write error since that was opened."""
    _check(_LIBC.syncfs(file))
