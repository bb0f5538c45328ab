"""Allows for a SIGTERM that reaches the tasks a moment before it reaches their agent.

Slurm with `proctrack/linuxproc` signals every process of an allocation, one after the other. A task
that handles the signal may exit with any code, even with 0, although its work is not finished. So
the agent holds exits back. If its own signal arrives meanwhile, they belong to its stop.
"""

import signal
from typing import Final

from trimast.agent.core.events import ProcessExited

HOLD_MAX_S: Final = 1.0
HOLD_FRACTION: Final = 0.02
"""The hold as a share of the task's run time, which bounds the cost in throughput."""


def hold_of_exit_s(exited: ProcessExited) -> float:
    """Return for how many seconds to hold back an exit that the agent has not caused."""
    if exited.signal == signal.SIGTERM or exited.exit_code == 128 + signal.SIGTERM:
        return HOLD_MAX_S
    return min(HOLD_MAX_S, HOLD_FRACTION * exited.summary.run_ms / 1000)
