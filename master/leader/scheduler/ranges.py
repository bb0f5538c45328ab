"""Chooses the followers of new tasks, and recalls ranges. See docs/decisions/0212-ranges.md."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import Final

from trimast.master.leader.effects import LeaderEffect, SendOrder
from trimast.master.leader.liveness.tracker import AgentTracker
from trimast.master.leader.scheduler.memory.pace import MEMBERS_MIN
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.model.agent_link import KillTask
from trimast.model.ids import JOBS, AgentId, JobName
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.ranges import CUT_MS
from trimast.model.releases import FeatureGate

CLAIMED_MAX: Final = 2_048
"""The followers in one command. Their orders are built in one event loop iteration."""
TIME_LIMIT_MS_MIN: Final = CUT_MS + 750
"""A limit is enforced only for tasks, so it must not expire for a member of an uncut range."""

Followers = dict[AgentId, tuple[tuple[int, ...], ...]]


def can_run_in_ranges(job: JobInfo) -> bool:
    """Return whether a runner can give each instance all that a task of its own would have."""
    policy = job.policy
    run = job.run
    template = run.template
    options = run.options
    if policy.is_service or policy.is_gang or policy.is_at_most_once or policy.is_exclusive:
        return False
    if job.port_count or run.claims or template.resources.scalar_milli("gpus"):
        return False
    if run.checkpoint or run.calls or run.traits.is_for_slurm:
        return False
    if template.container or template.check or template.health_check or "{" in run.cwd:
        return False
    if options.has_stdin or options.output or options.error or options.uses:
        return False
    return job.time_limit_ms is None or job.time_limit_ms >= TIME_LIMIT_MS_MIN


def can_have_ranges(state: JobScheduler, job: JobRecord) -> bool:
    """Return whether it is worth measuring the instances of a job."""
    if job.info.count <= MEMBERS_MIN or job.ended_at_ms is not None or job.has_mixed_versions:
        return False
    return state.registry.follows(FeatureGate.RANGES) and can_run_in_ranges(job.info)


def choose_followers(
    state: JobScheduler, job: JobRecord, placed: Mapping[AgentId, Sequence[int]], now_ms: int
) -> Followers:
    """Return the followers of each placed instance, for the agents that get ranges."""
    name = job.info.name
    pace = state.paces.get(name)
    if pace is None or not pace.is_short or not can_have_ranges(state, job):
        return {}
    firsts = {number for numbers in placed.values() for number in numbers}
    allowed = state.count_ranges_left(name, state.clock_ms(now_ms))
    parallel = state.number_running(name) + len(firsts)
    parallel = min(parallel, pace.count_ranges(state.cpus_milli))
    members = pace.count_members(state.count_unclaimed(job), parallel)
    members = min(members, max(MEMBERS_MIN, CLAIMED_MAX // len(firsts)))
    unclaimed = (number for number in state.list_unclaimed(job) if number not in firsts)
    chosen: Followers = {}
    for agent_id, numbers in placed.items():
        link = state.agents.active_link(agent_id)
        is_failing = agent_id in state.failing.of(name)
        if link is None or link.is_outdated or is_failing or agent_id not in pace.proven:
            continue
        ranges: list[tuple[int, ...]] = []
        for number in numbers:
            followers: tuple[int, ...] = ()
            if allowed > 0 and state.registry.jobs.instance(name, number) is None:
                followers = tuple(islice(unclaimed, members - 1))
            if len(followers) + 1 < MEMBERS_MIN:
                followers = ()
            allowed -= bool(followers)
            ranges.append(followers)
        if any(ranges):
            chosen[agent_id] = tuple(ranges)
    return chosen


def recall_ranges(state: JobScheduler, name: JobName) -> list[LeaderEffect]:
    """Have the ranges of a job start no further member."""
    keys = state.registry.jobs.ranges.get(name, ())
    return recall_unstarted(state.agents, map(state.registry.tasks.__getitem__, keys))


def recall_unstarted(agents: AgentTracker, tasks: Iterable[TaskRecord]) -> list[LeaderEffect]:
    """Ask agents to return the instances of these tasks that have not started."""
    effects: list[LeaderEffect] = []
    for task in tasks:
        link = agents.active_link(task.agent_id)
        if link is not None:
            order = KillTask(JOBS, task.info.task_id, grace_ms=None, unless_started=True)
            effects.append(SendOrder(link.link_id, order))
    return effects
