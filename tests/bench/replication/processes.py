"""Starts processes that terminate with the benchmark, however it exits."""

import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

_WAIT_S: Final = 20


def start(command: Sequence[str], log_file: Path) -> subprocess.Popen[bytes]:
    """Start a process that the kernel kills when the benchmark exits."""
    with log_file.open("ab") as output:
        return subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", *command],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )


def kill(process: subprocess.Popen[bytes]) -> None:
    """Kill a process, even a stopped one, and wait until it has exited."""
    if process.poll() is None:
        process.send_signal(signal.SIGKILL)
    process.wait(_WAIT_S)
