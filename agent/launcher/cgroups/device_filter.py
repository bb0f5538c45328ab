"""Denies a v2 cgroup access to devices, for which v2 has no control file.

Instead, the kernel runs a BPF program whenever a process of the cgroup opens a device. The program
stays attached until the cgroup is removed, so it outlives the launcher.

Source: Documentation/admin-guide/cgroup-v2.rst of Linux, "Device controller", and bpf(2).
"""

import ctypes
import os
import struct
import sys
from collections.abc import Iterable
from typing import Final

from agent.launcher.cgroups.contract import Device
from trimast.edge.system_calls import bpf

# From linux/bpf.h.
_PROG_LOAD: Final = 5
_PROG_ATTACH: Final = 8
_PROG_TYPE_CGROUP_DEVICE: Final = 15
_CGROUP_DEVICE: Final = 6
_ALLOW_MULTI: Final = 2
"""The programs of parent and child cgroups also run, and each of them can deny access."""
_DEV_CHAR: Final = 2

# Operations: RFC 9669, "BPF Instruction Set Architecture".
_LOAD_WORD: Final = 0x61
_AND: Final = 0x57
_SKIP_IF_NOT: Final = 0x55
_SET: Final = 0xB7
_EXIT: Final = 0x95

# Registers.
_RESULT, _REQUEST, _KIND, _MAJOR, _MINOR = range(5)


def close_devices(cgroup: int, devices: Iterable[Device]) -> None:
    """Deny access to devices, given the open directory of a cgroup. Raises OSError."""
    code = _program(devices)
    instructions, licence = ctypes.create_string_buffer(b"".join(code)), ctypes.c_char()
    addresses = map(ctypes.addressof, (instructions, licence))
    program = bpf(_PROG_LOAD, struct.pack("=IIQQ", _PROG_TYPE_CGROUP_DEVICE, len(code), *addresses))
    try:
        bpf(_PROG_ATTACH, struct.pack("=IIII", cgroup, program, _CGROUP_DEVICE, _ALLOW_MULTI))
    finally:
        os.close(program)


def _program(devices: Iterable[Device]) -> list[bytes]:
    """Return a program that takes a `struct bpf_cgroup_dev_ctx` and returns 0 to deny access."""
    code = [
        _instruction(_LOAD_WORD, _KIND, source=_REQUEST, offset=0),
        _instruction(_AND, _KIND, value=0xFFFF),  # The upper half says how it is opened.
        _instruction(_LOAD_WORD, _MAJOR, source=_REQUEST, offset=4),
        _instruction(_LOAD_WORD, _MINOR, source=_REQUEST, offset=8),
    ]
    for major, minor in devices:
        code += [
            _instruction(_SKIP_IF_NOT, _KIND, value=_DEV_CHAR, offset=4),
            _instruction(_SKIP_IF_NOT, _MAJOR, value=major, offset=3),
            _instruction(_SKIP_IF_NOT, _MINOR, value=minor, offset=2),
            *_return(0),
        ]
    return [*code, *_return(1)]


def _return(value: int) -> tuple[bytes, bytes]:
    return _instruction(_SET, _RESULT, value=value), _instruction(_EXIT, 0)


def _instruction(
    operation: int, target: int, *, source: int = 0, offset: int = 0, value: int = 0
) -> bytes:
    registers = source << 4 | target if sys.byteorder == "little" else target << 4 | source
    return struct.pack("=BBhi", operation, registers, offset, value)
