"""Lets a request wait for jobs to finish."""

import asyncio
from collections.abc import Sequence
from typing import Final

from trimast.master.registry.state import RegistryState
from trimast.master.server.change_watch import CLUSTER, ChangeWatch, job_subject, wait_until
from trimast.model.ids import JobName

SUBSCRIBED_MAX: Final = 1_000
"""A request about more jobs is woken by every command, since subscribing would take too long."""


async def wait_for_jobs(
    changes: ChangeWatch,
    registry: RegistryState,
    names: Sequence[JobName],
    timeout_s: float,
    *,
    for_all: bool,
) -> None:
    """Wait until all or any of the jobs have finished or are gone, or until the timeout."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + timeout_s

    def must_wait(group: set[JobName]) -> bool:
        jobs = registry.jobs
        are_open = jobs.finished.keys().isdisjoint(group) and jobs.records.keys() >= group
        return are_open and loop.time() < deadline_s

    if not names or not timeout_s:
        return
    groups = ({name} for name in names) if for_all else [set(names)]
    # The filter is lazy, so it skips the jobs that finish during the wait for an earlier job.
    for group in filter(must_wait, groups):
        subjects = [CLUSTER]
        if len(group) <= SUBSCRIBED_MAX:
            subjects = list(map(job_subject, group))
        with changes.subscribe(subjects) as changed:
            while must_wait(group):
                await wait_until(changed, deadline_s)
                changed.clear()
