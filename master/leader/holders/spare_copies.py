"""Decides which copies an agent that lacks space may delete. A second copy never stops work."""

from trimast.master.leader.holders.state import Copies
from trimast.master.registry.checkpoints.copies import find_checkpoint
from trimast.master.registry.checkpoints.spare_copies import GiveUpCopies
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.results.holders import select_held
from trimast.model.agent_link import CopyResults, HeldCopies
from trimast.model.ids import AgentId


def plan_yield(state: Copies, agent_id: AgentId, offered: HeldCopies) -> GiveUpCopies | None:
    """Return the command that must be committed before `select_given_up`, if it may do anything."""
    job = _find_job(state, offered)
    if job is None:
        return None
    results = tuple((result.number, result.attempt) for result in offered.results)
    checkpoints = tuple(kept for kept in offered.checkpoints if kept.job == offered.job)
    holders = {
        holder
        for attempt in select_held(state.registry, offered.job, results)
        for holder in attempt.holders
    }
    for checkpoint in filter(None, (find_checkpoint(state.registry, kept) for kept in checkpoints)):
        holders.update(checkpoint.holders)
    agents = state.agents
    connected = {holder for holder in holders if agents.active_link(holder)} - agents.outages.keys()
    connected.discard(agent_id)
    if agent_id not in holders or not (connected or checkpoints):
        return None
    return GiveUpCopies(
        agent_id, offered.job, job.index, tuple(sorted(connected)), results, checkpoints
    )


def select_given_up(state: Copies, agent_id: AgentId, offered: HeldCopies) -> HeldCopies:
    """Return the copies on which the registry does not count, and is not about to count."""
    registry = state.registry
    job = _find_job(state, offered)
    if job is None:
        return HeldCopies(offered.job, offered.fence)
    counted: set[int] = set()
    for transfer in state.transfers.list_received(agent_id, offered.job, job.index):
        if isinstance(transfer.order, CopyResults):
            counted.update(result.number for result in transfer.order.results)
    results = tuple((result.number, result.attempt) for result in offered.results)
    for attempt in select_held(registry, offered.job, results):
        if agent_id in attempt.holders:
            counted.add(attempt.number)
    checkpoints = []
    for checkpoint_id in offered.checkpoints:
        number = checkpoint_id.number
        is_moving = state.transfers.find(offered.job, number) is not None
        is_settling = (offered.job, number) in state.transfers.settled_ms
        checkpoint = find_checkpoint(registry, checkpoint_id)
        if checkpoint is None or not (agent_id in checkpoint.holders or is_moving or is_settling):
            checkpoints.append(checkpoint_id)
    given_up = tuple(result for result in offered.results if result.number not in counted)
    return HeldCopies(offered.job, offered.fence, given_up, tuple(checkpoints))


def _find_job(state: Copies, offered: HeldCopies) -> JobRecord | None:
    """Return the job of some copies, unless a restore may have lost what is known about them."""
    registry = state.registry
    job = registry.jobs.find(offered.job)
    if job is None or job.index >= offered.fence:
        return None
    if registry.restore.is_held or registry.restore.lacks(offered.fence):
        return None
    return job
