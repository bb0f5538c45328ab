"""Programs that keep a deleted file in use, most without an entry in /proc/PID/fd."""

from pathlib import Path
from typing import Final

_PROGRAM: Final = """
import ctypes, os, socket, sys, tempfile, threading
libc = ctypes.CDLL(None)
with tempfile.TemporaryFile(dir=".") as file:
    os.posix_fallocate(file.fileno(), 0, {size_bytes})
{hold}
print("held", flush=True)
sys.stdin.read()
"""
_REGISTER: Final = """
    SETUP, REGISTER, REGISTER_FILES = 425, 427, 2
    ring = libc.syscall(SETUP, 1, ctypes.create_string_buffer(120))
    files = (ctypes.c_int * 1)(file.fileno())
    assert libc.syscall(REGISTER, ring, REGISTER_FILES, files, 1) == 0
"""
HOLDERS: Final = {
    "descriptor": """
    os.dup(file.fileno())
    """,
    "mapping": """
    PROT_READ, MAP_SHARED = 1, 1
    assert libc.mmap(None, 4096, PROT_READ, MAP_SHARED, file.fileno(), None) != -1
    """,
    "undumpable": """
    PR_SET_DUMPABLE = 4
    os.dup(file.fileno())
    assert libc.prctl(PR_SET_DUMPABLE, None) == 0
    """,
    "socket": """
    sender, receiver = socket.socketpair()
    socket.send_fds(sender, [b"x"], [file.fileno()])
    """,
    "thread": """
    CLONE_FILES = 0x400
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    assert libc.unshare(CLONE_FILES) == 0
    """,
    "ring": _REGISTER,
    "mapped-ring": f"""{_REGISTER}
    PROT_READ, MAP_SHARED = 1, 1
    assert libc.mmap(None, 4096, PROT_READ, MAP_SHARED, ring, None) != -1
    os.close(ring)
    """,
}


def write_holder(directory: Path, holder: str, size_bytes: int) -> Path:
    """Return a Python program that prints a line, and holds its file until its input ends."""
    program = directory / "holder.py"
    program.write_text(_PROGRAM.format(size_bytes=size_bytes, hold=HOLDERS[holder]))
    return program
