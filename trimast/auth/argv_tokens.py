"""Removes tokens and recovery keys from this process's command line, which `ps` shows to all."""

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

_TOKEN: Final = re.compile(rb"trimast1-(?!s)[a-zA-Z]-[a-z2-7]+|AGE-SECRET-KEY-1[0-9A-Z]+")
"""The letter `s` marks the address for single sign-on, which is no secret."""
_ARG_START: Final = 48
"""The field of /proc/PID/stat with the address of the arguments: see proc_pid_stat(5)."""


def hide_tokens() -> bool:
    """Overwrite any tokens, and return whether there was one. It may already have been read."""
    line = Path("/proc/self/cmdline").read_bytes()
    hidden = _TOKEN.sub(lambda found: b"x" * len(found[0]), line)
    if hidden == line:
        return False
    # The second field is the name of the program in brackets, and may have spaces.
    fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
    with suppress(OSError), Path("/proc/self/mem").open("r+b", buffering=0) as memory:
        memory.seek(int(fields[_ARG_START - 3]))
        memory.write(hidden)
    return True
