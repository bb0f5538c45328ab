"""Shows this process the system calls of its descendants before they run. It refuses none.

Source: seccomp_unotify(2), linux/seccomp.h and linux/bpf_common.h.
"""

import ctypes
import errno
import fcntl
import mmap
import os
import struct
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple, NoReturn

from trimast.process.system_calls import add_seccomp_filter, memfd_create, read_linux_version

# The offsets in a `struct seccomp_data`, on a little-endian processor.
NUMBER: Final = 0
ARCHITECTURE: Final = 4
SECOND_ARGUMENT: Final = 24

_INSTRUCTION: Final = struct.Struct("=HBBI")
_LOAD_WORD: Final = 0x20
_AND: Final = 0x54
_SKIP_UNLESS_EQUAL: Final = 0x15
_RETURN: Final = 0x06
_NOTIFY: Final = 0x7FC00000
_ALLOW: Final = 0x7FFF0000

_NEW_LISTENER: Final = 8
_SPEC_ALLOW: Final = 4
"""Without this flag, a filter turns on slow defenses against Spectre before Linux 5.16."""
_WAIT_KILLABLE_RECV: Final = 32
"""With this flag, a signal interrupts a call only until the listener has received it."""
_LINUX_WITH_KILLABLE_WAIT: Final = (5, 19)

_NOTIFICATION: Final = struct.Struct("=QI4xII8x6Q")
_RESPONSE: Final = struct.Struct("=Q12xI")
_IOCTL_RECEIVE: Final = 0xC0502100
_IOCTL_SEND: Final = 0xC0182101
_FLAG_CONTINUE: Final = 1
_LINUX_MIN: Final = (5, 5)
"""Earlier kernels stop a call, but cannot let it continue."""
_LIBC: Final = ctypes.CDLL(None, use_errno=True)


class Condition(NamedTuple):
    """The value that the masked bits of a word of a call must have."""

    offset: int
    value: int
    mask: int = 0xFFFFFFFF


class Call(NamedTuple):
    thread_id: int
    number: int
    architecture: int
    arguments: Sequence[int]


class CallListener:
    """Stops the matching calls of this thread and its later descendants until they are observed.

    The process that creates it serves it first, and one of its forks takes over if it dies. When
    they are all gone, the matching calls fail with ENOSYS.

    Args:
        rules: A call matches if it meets all conditions of one rule.

    Raises:
        OSError: The kernel refuses the filter, which is then not installed.
    """

    def __init__(self, rules: Iterable[Sequence[Condition]]) -> None:
        version = read_linux_version()
        if version < _LINUX_MIN:
            raise OSError(errno.ENOSYS, "observing system calls needs Linux 5.5")
        self._shared_file = memfd_create("seccomp")
        os.ftruncate(self._shared_file, _NOTIFICATION.size)
        # The kernel delivers each call only once. A successor finds it in this shared memory.
        self._notification = mmap.mmap(self._shared_file, _NOTIFICATION.size)
        fcntl.lockf(self._shared_file, fcntl.LOCK_EX)
        program = [instruction for rule in rules for instruction in _assemble_rule(rule)]
        program.append(_assemble(_RETURN, _ALLOW))
        flags = _NEW_LISTENER | _SPEC_ALLOW
        if version >= _LINUX_WITH_KILLABLE_WAIT:
            flags |= _WAIT_KILLABLE_RECV
        self._listener = add_seccomp_filter(program, flags)

    def serve(self, observe: Callable[[Call], None]) -> NoReturn:
        """Wait until no other process serves, and then pass each call to a function."""
        fcntl.lockf(self._shared_file, fcntl.LOCK_EX)
        buffer = (ctypes.c_char * _NOTIFICATION.size).from_buffer(self._notification)
        while True:
            fields = _NOTIFICATION.unpack(self._notification)
            call_id, thread_id, number, architecture, *arguments = fields
            if number and architecture:
                observe(Call(thread_id, number, architecture, arguments))
                self._resume(call_id)
            self._notification[:] = bytes(_NOTIFICATION.size)
            # `fcntl.ioctl` would receive into a private copy. A signal leaves the buffer empty.
            _LIBC.ioctl(self._listener, ctypes.c_ulong(_IOCTL_RECEIVE), buffer)

    def _resume(self, call_id: int) -> None:
        response = _RESPONSE.pack(call_id, _FLAG_CONTINUE)
        # Other errors mean that a signal has cancelled the call, or that it has resumed already.
        while _LIBC.ioctl(self._listener, ctypes.c_ulong(_IOCTL_SEND), response):
            if ctypes.get_errno() != errno.EINTR:
                return


def _assemble_rule(conditions: Sequence[Condition]) -> list[bytes]:
    code = [_assemble(_RETURN, _NOTIFY)]
    for offset, value, mask in reversed(conditions):
        skip = _assemble(_SKIP_UNLESS_EQUAL, value, skipped=len(code))
        code = [_assemble(_LOAD_WORD, offset), _assemble(_AND, mask), skip, *code]
    return code


def _assemble(operation: int, operand: int, skipped: int = 0) -> bytes:
    return _INSTRUCTION.pack(operation, 0, skipped, operand)
