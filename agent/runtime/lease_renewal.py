"""Asks the leader to renew the lease of the tasks that need one, and tells the launcher."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from itertools import batched
from typing import Final

import structlog

from trimast.agent.core.state import AgentState
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.model.ids import AgentId, LaunchId

log = structlog.get_logger()

RENEWALS_PER_LEASE: Final = 12
"""So nearly all of a lease is left when the masters become unreachable."""
RETRY_S: Final = 0.5
LAUNCHES_PER_REQUEST: Final = 1_000

Renew = Callable[[AgentId, Sequence[LaunchId]], Awaitable[tuple[int, Sequence[bool]] | None]]
"""See `MasterLink.renew_lease`."""


async def keep_renewing(
    state: AgentState, containerizer: LauncherContainerizer, renew: Renew
) -> None:
    """Renew the lease at intervals, and at once for a new task or a new launcher."""
    while True:
        await containerizer.wants_lease.wait()
        containerizer.wants_lease.clear()
        while launches := _list_leased(state):
            pause_s = await _renew_all(state, containerizer, renew, launches)
            with suppress(TimeoutError):
                await asyncio.wait_for(containerizer.wants_lease.wait(), pause_s)
            containerizer.wants_lease.clear()


def _list_leased(state: AgentState) -> list[LaunchId]:
    tasks = (task for task in state.tasks.values() if task.metadata.needs_lease)
    return [LaunchId(task.key, task.fence) for task in tasks if task.is_live]


async def _renew_all(
    state: AgentState,
    containerizer: LauncherContainerizer,
    renew: Renew,
    launches: Sequence[LaunchId],
) -> float:
    """Return the time until the next renewal."""
    assert state.agent_id is not None
    lease_s = 0.0
    for batch in batched(launches, LAUNCHES_PER_REQUEST, strict=False):
        # The leader may grant the request at any time after this, and its response may be late.
        sent_s = time.clock_gettime(time.CLOCK_BOOTTIME)
        response = await renew(state.agent_id, batch)
        if response is None:
            return RETRY_S
        lease_ms, verdicts = response
        lease_s = lease_ms / 1000
        renewed: list[LaunchId] = []
        for launch, counts in zip(batch, verdicts, strict=True):
            if counts:
                renewed.append(launch)
            else:
                log.info("lease_refused", **launch.key._asdict(), fence=launch.fence)
                containerizer.kill(launch.key, launch.fence)
        containerizer.renew_lease(sent_s + lease_s, renewed)
    return lease_s / RENEWALS_PER_LEASE
