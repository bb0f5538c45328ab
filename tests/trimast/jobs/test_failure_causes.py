"""The cause of a failure follows from its codes."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster
from trimast.agent.launcher.launch import ExplainedError, StartFailure
from trimast.jobs.failure_causes import FailureCause, classify_failure, find_remedy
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


@pytest.mark.parametrize(
    ("exit_code", "line", "expected"),
    [
        (
            127,
            "./a.out: error while loading shared libraries: libmpi.so.12: cannot open shared "
            f"object file: {ENOENT}",
            "cannot load the library libmpi.so.12 on the agent",
        ),
        (
            1,
            f"ImportError: libGL.so.1: cannot open shared object file: {ENOENT}",
            "cannot load the library libGL.so.1 on the agent",
        ),
        (
            127,
            f"Error loading shared library libstdc++.so.6: {ENOENT} (needed by ./a.out)",
            "cannot load the library libstdc++.so.6 on the agent",
        ),
        (
            1,
            "./a.out: /lib/libc.so.6: version `GLIBC_2.38' not found (required by ./a.out)",
            "needs GLIBC_2.38, but libc.so.6 on the agent is older",
        ),
        (127, "sh: 1: solver: not found", "upload it with --file"),
    ],
)
def test_a_library_that_cannot_be_loaded_is_named(exit_code, line, expected) -> None:
    row = {"reason": "exited", "exit_code": exit_code, "start_error": None, "last_error_line": line}
    assert expected in find_remedy(row)
