"""Asks an agent whose machine has restarted whether it still has the results that it should have.

Only the registry knows what is missing from an old disk. An audit that is interrupted begins again
when the agent next registers.
"""

from itertools import islice
from typing import Final

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, SendOrder, propose
from trimast.master.leader.holders.state import Copies
from trimast.master.leader.liveness.traffic import ResultAudit
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.results.copy_schedule import examine_soon
from trimast.master.leader.scheduler.queue_updates import update_jobs
from trimast.master.registry.job_commands.lost_results import FinishResultAudit, MarkResultsLost
from trimast.master.registry.results.holders import list_groups_on
from trimast.model.agent_link import ExpectedResult, ResultsVerified, VerifyResults
from trimast.model.ids import AgentId

EXAMINED_MAX: Final = 200
"""The most instances, and the most agents, to examine in one event loop iteration."""


def audit_results(state: LeaderContext, now_ms: int) -> list[LeaderEffect]:
    """Take one step in the audit of one agent."""
    audits = state.traffic.audits
    for agent_id in list(islice(audits, EXAMINED_MAX)):
        audit = audits.pop(agent_id)
        if audit.link_id not in state.agents.links:
            continue
        audits[agent_id] = audit  # It goes to the end, so that the agents take turns.
        if audit.pending is not None:
            continue
        # A success from before the restart may still be on its way from the agent's journal.
        if audit.jobs is None and state.registry.has_inherited_tasks(agent_id):
            continue
        state.reschedule(PeriodicTask.AUDIT_RESULTS, now_ms, is_more=True)
        return _advance(state, agent_id, audit, now_ms)
    if audits:
        state.reschedule(PeriodicTask.AUDIT_RESULTS, now_ms, is_more=False)
    return []


def _advance(
    state: LeaderContext, agent_id: AgentId, audit: ResultAudit, now_ms: int
) -> list[LeaderEffect]:
    jobs = state.registry.jobs
    if audit.jobs is None:
        groups = list_groups_on(state.registry, agent_id)
        audit.jobs = list(dict.fromkeys(group.job for group, _count in groups))
    if not audit.jobs:
        del state.traffic.audits[agent_id]
        index = state.registry.agents[agent_id].incarnation_index
        return [propose(state, FinishResultAudit(agent_id, index), now_ms)]
    job = jobs.find(audit.jobs[-1])
    start = audit.next_number
    if job is None or start >= job.next:
        audit.jobs.pop()
        audit.next_number = 0
        return []
    audit.next_number += EXAMINED_MAX
    records = jobs.attempts.of(job.info.name)
    attempts = filter(None, map(records.latest, range(start, audit.next_number)))
    expected = tuple(
        ExpectedResult(attempt.number, attempt.attempt)
        for attempt in attempts
        if agent_id in attempt.holders and attempt.is_only_on_agents
    )
    if not expected:
        return []
    audit.pending = VerifyResults(job.info.name, job.index, expected)
    return [SendOrder(audit.link_id, audit.pending)]


def on_results_verified(
    state: LeaderContext, event: ResultsVerified, now_ms: int
) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is None:
        return []
    link.last_message_ms = now_ms
    audit = state.traffic.audits.get(link.agent_id)
    if audit is None or audit.pending is None:
        return []
    question = audit.pending
    numbers = set(event.lost)
    # Only what was asked counts, so an agent cannot discard the results of others.
    lost = tuple(
        (result.number, result.attempt) for result in question.results if result.number in numbers
    )
    if not lost:
        _continue(state, audit, now_ms)
        return []
    command = MarkResultsLost(link.agent_id, question.job, question.job_index, lost)
    audit.marking = command
    return [propose(state, command, now_ms)]


def on_results_marked(state: Copies, command: MarkResultsLost, now_ms: int) -> None:
    update_jobs(state.jobs, (command.job,), now_ms)
    examine_soon(state, state.transfers, command.job, now_ms, is_urgent=True)
    audit = state.traffic.audits.get(command.agent_id)
    if audit is not None and audit.marking == command:
        _continue(state, audit, now_ms)


def _continue(state: LeaderContext, audit: ResultAudit, now_ms: int) -> None:
    audit.pending = None
    audit.marking = None
    state.schedule_by(PeriodicTask.AUDIT_RESULTS, now_ms, now_ms)
