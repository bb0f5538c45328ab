"""Hands leadership to another master: before a stop, or on request of an operator."""

import asyncio
from functools import partial

from master.edge.callbacks import answer_to
from replication.replicated_log import ReplicatedLog, TransferOutcome


async def hand_over(replicated_log: ReplicatedLog, *, to: str | None = None) -> TransferOutcome:
    """Returns within one election timeout, unless the log has failed."""
    return await answer_to(partial(replicated_log.transfer_leadership, to))


async def hand_over_before_stop(replicated_log: ReplicatedLog, *, within_s: float) -> str:
    """Returns the outcome. Does nothing on a follower."""
    if not replicated_log.status().leading:
        return TransferOutcome.NOT_LEADING
    try:
        async with asyncio.timeout(within_s):
            return await hand_over(replicated_log)
    except TimeoutError:
        return TransferOutcome.TIMED_OUT
