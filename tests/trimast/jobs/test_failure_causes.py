"""The cause of a failure follows from its codes."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster
from trimast.agent.launcher.launch import ExplainedError, StartFailure
from trimast.jobs.failure_causes import FailureCause, classify_failure
from trimast.link.reports import report_from_proto, report_to_proto
from trimast.master.views.jobs.attempts import attempt_rows
from trimast.model.ids import TaskId
from trimast.model.jobs.start_error import StartError
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

ENOENT = "No such file or directory"


def test_the_reason_and_the_exit_code_decide_for_a_task_that_has_started() -> None:
    assert classify_failure("upload_failed", 0) is FailureCause.OTHER
    assert classify_failure("health_check", None) is FailureCause.HEALTH_CHECK
    assert classify_failure("exited", 127) is FailureCause.PROGRAM_MISSING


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
    cause = classify_failure(row.reason, row.exit_code, row.start_error)
    if code in (StartError.CHECKPOINT_LOST, StartError.MACHINE):
        assert cause is FailureCause.OTHER  # The masters act on it, so clients need not.
    else:
        assert cause is FailureCause[code.name]
