"""Tests in a child process whether the kernel allows an irreversible action."""

import os
from collections.abc import Callable


def try_in_child(action: Callable[[], None]) -> str | None:
    """Run `action` in a child, and return the message of its OSError, or None if it succeeds."""
    read_end, write_end = os.pipe()
    child = os.fork()
    if child == 0:
        why = "the test failed unexpectedly"
        try:
            action()
            why = ""
        except OSError as error:
            why = str(error)
        finally:
            os.write(write_end, why.encode())
            os._exit(0)
    os.close(write_end)
    os.waitpid(child, 0)
    why = os.read(read_end, 4096).decode()
    os.close(read_end)
    return why or None
