"""Raises the scheduling priority of a process that other work crowds out."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog

log = structlog.get_logger(__name__)

_WAIT_MAX_S: Final = 0.1
_NICE: Final = -15
"""A thread with this value gets the CPU time of 28 ordinary ones."""


class CpuPriority:
    """Raises the priority once, unless the operator has chosen one."""

    def __init__(self) -> None:
        self._is_settled = False

    def on_cpu_wait(self, wait_s: float) -> None:
        if self._is_settled or wait_s <= _WAIT_MAX_S:
            return
        self._is_settled = True
        if os.getpriority(os.PRIO_PROCESS, 0) != 0:
            return
        wait_ms = round(wait_s * 1000)
        try:
            _renice_threads()
        except OSError as error:
            hint = f"if this machine is busy, start the process with `nice -n {_NICE}`"
            log.info("cpu_priority_not_raised", wait_ms=wait_ms, error=str(error), hint=hint)
        else:
            log.info("cpu_priority_raised", wait_ms=wait_ms, nice=_NICE)


def reset_priority(process_group: int) -> None:
    """Give a group of child processes the ordinary priority, if it has inherited a higher one."""
    with suppress(ProcessLookupError, PermissionError):
        if os.getpriority(os.PRIO_PGRP, process_group) < 0:
            os.setpriority(os.PRIO_PGRP, process_group, 0)


def _renice_threads() -> None:
    # On Linux, each thread has its own value. One that was left out would wait with the GIL held.
    os.setpriority(os.PRIO_PROCESS, 0, _NICE)
    for thread in Path("/proc/self/task").iterdir():
        with suppress(ProcessLookupError):
            os.setpriority(os.PRIO_PROCESS, int(thread.name), _NICE)
