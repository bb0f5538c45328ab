"""The cause of a failure follows from its codes, and from the phrases of earlier releases."""

from typing import cast

import pytest
from msgspec.structs import replace

from tests.harness.launcher.rig import launch_id
from tests.harness.leader.job_cluster import JobCluster
from trimast.agent.environments.failures import BuildFailed
from trimast.agent.launcher.launch import ExplainedError, StartFailure
from trimast.agent.runtime.launch_pipeline import start_failed
from trimast.jobs.failure_causes import FailureCause, classify_failure, classify_row
from trimast.link.reports import report_from_proto, report_to_proto
from trimast.master.views.attempts import attempt_rows
from trimast.model.ids import TaskId
from trimast.model.jobs.start_error import StartError
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState
from trimast.net.responses import InstanceRow

START = "Cannot start the task: "
BUILD = "its environment cannot be built"
ENOENT = "No such file or directory"
RECORDED = [
    (f"{START}{BUILD}: gcc: {ENOENT}", FailureCause.BUILD),
    (f"{START}cannot write the output file /a: {ENOENT}", FailureCause.OUTPUT_FILE),
    (f"{START}[Errno 2] {ENOENT}: '{BUILD}'", FailureCause.PROGRAM_MISSING),
    (f"{START}[Errno 2] {ENOENT}: 'output file'", FailureCause.PROGRAM_MISSING),
    (f"its health check has failed ({BUILD}): killed", FailureCause.HEALTH_CHECK),
    (f"its results were not stored: {ENOENT}", FailureCause.OTHER),
]


@pytest.mark.parametrize(("message", "cause"), RECORDED)
def test_the_row_of_an_old_master_is_translated(message: str, cause: FailureCause) -> None:
    assert classify_row(cast(InstanceRow, {"message": message, "exit_code": 1})) is cause


@pytest.mark.parametrize("message", [message for message, _ in RECORDED])
def test_the_message_of_a_task_that_has_started_decides_nothing(message: str) -> None:
    assert classify_failure("upload_failed", 0, message) is FailureCause.OTHER
    assert classify_failure("health_check", None, message) is FailureCause.HEALTH_CHECK
    assert classify_failure("exited", 127, message) is FailureCause.PROGRAM_MISSING


def test_agents_report_a_failed_build_with_the_phrase_that_old_masters_pass_on() -> None:
    event = start_failed(launch_id("task"), str(BuildFailed("uv has failed")))
    assert classify_failure("never_started", None, event.reason) is FailureCause.BUILD


@pytest.mark.parametrize("code", StartError)
def test_the_code_of_a_failed_start_decides_whatever_its_message_says(code: StartError) -> None:
    error = ExplainedError(f"cannot fetch /a: {ENOENT}", code)
    failure = StartFailure.decode(StartFailure.from_error(error).encode())
    cluster = JobCluster()
    agent_id = cluster.connect("a1")
    cluster.submit()
    update = replace(
        cluster.ended(TaskId("job.0.0"), TaskState.FAILED, agent_id),
        reason=StatusReason.CONTAINER_LAUNCH_FAILED,
        message=failure.reason,
        start_error=failure.start_error,
    )
    cluster.report_from(agent_id, report_from_proto(report_to_proto(update)))
    [row] = attempt_rows(cluster.registry, cluster.job(), range(1))
    cause = classify_failure(row.reason, row.exit_code, row.message, row.start_error)
    if code is StartError.CHECKPOINT_LOST:
        assert cause is FailureCause.OTHER  # The masters act on it, so clients need not.
    else:
        assert cause is FailureCause[code.name]
