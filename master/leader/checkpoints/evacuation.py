"""Has other agents copy the checkpoints that depend on an agent that drains or stops.

This does not wait for the next attempt, which a full cluster may not start for a long time. A round
is a generator, and the registry may change at each `yield`.
"""

from collections.abc import Generator
from typing import Final

from trimast.master.leader.checkpoints.memory import OpenCopy, Steps
from trimast.master.leader.checkpoints.queries import locate
from trimast.master.leader.effects import LeaderEffect, SendOrder, propose
from trimast.master.leader.liveness.links import AgentLink
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.served_users import is_served
from trimast.master.leader.state import LeaderState
from trimast.master.registry.checkpoints.copies import UpdateCheckpointHolders, depends_on
from trimast.master.registry.checkpoints.table import Group
from trimast.master.registry.state import RegistryState
from trimast.model.agent_link import CheckpointCopied, CopyCheckpoint
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.checkpoints import CopyOutcome

STEPS_MAX: Final = 200
COPIES_PER_AGENT_MAX: Final = 4
PAUSE_MS: Final = 2_000
"""The time after a response in which its command is committed, or other checkpoints get a turn."""
RESPONSE_TIMEOUT_MS: Final = 600_000
SLOWEST_BYTES_PER_MS: Final = 1_000


def schedule_evacuation(state: LeaderState, now_ms: int) -> None:
    """Schedule the next round, unless all checkpoints are in stores."""
    memory = state.evacuation
    if state.registry.jobs.checkpoints.groups_on or memory.copies or memory.paused_until_ms:
        state.reschedule(PeriodicTask.EVACUATE_CHECKPOINTS, now_ms, is_more=False)


def evacuate_checkpoints(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Continue the current round for a bounded time."""
    memory = state.evacuation
    memory.now_ms = now_ms
    if memory.steps is None:
        memory.steps = _run_round(state)
    effects: list[LeaderEffect] = []
    for steps, order in enumerate(memory.steps, 1):
        if order is not None:
            effects.append(SendOrder(*order))
        if steps >= STEPS_MAX:
            state.reschedule(PeriodicTask.EVACUATE_CHECKPOINTS, now_ms, is_more=True)
            return effects
    memory.steps = None
    schedule_evacuation(state, now_ms)
    return effects


def _run_round(state: LeaderState) -> Steps:
    yield from _expire(state)
    groups_on = state.registry.jobs.checkpoints.groups_on
    without_target: set[JobName] = set()
    for agent_id in list(groups_on):
        yield None
        agent = state.registry.agents.get(agent_id)
        if agent is None or agent.rules.accepts_tasks or agent_id not in state.agents.link_of:
            continue
        for group in list(groups_on.get(agent_id, ())):
            yield None
            if group.job in without_target or not depends_on(state.registry, group, agent_id):
                continue
            yield from _evacuate(state, agent_id, group, without_target)
    state.evacuation.without_target = without_target


def _expire(state: LeaderState) -> Steps:
    memory = state.evacuation
    for key in list(memory.copies):
        yield None
        copy = memory.copies.get(key)
        if copy is None:
            continue
        if copy.expires_ms <= memory.now_ms or copy.link_id not in state.agents.links:
            memory.close(copy)
    for key in list(memory.paused_until_ms):
        yield None
        if memory.paused_until_ms[key] > memory.now_ms:
            break  # The pauses are in the order of their ends.
        del memory.paused_until_ms[key]


def _evacuate(
    state: LeaderState, holder: AgentId, group: Group, without_target: set[JobName]
) -> Steps:
    """Order copies of a group's checkpoints, until their holder or all targets are busy."""
    memory = state.evacuation
    jobs = state.registry.jobs
    # A shutdown may not leave time for all, so the newest checkpoints go first.
    for number, attempt in list(reversed(jobs.checkpoints.members_of(group))):
        yield None
        if memory.load[holder] >= COPIES_PER_AGENT_MAX:
            return
        if (group.job, number) in memory.copies or (group.job, number) in memory.paused_until_ms:
            continue
        target = yield from _find_target(state, group.job, without_target)
        if target is None:
            return
        checkpoint = jobs.checkpoints.of(group.job, number).find(attempt)
        if checkpoint is None or checkpoint.holders != group.holders:
            continue
        job = jobs.records[group.job]
        source = locate(state.registry, job, number, checkpoint, (holder,))
        timeout_ms = RESPONSE_TIMEOUT_MS + source.size_bytes // SLOWEST_BYTES_PER_MS
        expires_ms = memory.now_ms + timeout_ms
        memory.open(OpenCopy(source.id, holder, target.agent_id, target.link_id, expires_ms))
        yield target.link_id, CopyCheckpoint(source, job.owner)


def _find_target(
    state: LeaderState, name: JobName, without_target: set[JobName]
) -> Generator[None, None, AgentLink | None]:
    """Return an agent for a copy. If not even a busy one exists, add to `without_target`."""
    memory = state.evacuation
    candidates = list(state.allocator.agents)
    has_busy_target = False
    for _ in candidates:
        yield None
        memory.searches += 1
        link = state.agents.active_link(candidates[memory.searches % len(candidates)])
        if link is None or not _may_hold(state.registry, link, name):
            continue
        if memory.load[link.agent_id] < COPIES_PER_AGENT_MAX:
            return link
        has_busy_target = True
    if not has_busy_target:
        without_target.add(name)
    return None


def _may_hold(registry: RegistryState, link: AgentLink, name: JobName) -> bool:
    job = registry.jobs.records.get(name)
    agent = registry.agents.get(link.agent_id)
    if job is None or agent is None:
        return False
    if not is_served(registry, link.served_users, job.owner):
        return False
    # The constraints may exclude an agent out of distrust.
    return agent.rules.accepts_tasks and agent.satisfies(job.info)


def on_checkpoint_copied(
    state: LeaderState, event: CheckpointCopied, now_ms: int
) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is not None:
        link.last_message_ms = now_ms
    memory = state.evacuation
    key = (event.id.job, event.id.number)
    copy = memory.copies.get(key)
    if copy is None or copy.link_id != event.link_id or copy.id != event.id:
        return []
    memory.close(copy)
    memory.paused_until_ms[key] = now_ms + PAUSE_MS
    if event.outcome is CopyOutcome.FAILED:
        return []
    if event.outcome is CopyOutcome.COPIED:
        command = UpdateCheckpointHolders(copy.id, added=(copy.target,))
    else:
        command = UpdateCheckpointHolders(copy.id, removed=(copy.holder,))
    state.reschedule(PeriodicTask.EVACUATE_CHECKPOINTS, now_ms, is_more=True)
    return [propose(state, command, now_ms)]
