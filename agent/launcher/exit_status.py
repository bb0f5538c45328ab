"""Reads the exit status of task processes."""

import os
from typing import Any

from agent.launcher.launch import LAUNCHER_DIED, Launch
from agent.launcher.messages import LaunchPhase


def has_succeeded(pid: int) -> bool:
    status = _exit_status(pid)
    return bool(status.si_code == os.CLD_EXITED and status.si_status == 0)


def collect_exit_status(launch: Launch) -> None:
    """Store the exit status of a child in its launch. A failed start has already set `why`."""
    status = _exit_status(launch.pid)
    if launch.why:
        launch.phase = LaunchPhase.FAILED
        return
    launch.phase = LaunchPhase.ENDED
    if status.si_code == os.CLD_EXITED:
        launch.exit_code = status.si_status
    else:
        launch.signal = status.si_status


def set_exit_code(launch: Launch, code: int | None) -> None:
    """Store the exit status that the keeper recorded, or None if the keeper was killed too."""
    if code is None:
        launch.phase, launch.why = LaunchPhase.VANISHED, launch.why or LAUNCHER_DIED
        return
    launch.phase, launch.why = LaunchPhase.ENDED, ""
    if code < 0:
        launch.signal = -code
    else:
        launch.exit_code = code
    if code == 0:
        launch.memory = ()


def _exit_status(pid: int) -> Any:
    """Read the exit status of a child without reaping it, so that it keeps its pid."""
    return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
