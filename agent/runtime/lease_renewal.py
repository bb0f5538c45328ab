"""Asks the leader to renew the lease of the tasks that need one, and tells the launcher."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from itertools import batched, chain
from typing import Final

import structlog

from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Task
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.model.ids import AgentId, LaunchId

log = structlog.get_logger()

RENEWALS_PER_LEASE: Final = 12
"""So nearly all of a lease is left when the masters become unreachable."""
RETRY_S: Final = 0.5
TASKS_PER_REQUEST: Final = 500

Renew = Callable[[AgentId, Sequence[LaunchId]], Awaitable[tuple[int, Sequence[bool]] | None]]
"""See `MasterLink.renew_lease`."""


async def keep_renewing(
    state: AgentState, containerizer: LauncherContainerizer, renew: Renew
) -> None:
    """Renew the lease at intervals, and at once for a new task or a new launcher."""
    while True:
        await containerizer.wants_lease.wait()
        containerizer.wants_lease.clear()
        while tasks := _list_leased(state):
            pause_s = await _renew_all(state, containerizer, renew, tasks)
            with suppress(TimeoutError):
                await asyncio.wait_for(containerizer.wants_lease.wait(), pause_s)
            containerizer.wants_lease.clear()


def _list_leased(state: AgentState) -> list[Task]:
    return [task for task in state.tasks.values() if task.metadata.needs_lease and task.is_live]


async def _renew_all(
    state: AgentState, containerizer: LauncherContainerizer, renew: Renew, tasks: Sequence[Task]
) -> float:
    """Return the time until the next renewal."""
    assert state.agent_id is not None
    lease_s = 0.0
    for batch in batched(tasks, TASKS_PER_REQUEST, strict=False):
        # The leader knows the heir of a range under one of two names.
        names = [(LaunchId(task.key, task.fence), task.process) for task in batch]
        asked = tuple(dict.fromkeys(chain.from_iterable(names)))
        # The leader may grant the request at any time after this, and its response may be late.
        sent_s = time.clock_gettime(time.CLOCK_BOOTTIME)
        response = await renew(state.agent_id, asked)
        if response is None:
            return RETRY_S
        lease_ms, verdicts = response
        lease_s = lease_ms / 1000
        granted = {launch for launch, counts in zip(asked, verdicts, strict=True) if counts}
        renewed: list[LaunchId] = []
        for task, own_names in zip(batch, names, strict=True):
            if granted.intersection(own_names):
                renewed.append(task.process)
            elif task.is_live:  # Otherwise an heir may have its process by now.
                log.info("lease_refused", **task.key._asdict(), fence=task.fence)
                containerizer.kill(*task.process)
        containerizer.renew_lease(sent_s + lease_s, renewed)
    return lease_s / RENEWALS_PER_LEASE
