"""Makes the walk of a directory tree last as long as a test wants, like millions of files would."""

import ctypes
import os
import select
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_FAN_CLOEXEC: Final = 0x1
_FAN_CLASS_CONTENT: Final = 0x4
_FAN_MARK_ADD: Final = 0x1
_FAN_OPEN_PERM: Final = 0x1_0000
_FAN_ONDIR: Final = 0x4000_0000
_AT_FDCWD: Final = -100


@contextmanager
def stall_directory(directory: Path) -> Iterator[Callable[[], bool]]:
    """Block whoever opens a directory, and yield a function that says whether anybody waits.

    The kernel asks for permission (fanotify(7)), and grants it when the group is closed.
    """
    group = _LIBC.fanotify_init(_FAN_CLOEXEC | _FAN_CLASS_CONTENT, os.O_RDONLY)
    if group < 0:
        pytest.skip("only root can use fanotify")
    try:
        mask = ctypes.c_uint64(_FAN_OPEN_PERM | _FAN_ONDIR)
        if _LIBC.fanotify_mark(group, _FAN_MARK_ADD, mask, _AT_FDCWD, bytes(directory)):
            raise OSError(ctypes.get_errno(), "fanotify_mark has failed", directory)
        poll = select.poll()
        poll.register(group, select.POLLIN)
        yield lambda: bool(poll.poll(0))
    finally:
        os.close(group)
