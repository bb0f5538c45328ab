"""Assembles and loads the eBPF program that closes devices, which needs no compiler.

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
_EXIT: Final = 0x95

_RESULT_REGISTER: Final = 0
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
