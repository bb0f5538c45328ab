"""Runs a suite of tests as a child process that gets the Ctrl-C of the terminal, too."""

import subprocess
from collections.abc import Sequence
from typing import Any


def run_to_completion(command: Sequence[str], **options: Any) -> int:
    """Return the exit code of the command. The options are those of `Popen`.

    After Ctrl-C, `subprocess.run` would kill the command before it has stopped its clusters.
    """
    process = subprocess.Popen(command, **options)
    try:
        return process.wait()
    except KeyboardInterrupt:
        process.wait()
        raise
