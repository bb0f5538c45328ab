"""A task with outputs or a result store succeeds only after its upload."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import (
    AGENT,
    feed,
    last_report,
    of_type,
    on_disk,
    said,
    started,
    task_info,
    welcomed_agent,
)
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import LimitUpload, ReleaseSandbox, UploadResults
from trimast.agent.core.events import (
    DeadlinePassed,
    ExitObserved,
    ImageIdentified,
    KillTasks,
    MemoryExceeded,
    ProcessExited,
    RunTasks,
    StopRequested,
    UploadDelayed,
    UploadEnded,
)
from trimast.agent.core.recovery import recover
from trimast.agent.core.tasks.reports import forget
from trimast.agent.core.write_ahead import records_of
from trimast.model.agent_link import KillTask, RunTask
from trimast.model.ids import JOBS, TaskId, TaskKey
from trimast.model.jobs.choices import STOPPED_UPLOAD_MS
from trimast.model.jobs.results import ResultPlan, Upload
from trimast.model.status_update import EXITED, ExitStage
from trimast.model.task_lifecycle import TaskState

KEY = TaskKey(JOBS, TaskId("j.0.0"))
PLAN = ResultPlan(("out",), "s3://bucket", "ann/j.1.0/0/0")
UPLOAD = UploadResults(AGENT, KEY, 7, PLAN)
KILL = KillTasks((KillTask(JOBS, KEY.task_id, 500),))


def running(plan: ResultPlan = PLAN) -> Agent:
    agent = welcomed_agent()
    said(agent, RunTasks((RunTask(JOBS, task_info(KEY), 7, "", results=plan),)))
    on_disk(agent)
    feed(agent, started(KEY))
    return agent


@pytest.mark.parametrize(
    ("exit_code", "error", "missing", "state", "upload", "ending"),
    [
        (0, "", (), TaskState.FINISHED, Upload.STORED, "status 0"),
        (0, "full", (), TaskState.FAILED, Upload.FAILED, "not be uploaded to s3://bucket: full"),
        (0, "", ("out",), TaskState.FAILED, Upload.STORED, "or correct --outputs"),
        (3, "", ("out",), TaskState.FAILED, Upload.STORED, "status 3"),
        (3, "full", (), TaskState.FAILED, Upload.FAILED, "s3://bucket: full"),
    ],
)
def test_the_report_waits_for_the_upload(
    exit_code: int,
    error: str,
    missing: tuple[str, ...],
    state: TaskState,
    upload: Upload,
    ending: str,
) -> None:
    agent = running()
    assert agent.handle(ProcessExited(KEY, 7, exit_code, None), 0) == [UPLOAD]
    assert last_report(agent, KEY).state is TaskState.RUNNING
    agent.handle(UploadEnded(KEY, 7, error, missing), 0)
    report = last_report(agent, KEY)
    assert report.summary is not None
    assert (report.state, report.exit_code, report.summary.upload) == (state, exit_code, upload)
    assert report.message.endswith(ending)


@pytest.mark.parametrize(("error", "state"), [("", TaskState.FINISHED), ("x", TaskState.KILLED)])
def test_a_kill_gives_an_upload_the_grace_period(error: str, state: TaskState) -> None:
    agent = running()
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    assert said(agent, KILL) == [LimitUpload(KEY, 7, 500)]
    agent.handle(UploadEnded(KEY, 7, error), 0)
    assert last_report(agent, KEY).state is state


def test_a_killed_task_has_little_time_for_its_upload() -> None:
    agent = running()
    said(agent, KILL)
    effects = agent.handle(ProcessExited(KEY, 7, None, 15), 0)
    assert effects == [UPLOAD, LimitUpload(KEY, 7, STOPPED_UPLOAD_MS)]


def test_a_short_task_reports_once_despite_its_upload() -> None:
    agent = welcomed_agent()
    said(agent, RunTasks((RunTask(JOBS, task_info(KEY), 7, "", results=PLAN),)))
    on_disk(agent)
    agent.handle(started(KEY), 0)
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    assert not any(agent.handle(DeadlinePassed(), now_ms) for now_ms in range(20, 200, 20))
    agent.handle(UploadEnded(KEY, 7), 200)
    assert last_report(agent, KEY).sequence == 1


def test_a_restarted_agent_repeats_the_upload() -> None:
    agent = running()
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    state, _ = recover(records_of(agent.state), agent.state.rules, agent.state.info)
    assert UPLOAD in feed(Agent(state, agent.stamps), started(KEY), ProcessExited(KEY, 7, 0, None))


@pytest.mark.parametrize("exit_code", [0, 3])
def test_without_a_store_outputs_are_checked_only_after_a_success(exit_code: int) -> None:
    agent = running(ResultPlan(("out",), "", ""))
    effects = agent.handle(ProcessExited(KEY, 7, exit_code, None), 0)
    assert bool(of_type(effects, UploadResults)) is (exit_code == 0)
    assert not agent.state.tasks[KEY].holds_resources


def test_a_kill_does_not_excuse_a_missing_output() -> None:
    agent = running()
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    said(agent, KILL)
    agent.handle(UploadEnded(KEY, 7, missing=("out",)), 0)
    assert last_report(agent, KEY).state is TaskState.FAILED


def test_a_killed_task_gets_no_advice_about_its_memory() -> None:
    agent = running()
    said(agent, KILL)
    feed(agent, ProcessExited(KEY, 7, 3, None, MemoryExceeded(None, 0, 0)), UploadEnded(KEY, 7))
    assert last_report(agent, KEY).message == "Command exited with status 3"


def test_a_killed_task_stays_killed_through_a_stop_and_a_failed_upload() -> None:
    agent = running()
    said(agent, KILL)
    feed(agent, StopRequested(end_tasks=True), ProcessExited(KEY, 7, None, 15))
    feed(agent, UploadEnded(KEY, 7, "full"))
    assert last_report(agent, KEY).state is TaskState.KILLED


@pytest.mark.parametrize("error", ["", "full"])
def test_a_sandbox_is_released_as_stored_only_after_a_successful_upload(error: str) -> None:
    agent = running()
    assert last_report(agent, KEY).summary is None
    feed(agent, ProcessExited(KEY, 7, 0, None), UploadEnded(KEY, 7, error))
    effects = forget(agent.state, agent.state.tasks[KEY], last_report(agent, KEY))
    assert effects == [ReleaseSandbox(KEY, 7, not error, has_failed=bool(error))]
    assert not agent.state.held_reports


@pytest.mark.parametrize("event", [ProcessExited(KEY, 7, 1, None), ExitObserved(KEY, 7)])
@pytest.mark.parametrize(("is_service", "message"), [(True, EXITED), (False, "")])
def test_the_exit_of_a_service_is_announced_before_its_terminal_report(
    event: ProcessExited | ExitObserved, is_service: bool, message: str
) -> None:
    agent = running()
    task = agent.state.tasks[KEY]
    task.metadata = replace(task.metadata, is_service=is_service)
    for step in (event, ImageIdentified(KEY, 7, "image")):
        agent.handle(step, 0)
        report = last_report(agent, KEY)
        assert (report.state, report.message) == (TaskState.RUNNING, message)
        assert (report.exit_stage == ExitStage.CLEANUP) is is_service


def test_a_delayed_upload_is_reported() -> None:
    agent = running()
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    agent.handle(UploadDelayed(KEY, 7, "timed out"), 0)
    assert last_report(agent, KEY).exit_stage == ExitStage.UPLOAD_DELAYED
