"""The settlement of a range in the agent's core."""

from msgspec.structs import replace

from tests.harness.agent import one_agent as one
from tests.harness.agent.one_agent import feed, last_report, of_type, on_disk, said
from trimast.agent.core import effects as fx
from trimast.agent.core import events as ev
from trimast.agent.core.connection import inventory
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.tasks.task import Settlement
from trimast.model.agent_link import KillTask, ReportsTaken, StatusReports
from trimast.model.ids import JOBS, TaskId, TaskKey
from trimast.model.jobs.ranges import RUNNER_BYTES, Follower, MemberRun, RangeResult
from trimast.model.jobs.results import ResultPlan
from trimast.model.status_update import RunSummary
from trimast.model.task_lifecycle import TaskState

FIRST = TaskKey(JOBS, TaskId("job.0.0"))
HEIR = TaskKey(JOBS, TaskId("job.1.0"))
WITH_HEIR = Settlement(RangeResult((MemberRun(1, 5),), heir=1), lead_ms=400)
PLAN = ResultPlan(("0.txt",), "s3://bucket", "ann/job.1.2/0/0")


def agent_with_range(results: ResultPlan | None = None) -> Agent:
    agent = one.welcomed_agent()
    [run] = one.run_order(FIRST).tasks
    task = replace(run.task, max_completion_ms=5_000)
    followers = (Follower(1, outputs=("1.txt",)), Follower(2))
    said(agent, ev.RunTasks((replace(run, task=task, results=results, followers=followers),)))
    on_disk(agent)
    feed(agent, one.started(FIRST))
    return agent


def settle(agent: Agent, settlement: Settlement = WITH_HEIR) -> list[fx.AgentEffect]:
    return feed(agent, ev.RangeCut(FIRST, 7, settlement)) + on_disk(agent)


def list_sent(effects: list[fx.AgentEffect]) -> list[TaskId]:
    messages = (effect for effect in effects if isinstance(effect, StatusReports))
    return [update.task_id for message in messages for update in message.reports]


def test_a_kill_of_the_first_member_does_not_hit_another_one() -> None:
    agent = agent_with_range()
    effects = said(agent, ev.KillTasks((KillTask(*FIRST, grace_ms=0),)))
    assert of_type(effects, fx.CutRange)
    assert not of_type(effects + settle(agent), fx.TerminateProcess, fx.KillProcess)
    assert last_report(agent, FIRST).state is TaskState.FINISHED


def test_a_failure_belongs_to_the_heir_whose_report_waits_for_that_of_the_range() -> None:
    agent = agent_with_range()
    feed(agent, ev.ProcessExited(FIRST, 7, 3, None))
    settle(agent)
    assert list_sent(feed(agent, ev.DeadlinePassed(), now_ms=50) + on_disk(agent)) == [
        FIRST.task_id
    ]
    assert (last_report(agent, HEIR).exit_code, len(inventory(agent.state))) == (3, 1)
    effects = said(agent, ReportsTaken((last_report(agent, FIRST).uuid,)))
    assert (list_sent(effects), of_type(effects, fx.ReleaseSandbox)) == ([HEIR.task_id], [])
    effects = said(agent, ReportsTaken((last_report(agent, HEIR).uuid,)))
    assert fx.ReleaseSandbox(FIRST, 7, has_failed=True) in effects


def test_the_peak_of_an_heir_that_exceeds_its_memory_is_its_own_limit() -> None:
    agent = agent_with_range()
    limit_bytes = 32 * 1024 * 1024
    peak_bytes = limit_bytes + RUNNER_BYTES
    memory = ev.MemoryExceeded(limit=peak_bytes, usage=0, peak=peak_bytes)
    feed(agent, ev.ProcessExited(FIRST, 7, None, 9, memory, RunSummary(500, peak_bytes)))
    settle(agent)
    summary = last_report(agent, HEIR).summary
    assert summary is not None
    assert summary.peak_memory_bytes == limit_bytes


def test_the_time_limit_of_an_heir_counts_from_its_own_start() -> None:
    agent = agent_with_range()
    feed(agent, ev.DeadlinePassed(), now_ms=2_000)
    settle(agent)
    assert not of_type(feed(agent, ev.DeadlinePassed(), now_ms=5_399), fx.TerminateProcess)
    effects = feed(agent, ev.DeadlinePassed(), now_ms=5_400)
    assert fx.TerminateProcess(FIRST, 7, reports_killed=False, spares_workers=True) in effects


def test_a_restarted_agent_finds_the_heir_by_the_process_of_the_range() -> None:
    agent = agent_with_range()
    feed(agent, ev.DeadlinePassed(), now_ms=2_000)
    settle(agent)
    agent = one.restart(agent)
    feed(agent, one.started(FIRST), ev.ProcessExited(FIRST, 7, 0, None))
    assert last_report(agent, HEIR).state is TaskState.FINISHED


def test_a_spool_is_not_believed_after_a_reboot() -> None:
    agent = agent_with_range()
    effects = feed(agent, ev.ProcessVanished(FIRST, 7, ev.VanishReason.MACHINE_RESTARTED))
    update = last_report(agent, FIRST)
    assert (of_type(effects, fx.CutRange), update.state, update.range_result) == (
        [],
        TaskState.LOST,
        None,
    )


def test_an_heir_stores_its_own_outputs_in_its_own_directory() -> None:
    agent = agent_with_range(PLAN)
    [order] = of_type(feed(agent, ev.ProcessExited(FIRST, 7, 0, None)), fx.CutRange)
    assert isinstance(order, fx.CutRange)
    assert [plan.outputs for plan in order.plans] == [("0.txt",), ("1.txt",), ("0.txt",)]
    [upload] = of_type(settle(agent), fx.UploadResults)
    assert isinstance(upload, fx.UploadResults)
    assert (upload.key, upload.plan) == (HEIR, order.plans[1])
    assert upload.plan.prefix == "ann/job.1.2/1/0"


def test_a_store_that_hangs_is_named_and_delays_a_kill_only_for_a_while() -> None:
    agent = agent_with_range(PLAN)
    feed(agent, ev.DeadlinePassed(), ev.UploadDelayed(FIRST, 7, "it hangs"), now_ms=2_000)
    assert last_report(agent, FIRST).message.endswith("it hangs")
    assert of_type(said(agent, ev.KillTasks((KillTask(*FIRST, grace_ms=0),))), fx.LimitUpload)
    feed(agent, ev.RangeCut(FIRST, 7, WITH_HEIR, (ev.UploadEnded(FIRST, 7, "it was stopped"),)))
    on_disk(agent)
    result = last_report(agent, FIRST).range_result
    assert result is not None
    assert result.runs[0].state is TaskState.LOST
