"""Gives each process of pytest task ports and addresses of its own: clusters run side by side."""

import itertools
import socket
from contextlib import suppress
from typing import Final

FIRST: Final = 61_000
"""The first port. It is above those of outgoing connections, `free_ports` and `trimast up`."""
PORTS: Final = 100
RANGES: Final = 45


def _claim_range() -> int:
    """Return the number of a range that no other process has.

    A process has a range while it holds a name, which the kernel frees when the process exits. With
    more processes than ranges, the last range is shared.
    """
    claim = socket.socket(socket.AF_UNIX)
    for number in range(RANGES):
        with suppress(OSError):
            claim.bind(f"\0trimast-task-ports-{FIRST + number * PORTS}")
            break
    claim.detach()
    return number


_RANGE: Final = _claim_range()
_FIRST_PORT: Final = FIRST + _RANGE * PORTS
TASK_PORTS: Final = f"{_FIRST_PORT}-{_FIRST_PORT + PORTS - 1}"
_SUBNETS: Final = itertools.cycle(range(256))


def claim_network() -> str:
    """Return a prefix of loopback addresses that no other cluster has, such as 127.100.3."""
    return f"127.{100 + _RANGE}.{next(_SUBNETS)}"
