"""Adopts the processes whose parents the tests have killed."""

import ctypes
import os
import threading
import time
from typing import Final, NoReturn

_PR_SET_CHILD_SUBREAPER: Final = 36


def adopt_orphans() -> None:
    """Make this process the parent of each descendant that loses its own."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def reap_orphans() -> None:
    """From now on, reap each orphan when it exits. The exit codes of all children are lost.

    A launcher waits for the zombies of a task, and the first process of a container may reap them
    late or never.
    """
    adopt_orphans()
    threading.Thread(target=_reap_forever, daemon=True).start()


def _reap_forever() -> NoReturn:
    while True:
        try:
            os.wait()
        except ChildProcessError:
            time.sleep(0.1)
