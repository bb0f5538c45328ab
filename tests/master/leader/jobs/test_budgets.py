"""A leader refuses too many jobs before they fill its log."""

from master.leader.effects import AnswerOperator
from master.leader.events import CommandRequested
from master.leader.jobs.budgets import budget_for
from master.leader.settings import LeaderSettings
from master.registry.jobs.budget import JobBudget
from master.registry.jobs.submitting import SubmitJob
from tests.master.job_cluster import JobCluster
from trimast.model.access import FULL_ACCESS, Grant, Level
from trimast.model.job_text import job_from_fields
from trimast.model.refusal import RefusalReason, Refused


def a_cluster() -> JobCluster:
    limits = LeaderSettings(jobs_max=20, job_bytes_max=2_000, client_jobs_max=2)
    return JobCluster(settings=limits)


def test_a_part_is_left_to_operators() -> None:
    state = a_cluster().leader.state
    per_client = state.settings.client_job_bytes_max
    for grant in (None, Grant(Level.DEVELOPER)):
        assert budget_for(state, grant) == JobBudget(2, per_client, 18, 1_800)
    for grant in (FULL_ACCESS, Grant(Level.OPERATOR)):
        assert budget_for(state, grant) == JobBudget(20, 2_000, 20, 2_000)


def test_a_refused_job_is_not_written_to_the_log() -> None:
    cluster = a_cluster()
    before = len(cluster.log)
    submit = SubmitJob(job_from_fields({"name": "big", "command": "x" * 3_000}))
    [answer] = cluster.feed(CommandRequested(7, submit, "ann"))
    assert isinstance(answer, AnswerOperator)
    assert isinstance(answer.outcome, Refused)
    assert answer.outcome.reason is RefusalReason.OVERLOADED
    assert len(cluster.log) == before
