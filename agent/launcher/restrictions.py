"""Drops the privileges and limits the resources of a task's process before its program starts.

Nearly all of this happens in the new process while it is still root; see `fork.py`.
"""

import contextlib
import ctypes
import os
import resource
import struct
from collections.abc import Iterable
from typing import Any, Final

from trimast.agent.launcher.messages import Restrictions

CAPBSET_DROP: Final = 24
SET_NO_NEW_PRIVS: Final = 38
_CAPSET_VERSION_3: Final = 0x20080522
_KEYCTL: Final = {"x86_64": 250, "aarch64": 219}.get(os.uname().machine)
"""The number of the system call."""
JOIN_SESSION_KEYRING: Final = 1
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
# Look the functions up once, because a forked process copies every page that it touches.
_prctl = _LIBC.prctl
_capset = _LIBC.capset
_syscall = _LIBC.syscall
with open("/proc/sys/kernel/cap_last_cap", "rb") as _file:
    _LAST_CAPABILITY: Final = int(_file.read())


def limit_resources(restrictions: Restrictions) -> None:
    """Apply the rlimits, or raise OSError or ValueError."""
    for number, soft, hard in restrictions.rlimits:
        if soft is None:
            soft = resource.RLIM_INFINITY
        if hard is None:
            hard = resource.RLIM_INFINITY
        resource.setrlimit(number, (soft, hard))


def limit_rss(rss_bytes: int) -> None:
    """Lower RLIMIT_RSS, unless it is lower already. The kernel does not enforce that limit."""
    if rss_bytes:
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_RSS, (rss_bytes, rss_bytes))


def limit_capabilities(capabilities: Iterable[int] | None) -> None:
    """Reduce the bounding set to `capabilities`, unless that is None. Raises OSError."""
    for number in list_dropped(capabilities):
        _call(_prctl, CAPBSET_DROP, number, 0, 0, 0)


def list_dropped(kept: Iterable[int] | None) -> list[int]:
    """Return the capabilities to remove from the bounding set. Only root can do that."""
    if kept is None or os.geteuid() != 0:
        return []
    return sorted(set(range(_LAST_CAPABILITY + 1)).difference(kept))


def drop_privileges(restrictions: Restrictions) -> None:
    """Drop the remaining privileges, as the last step after switching users. Raises OSError."""
    kept = restrictions.capabilities
    if kept is not None and os.geteuid() == 0:
        header, sets = map(ctypes.create_string_buffer, pack_capabilities(kept))
        _call(_capset, header, sets)
    if restrictions.no_new_privs:
        _call(_prctl, SET_NO_NEW_PRIVS, 1, 0, 0, 0)


def leave_keyring() -> None:
    """Give this process its own session keyring.

    In the keyring inherited from the agent, tasks of all users could read each other's keys.
    Containers often forbid this call, but then they also forbid all other key operations.
    """
    if _KEYCTL is not None:
        _syscall(ctypes.c_long(_KEYCTL), ctypes.c_long(JOIN_SESSION_KEYRING), None)


def pack_capabilities(kept: Iterable[int]) -> tuple[bytes, bytes]:
    """Return the two arguments of capset(2) that keep only these capabilities."""
    mask = sum(1 << number for number in set(kept) if number <= _LAST_CAPABILITY)
    high, low = divmod(mask, 1 << 32)
    # Each half has the effective, the permitted and the inheritable set.
    return struct.pack("Ii", _CAPSET_VERSION_3, 0), struct.pack("6I", low, low, 0, high, high, 0)


def _call(function: Any, *arguments: Any) -> None:
    if function(*arguments) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{function.__name__}: {os.strerror(number)}")
