"""The masters learn of an exit only together with its checkpoint."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.job_tasks import KEY
from tests.harness.agent.one_agent import (
    AGENT,
    last_report,
    of_type,
    on_disk,
    said,
    started,
    task_info,
    welcomed_agent,
)
from trimast.agent.core import events as ev
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import ExitAgent, TakeCheckpoint, UploadResults
from trimast.agent.core.records import records_from_bytes, records_to_bytes
from trimast.agent.core.recovery import recover
from trimast.agent.core.tasks.task import FullDisk, OverDisk
from trimast.agent.core.write_ahead import records_of
from trimast.model.agent_link import KillTask, RunTask
from trimast.model.ids import JOBS, JobName
from trimast.model.jobs.checkpoints import CheckpointId, CheckpointPlan, TakenCheckpoint
from trimast.model.jobs.results import ResultPlan
from trimast.model.jobs.start_error import StartError
from trimast.model.task_lifecycle import TaskState

PLAN = CheckpointPlan("ckpt", CheckpointId(JobName("j"), 5, 0, 0, 7))
STORE = ResultPlan((), "s3://bucket", "ann/j.5.0/0/0")
TAKEN = TakenCheckpoint(bytes(32), 10)
SUCCESS = ev.ProcessExited(KEY, 7, 0, None)
FAILURE = ev.ProcessExited(KEY, 7, 1, None)
SHUTDOWN = ev.ProcessVanished(KEY, 7, ev.VanishReason.MACHINE_RESTARTED, is_at_shutdown=True)
STOP = ev.StopRequested(end_tasks=True)


def starting(plan: CheckpointPlan = PLAN, results: ResultPlan | None = None) -> Agent:
    agent = welcomed_agent()
    order = RunTask(JOBS, task_info(KEY), 7, "", results=results, checkpoint=plan)
    said(agent, ev.RunTasks((order,)))
    on_disk(agent)
    return agent


def run(agent: Agent, *events: ev.AgentEvent) -> list[TakeCheckpoint]:
    effects = [effect for event in (started(KEY), *events) for effect in agent.handle(event, 0)]
    return [effect for effect in effects if isinstance(effect, TakeCheckpoint)]


@pytest.mark.parametrize(
    ("plan", "results", "events", "state"),
    [
        (PLAN, None, [FAILURE], TaskState.FAILED),
        (PLAN, None, [STOP, SUCCESS], TaskState.LOST),
        (PLAN, None, [FAILURE, STOP], TaskState.FAILED),
        *(
            (PLAN, None, [ev.ProcessVanished(KEY, 7, reason)], TaskState.FAILED)
            for reason in (ev.VanishReason.LAUNCHER_DIED, ev.VanishReason.CONTAINER_UNKNOWN)
        ),
        (PLAN, None, [SHUTDOWN], TaskState.LOST),
        (PLAN, STORE, [SUCCESS, ev.UploadEnded(KEY, 7, "full")], TaskState.FAILED),
        (replace(PLAN, is_taken_after_success=True), None, [SUCCESS], TaskState.FINISHED),
    ],
)
def test_the_terminal_report_waits_for_the_checkpoint(
    plan: CheckpointPlan, results: ResultPlan | None, events: list[ev.AgentEvent], state: TaskState
) -> None:
    agent = starting(plan, results)
    assert run(agent, *events) == [TakeCheckpoint(AGENT, KEY, 7, plan, results)]
    said(agent, ev.KillTasks((KillTask(JOBS, KEY.task_id, 0),)))
    assert not last_report(agent, KEY).state.is_terminal
    agent.handle(ev.CheckpointTaken(KEY, 7, TAKEN), 0)
    report = last_report(agent, KEY)
    assert report.summary is not None
    assert (report.state, report.summary.checkpoint) == (state, TAKEN)


@pytest.mark.parametrize(
    "events",
    [
        [SUCCESS],
        [ev.ProcessVanished(KEY, 7, ev.VanishReason.MACHINE_RESTARTED)],
        [ev.DiskExceeded(KEY, 7, OverDisk(2, 1)), FAILURE],
    ],
)
def test_a_success_a_reboot_and_a_filled_disk_leave_none(events: list[ev.AgentEvent]) -> None:
    agent = starting()
    assert run(agent, *events) == []
    assert last_report(agent, KEY).state.is_terminal


@pytest.mark.parametrize(
    "events",
    [[FAILURE], [STOP, FAILURE], [ev.ProcessVanished(KEY, 7, ev.VanishReason.LAUNCHER_DIED)]],
)
def test_a_checkpoint_is_checked_against_the_time_of_a_full_disk(
    events: list[ev.AgentEvent],
) -> None:
    interval = FullDisk(1.0, 2.0)
    [order] = run(starting(), ev.DiskWasFull(KEY, 7, interval), *events)
    assert order.full_disk == interval


def test_a_restarted_agent_takes_the_checkpoint_again() -> None:
    agent = starting()
    orders = run(agent, FAILURE)
    records = records_from_bytes(records_to_bytes(records_of(agent.state)))
    state, _ = recover(records, agent.state.rules, agent.state.info)
    assert run(Agent(state, agent.stamps), FAILURE) == orders


def test_a_stopped_attempt_stores_the_same_results_as_without_a_checkpoint() -> None:
    agent = starting(results=STORE)
    run(agent, STOP)
    assert UploadResults(AGENT, KEY, 7, STORE) in agent.handle(SUCCESS, 0)


def test_a_shutdown_waits_for_a_checkpoint_as_long_as_systemd_allows() -> None:
    agent = starting()
    run(agent, STOP, SUCCESS)
    assert not of_type(agent.handle(ev.DeadlinePassed(), 79_999), ExitAgent)
    assert of_type(agent.handle(ev.DeadlinePassed(), 80_000), ExitAgent)


def test_a_lost_checkpoint_declines_the_task() -> None:
    agent = starting()
    lost = StartError.CHECKPOINT_LOST
    agent.handle(ev.StartFailed(KEY, 7, "missing", is_declined=True, start_error=lost), 0)
    report = last_report(agent, KEY)
    assert (report.state, report.start_error) == (TaskState.DROPPED, lost)
