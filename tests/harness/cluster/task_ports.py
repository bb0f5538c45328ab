"""Gives each process of pytest ports of its own for tasks: their clusters run side by side."""

import socket
from contextlib import suppress
from typing import Final

FIRST: Final = 61_000
"""The first port. It is above those of outgoing connections, `free_ports` and `trimast up`."""
PORTS: Final = 100
RANGES: Final = 45


def claim_ports() -> str:
    """Claim a range of ports, such as 61000-61099.

    A process has a range while it holds a name, which the kernel frees when the process exits. With
    more processes than ranges, the last range is shared.
    """
    claim = socket.socket(socket.AF_UNIX)
    for first in range(FIRST, FIRST + RANGES * PORTS, PORTS):
        with suppress(OSError):
            claim.bind(f"\0trimast-task-ports-{first}")
            break
    claim.detach()
    return f"{first}-{first + PORTS - 1}"


TASK_PORTS: Final = claim_ports()
