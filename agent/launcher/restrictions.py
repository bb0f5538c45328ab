"""Drops the privileges and limits the resources of a task's process before its program starts.

Nearly all of this happens in the new process while it is still root; see `fork.py`.
"""

import contextlib
import ctypes
import os
import resource
from collections.abc import Iterable
from typing import Any, Final

from trimast.agent.launcher.messages import Restrictions

USUAL_CAPABILITIES: Final = (0, 1, 3, 4, 5, 6, 7, 8, 10, 18, 31)
"""The default capabilities by number; `agent/runtime/isolation.py` has their names."""
_CAPBSET_DROP: Final = 24
_SET_NO_NEW_PRIVS: Final = 38
_CAPSET_VERSION_3: Final = 0x20080522
_KEYCTL: Final = {"x86_64": 250, "aarch64": 219}.get(os.uname().machine)
"""The number of the system call."""
_JOIN_SESSION_KEYRING: Final = 1
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
# Look the functions up once, because a forked process copies every page that it touches.
_prctl = _LIBC.prctl
_capset = _LIBC.capset
_syscall = _LIBC.syscall
with open("/proc/sys/kernel/cap_last_cap", "rb") as _file:
    _LAST_CAPABILITY: Final = int(_file.read())


class _Header(ctypes.Structure):
    _fields_ = (("version", ctypes.c_uint32), ("pid", ctypes.c_int))


class _Sets(ctypes.Structure):
    _fields_ = (
        ("effective", ctypes.c_uint32),
        ("permitted", ctypes.c_uint32),
        ("inheritable", ctypes.c_uint32),
    )


def limit_resources(restrictions: Restrictions) -> None:
    """Apply the rlimits, or raise OSError or ValueError."""
    for number, soft, hard in restrictions.rlimits:
        if soft is None:
            soft = resource.RLIM_INFINITY
        if hard is None:
            hard = resource.RLIM_INFINITY
        resource.setrlimit(number, (soft, hard))


def limit_rss(pid: int, rss_bytes: int) -> None:
    """Lower RLIMIT_RSS of a process (0 is this one). The kernel does not enforce that limit."""
    if rss_bytes:
        # The limit may already be lower, or the process may have exited.
        with contextlib.suppress(OSError):
            resource.prlimit(pid, resource.RLIMIT_RSS, (rss_bytes, rss_bytes))


def limit_capabilities(capabilities: Iterable[int] | None) -> None:
    """Reduce the bounding set to `capabilities`, unless that is None. Raises OSError.

    The bounding set is per thread, and a new process inherits it from the thread that started it.
    """
    if capabilities is None or os.geteuid() != 0:
        return
    for number in range(_LAST_CAPABILITY + 1):
        if number not in capabilities:
            _call(_prctl, _CAPBSET_DROP, number, 0, 0, 0)


def drop_privileges(restrictions: Restrictions) -> None:
    """Drop the remaining privileges, as the last step after switching users. Raises OSError."""
    kept = restrictions.capabilities
    if kept is not None and os.geteuid() == 0:
        _keep_only(kept)
    if restrictions.no_new_privs:
        set_no_new_privs()


def set_no_new_privs() -> None:
    """Set no_new_privs, so that setuid programs grant this thread nothing. Raises OSError."""
    _call(_prctl, _SET_NO_NEW_PRIVS, 1, 0, 0, 0)


def leave_keyring() -> None:
    """Give this process its own session keyring.

    In the keyring inherited from the agent, tasks of all users could read each other's keys.
    Containers often forbid this call, but then they also forbid all other key operations.
    """
    if _KEYCTL is not None:
        _syscall(ctypes.c_long(_KEYCTL), ctypes.c_long(_JOIN_SESSION_KEYRING), None)


def _keep_only(kept: Iterable[int]) -> None:
    mask = sum(1 << number for number in set(kept) if number <= _LAST_CAPABILITY)
    halves = [_Sets(half, half, 0) for half in (mask & 0xFFFFFFFF, mask >> 32)]
    data = (_Sets * 2)(*halves)
    _call(_capset, ctypes.byref(_Header(_CAPSET_VERSION_3, 0)), data)


def _call(function: Any, *arguments: Any) -> None:
    if function(*arguments) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{function.__name__}: {os.strerror(number)}")
