"""A tiny program that executes a list of system calls, which it reads from a socket.

It prepares the process of a task in the place of a forked launcher. It has no C library, so no
variable or file can influence it while it is root. It is so small that its machine code is in this
file, and installing Trimast needs no compiler. See docs/decisions/0007-the-launcher.md.

A step in its memory has eight words: the number of a system call, five arguments, the result, and
the address of the step that follows an error. Otherwise, the next step follows. The program begins
with two steps: read more steps over the second one, and exit. So it only exits if the socket closes
first. A message is received whole or not at all.

Source of the file format: elf(5).
"""

import os
import signal
import struct
from array import array
from collections.abc import Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

NAME: Final = "trampoline"
CHANNEL: Final = 3
"""The trampoline's descriptor of its socket."""
MESSAGE_BYTES_MAX: Final = 128 * 1024
"""This fits into the default buffer of a socket, so sending never blocks."""
NOT_STARTED: Final = signal.SIGSTKFLT
"""Ends a process that has not become its task. Linux never sends it, whereas programs use every
exit code."""
SIGNAL_IGNORED: Final = 127
"""The exit code if that signal has no effect, as in the first process of a pid namespace."""

_CODE_ADDRESS: Final = 0x400000
_DATA_ADDRESS: Final = 0x500000
_OWN_GROUP: Final = 0
"""As a pid, it names only the trampoline, which leads a new session."""
_STEPS_OFFSET: Final = 0x200
_STEP_WORDS: Final = 8
_STEP_BYTES: Final = 8 * _STEP_WORDS
_RESULT: Final = 6
"""The position of the result in a step."""
_MESSAGE_ADDRESS: Final = _DATA_ADDRESS + _STEPS_OFFSET + _STEP_BYTES


class Processor(NamedTuple):
    """An architecture of Linux, with its `e_machine` and its numbers of system calls.

    Attributes:
        code: The bytes of each instruction as hexadecimal digits, and its assembly language.
    """

    machine: int
    code: Sequence[tuple[str, str]]
    calls: dict[str, int]


PROCESSORS: Final = {
    "x86_64": Processor(
        machine=62,
        code=(
            ("bb00025000", "   mov ebx, 0x500200"),
            ("488b03", "    0: mov rax, [rbx]"),
            ("488b7b08", "     mov rdi, [rbx + 8]"),
            ("488b7310", "     mov rsi, [rbx + 16]"),
            ("488b5318", "     mov rdx, [rbx + 24]"),
            ("4c8b5320", "     mov r10, [rbx + 32]"),
            ("4c8b4328", "     mov r8, [rbx + 40]"),
            ("0f05", "         syscall"),
            ("48894330", "     mov [rbx + 48], rax"),
            ("4883c340", "     add rbx, 64"),
            ("4885c0", "       test rax, rax"),
            ("480f485bf8", "   cmovs rbx, [rbx - 8]"),
            ("ebd5", "         jmp 0b"),
        ),
        calls={
            "capset": 126,
            "chdir": 80,
            "close": 3,
            "execve": 59,
            "exit_group": 231,
            "faccessat": 269,
            "fcntl": 72,
            "keyctl": 250,
            "kill": 62,
            "openat": 257,
            "prctl": 157,
            "prlimit64": 302,
            "read": 0,
            "setgroups": 116,
            "setresgid": 119,
            "setresuid": 117,
            "umask": 95,
            "unshare": 272,
            "write": 1,
        },
    ),
    "aarch64": Processor(
        machine=183,
        code=(
            ("130aa0d2", "   mov x19, 0x500000"),
            ("73020891", "   add x19, x19, 0x200"),
            ("680240a9", "0: ldp x8, x0, [x19]"),
            ("610a41a9", "   ldp x1, x2, [x19, 16]"),
            ("631242a9", "   ldp x3, x4, [x19, 32]"),
            ("010000d4", "   svc 0"),
            ("601a00f9", "   str x0, [x19, 48]"),
            ("73020191", "   add x19, x19, 64"),
            ("40ffffb6", "   tbz x0, 63, 0b"),
            ("73825ff8", "   ldur x19, [x19, -8]"),
            ("f8ffff17", "   b 0b"),
        ),
        calls={
            "capset": 91,
            "chdir": 49,
            "close": 57,
            "execve": 221,
            "exit_group": 94,
            "faccessat": 48,
            "fcntl": 25,
            "keyctl": 219,
            "kill": 129,
            "openat": 56,
            "prctl": 167,
            "prlimit64": 261,
            "read": 63,
            "setgroups": 159,
            "setresgid": 149,
            "setresuid": 147,
            "umask": 166,
            "unshare": 97,
            "write": 64,
        },
    ),
}


class OnError(Enum):
    ABORT = auto()
    CONTINUE = auto()
    SKIP_NEXT = auto()


Argument = int | bytes | tuple[bytes, ...]
"""A number, a pointer to bytes that end with a null byte, or an array of such pointers."""


