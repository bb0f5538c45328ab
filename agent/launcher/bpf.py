"""Assembles and loads the launcher's few eBPF programs, which need no compiler.

Source: bpf(2), and RFC 9669, "BPF Instruction Set Architecture".
"""

import ctypes
import struct
import sys
from typing import Final

from trimast.process.system_calls import bpf

LOAD_WORD: Final = 0x61
SET: Final = 0xB7
AND: Final = 0x57
SKIP_IF_NOT: Final = 0x55
SKIP_IF_WORD_IS_NOT: Final = 0x56
ATOMIC_ADD: Final = 0xDB
_LOAD_IMMEDIATE: Final = 0x18
_EXIT: Final = 0x95

_RESULT_REGISTER: Final = 0
_PSEUDO_MAP_VALUE: Final = 2
_PROG_LOAD: Final = 5


def load_program(program_type: int, code: list[bytes]) -> int:
    """Return the descriptor of a program that the kernel has verified. Raises OSError."""
    instructions = ctypes.create_string_buffer(b"".join(code))
    licence = ctypes.c_char()
    addresses = map(ctypes.addressof, (instructions, licence))
    return bpf(_PROG_LOAD, struct.pack("=IIQQ", program_type, len(code), *addresses))


def assemble(
    operation: int, target: int, *, source: int = 0, offset: int = 0, value: int = 0
) -> bytes:
    """Return one instruction. `target` and `source` are the numbers of registers."""
    if sys.byteorder == "little":
        registers = source << 4 | target
    else:
        registers = target << 4 | source
    return struct.pack("=BBhi", operation, registers, offset, value)


def assemble_return(value: int) -> tuple[bytes, bytes]:
    return assemble(SET, _RESULT_REGISTER, value=value), assemble(_EXIT, 0)


def assemble_address(target: int, array: int) -> tuple[bytes, bytes]:
    """Return the instructions that load the address of the only value in an open array map."""
    return assemble(_LOAD_IMMEDIATE, target, source=_PSEUDO_MAP_VALUE, value=array), assemble(0, 0)
