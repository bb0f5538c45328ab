"""Wishes for copies of the checkpoints that lack a second holder, or whose holders leave."""

from typing import Final

from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.holders.controller import (
    Wish,
    choose_target,
    has_room,
    note_failure,
    note_success,
    open_transfer,
)
from trimast.master.leader.holders.state import Copies
from trimast.master.leader.holders.targets import find_target, needs_holder
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.results.checkpoints import locate
from trimast.master.leader.results.transfers import HoldersByJob, Lane, Steps, Traffic
from trimast.master.registry.checkpoints.copies import UpdateCheckpointHolders, has_expired
from trimast.master.registry.jobs.checkpoint_table import Group
from trimast.model.agent_link import CheckpointCopied, CopyCheckpoint
from trimast.model.jobs.checkpoints import CopyOutcome

SETTLE_MS: Final = 2_000
"""The time after a response in which its command is committed, or other checkpoints get a turn."""
RESPONSE_TIMEOUT_MS: Final = 600_000
SLOWEST_BYTES_PER_MS: Final = 1_000


def survey_checkpoints(state: Copies) -> Steps:
    memory = state.transfers
    memory.checkpoint_survey.due_ms = memory.now_ms + state.settings.tick_ms
    for key in list(memory.settled_ms):
        yield None
        if memory.settled_ms[key] > memory.now_ms:
            break  # They are in the order of their times.
        del memory.settled_ms[key]
    unstored = state.registry.jobs.checkpoints.unstored
    without_target: HoldersByJob = {}
    for name in list(unstored):
        for holders in list(unstored.get(name, ())):
            yield None
            if name in unstored:
                yield from _copy_group(state, Group(name, holders), without_target)
    memory.without_target = without_target


def _copy_group(state: Copies, group: Group, without_target: HoldersByJob) -> Steps:
    """Order the copies that a group lacks, until its holder or all targets are busy."""
    memory = state.transfers
    jobs = state.registry.jobs
    source = next(filter(None, map(state.agents.link_of.get, group.holders)), None)
    if source is None or has_expired(state.registry, group.job):
        return
    if not needs_holder(state, group.holders, memory.now_ms):
        return
    job = jobs.records[group.job]
    holder = source.agent_id
    wish = Wish(job, group.holders, source, Lane(Traffic.CHECKPOINTS, holder))
    # A shutdown may not leave time for all, so the newest checkpoints go first.
    for number, moment in list(reversed(jobs.checkpoints.members_of(group))):
        yield None
        if not has_room(state, wish.lane):
            return
        if memory.find(group.job, number) or (group.job, number) in memory.settled_ms:
            continue
        target = yield from choose_target(state, wish)
        if target is None:
            if not (yield from find_target(state, job, group.holders, holder, lambda _link: True)):
                without_target.setdefault(group.job, set()).add(group.holders)
            return
        checkpoint = jobs.checkpoints.of(group.job, number).find(moment)
        if checkpoint is None or checkpoint.holders != group.holders:
            continue
        order = CopyCheckpoint(
            locate(state.registry, job, number, checkpoint, (holder,)), job.owner
        )
        timeout_ms = RESPONSE_TIMEOUT_MS + checkpoint.size_bytes // SLOWEST_BYTES_PER_MS
        yield from open_transfer(state, wish, target, order, subject=number, timeout_ms=timeout_ms)


def on_checkpoint_copied(state: Copies, event: CheckpointCopied, now_ms: int) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is not None:
        link.last_message_ms = now_ms
    memory = state.transfers
    transfer = memory.find(event.id.job, event.id.number)
    if transfer is None or transfer.target_link != event.link_id:
        return []
    assert isinstance(transfer.order, CopyCheckpoint)
    if transfer.order.source.id != event.id:
        return []
    memory.close(transfer)
    memory.settled_ms[event.id.job, event.id.number] = now_ms + SETTLE_MS
    if event.outcome is CopyOutcome.FAILED:
        note_failure(state, transfer, "see its log", now_ms)
        return []
    if event.outcome is CopyOutcome.COPIED:
        note_success(state, transfer)
        command = UpdateCheckpointHolders(event.id, added=(transfer.target,))
    else:
        command = UpdateCheckpointHolders(event.id, removed=(transfer.source,))
    memory.checkpoint_survey.due_ms = now_ms  # Its lanes have room.
    state.reschedule(PeriodicTask.MAKE_COPIES, now_ms, is_more=True)
    return [propose(state, command, now_ms)]
