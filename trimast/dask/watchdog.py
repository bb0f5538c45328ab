"""Cancels the jobs of a Dask cluster when it is closed, or when its program has been killed.

Running workers exit by themselves when the scheduler is gone, but queued ones cannot.
"""

import os
import select
import sys
from contextlib import suppress

from trimast import jobs

EXIT_TIMEOUT_S = 5


def watch(parent: int, pattern: str, masters: str) -> None:
    """Wait for input or for the exit of the parent, and then cancel the matching jobs."""
    # A fork of the parent may keep the pipe open, so the parent's exit need not close stdin.
    # The exit does change the parent pid, which is therefore checked every second.
    while os.getppid() == parent and not select.select([sys.stdin], [], [], 1)[0]:
        pass
    try:
        remaining_jobs = jobs.list_jobs(name=pattern, masters=masters)
        for job in remaining_jobs:
            job.cancel("its Dask cluster was closed")
        with suppress(jobs.JobFailed, TimeoutError):
            jobs.wait_all(remaining_jobs, EXIT_TIMEOUT_S)
    except jobs.ClusterError as error:
        sys.exit(f"cannot cancel the jobs {pattern}, which will exit by themselves: {error}")


if __name__ == "__main__":
    watch(int(sys.argv[1]), sys.argv[2], sys.argv[3])
