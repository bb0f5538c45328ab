"""Cancels the jobs of a program when it exits, even if it has been killed."""

import os
import select
import subprocess
import sys
from contextlib import suppress

from trimast import jobs

EXIT_TIMEOUT_S = 5


class Watchdog:
    """A process that cancels jobs when this process exits or is killed.

    Args:
        pattern: The names of the jobs, in which `*` stands for any text.
        reason: The reason of the cancellation, which is shown with the jobs.
        masters: Addresses, separated by commas; by default, those of the command line.
    """

    def __init__(self, pattern: str, reason: str, masters: str = "") -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-P", __file__, str(os.getpid()), pattern, reason, masters],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
        )

    def trigger(self) -> None:
        """Cancel the jobs now, and wait up to 5 s for them to stop. Call this at most once."""
        self._process.communicate(b"\n")

    def dismiss(self) -> None:
        """Stop the watchdog without cancelling any job."""
        with self._process:
            self._process.kill()


def _watch(parent: int, pattern: str, reason: str, masters: str) -> None:
    """Wait for input or for the exit of the parent, and then cancel the matching jobs."""
    # A fork of the parent may keep the pipe open, so the parent's exit need not close stdin.
    # The exit does change the parent pid, which is therefore checked every second.
    while os.getppid() == parent and not select.select([sys.stdin], [], [], 1)[0]:
        pass
    try:
        remaining_jobs = jobs.list_jobs(name=pattern, masters=masters)
        for job in remaining_jobs:
            job.cancel(reason)
        with suppress(jobs.JobFailed, TimeoutError):
            jobs.wait_all(remaining_jobs, EXIT_TIMEOUT_S)
    except jobs.ClusterError as error:
        sys.exit(f"cannot cancel the jobs {pattern}: {error}")


if __name__ == "__main__":
    _watch(int(sys.argv[1]), *sys.argv[2:])
