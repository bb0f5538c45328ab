"""Transfers leadership to another master, before shutdown or at an operator's request."""

import asyncio
from functools import partial

from master.edge.callbacks import await_callback
from replication.replicated_log import ReplicatedLog, TransferOutcome


async def transfer_leadership(
    replicated_log: ReplicatedLog, *, to: str | None = None
) -> TransferOutcome:
    """Transfer leadership. This returns within one election timeout, unless the log has failed."""
    return await await_callback(partial(replicated_log.transfer_leadership, to))


async def transfer_before_shutdown(replicated_log: ReplicatedLog, *, within_s: float) -> str:
    """Transfer leadership if this master is the leader, and return the outcome."""
    if not replicated_log.status().leading:
        return TransferOutcome.NOT_LEADING
    try:
        async with asyncio.timeout(within_s):
            return await transfer_leadership(replicated_log)
    except TimeoutError:
        return TransferOutcome.TIMED_OUT