class Step(NamedTuple):
    """A system call with up to five arguments.

    Attributes:
        path: The file to name in the message of an error, or "" for none.
    """

    call: str
    arguments: tuple[Argument, ...]
    on_error: OnError = OnError.ABORT
    path: str = ""


def build_program(processor: Processor) -> bytes:
    """Return the trampoline as a static ELF executable."""
    code = b"".join(bytes.fromhex(digits) for digits, _ in processor.code)
    read = (processor.calls["read"], CHANNEL, _MESSAGE_ADDRESS, MESSAGE_BYTES_MAX, 0, 0, 0)
    die = (processor.calls["kill"], _OWN_GROUP, NOT_STARTED, 0, 0, 0, 0)
    leave = (processor.calls["exit_group"], SIGNAL_IGNORED, 0, 0, 0, 0, 0, 0)
    steps = struct.pack(
        "<24q", *read, _MESSAGE_ADDRESS, *die, _MESSAGE_ADDRESS + _STEP_BYTES, *leave
    )
    size = _STEPS_OFFSET + len(steps)
    load, stack = 1, 0x6474E551
    executable, writable = 4 | 1, 4 | 2
    # The type, permissions, offset, two addresses, sizes in the file and in memory, and alignment.
    segment = struct.Struct("<2I6Q")
    segments = [
        segment.pack(load, executable, 0, _CODE_ADDRESS, 0, size, size, 1 << 16),
        segment.pack(load, writable, 0, _DATA_ADDRESS, 0, size, size + MESSAGE_BYTES_MAX, 1 << 16),
        segment.pack(stack, writable, 0, 0, 0, 0, 0, 0),
    ]
    header = struct.Struct("<16s2HI3QI6H")
    entry = _CODE_ADDRESS + header.size + len(segments) * segment.size
    identity = (b"\x7fELF\x02\x01\x01", 2, processor.machine, 1)  # A 64-bit executable, version 1.
    layout = (entry, header.size, 0, 0, header.size, segment.size, len(segments), 0, 0, 0)
    beginning = header.pack(*identity, *layout) + b"".join(segments) + code
    return beginning.ljust(_STEPS_OFFSET, b"\0") + steps


def encode_steps(processor: Processor, steps: Sequence[Step]) -> bytes:
    """Return the message for some steps, which may exceed `MESSAGE_BYTES_MAX`.

    After the last step, or one that aborts, the trampoline sends the steps back with their
    results, and ends by `NOT_STARTED`.
    """
    steps_bytes = len(steps) * _STEP_BYTES
    report_address = _MESSAGE_ADDRESS + steps_bytes
    ending = (
        Step("write", (CHANNEL, _MESSAGE_ADDRESS, steps_bytes), OnError.CONTINUE),
        Step("kill", (_OWN_GROUP, NOT_STARTED), OnError.CONTINUE),
        Step("exit_group", (SIGNAL_IGNORED,)),
    )
    data = _Data(report_address + len(ending) * _STEP_BYTES)
    words: list[int] = []
    next_address = _MESSAGE_ADDRESS
    for call, arguments, on_error, _ in (*steps, *ending):
        next_address += _STEP_BYTES
        row = [processor.calls[call], 0, 0, 0, 0, 0, 0, report_address]
        for position, argument in enumerate(arguments, start=1):
            row[position] = argument if isinstance(argument, int) else data.add(argument)
        if on_error is OnError.CONTINUE:
            row[-1] = next_address
        elif on_error is OnError.SKIP_NEXT:
            row[-1] = next_address + _STEP_BYTES
        words += row
    return array("q", words).tobytes() + data.content


def list_errors(steps: Sequence[Step], report: bytes) -> list[tuple[Step, int]]:
    """Return the steps that have failed according to a report, each with its errno."""
    results = array("q", report)[_RESULT::_STEP_WORDS]
    return [(step, -result) for step, result in zip(steps, results, strict=False) if result < 0]


def is_trampoline(pid: int) -> bool:
    """Return whether a process still runs the trampoline. Raises OSError."""
    with open(f"/proc/{pid}/cmdline", "rb") as file:
        return file.read() == os.fsencode(NAME) + b"\0"


class _Data:
    """The values to which the arguments of a message point. Equal ones are stored once."""

    def __init__(self, address: int) -> None:
        self.content = bytearray()
        self._address = address
        self._addresses: dict[Argument, int] = {}

    def add(self, value: bytes | tuple[bytes, ...]) -> int:
        """Store a value, and return its address in the trampoline."""
        if value in self._addresses:
            return self._addresses[value]
        if isinstance(value, bytes):
            address = self._append(value)
        else:
            pointers = array("q", [self._append(b"\0".join(value))])
            for string in value:
                pointers.append(pointers[-1] + len(string) + 1)
            pointers[-1] = 0
            address = self._append(pointers.tobytes())
        self._addresses[value] = address
        return address

    def _append(self, value: bytes) -> int:
        address = self._address + len(self.content)
        # The padding ends the string, and aligns the next value.
        self.content += value + bytes(8 - len(value) % 8)
        return address
