"""The cause of a failure follows from its codes, and from the stored phrases of failed starts."""

from typing import cast

import pytest

from tests.harness.launcher.rig import launch_id
from trimast.agent.environments.failures import BuildFailed
from trimast.agent.runtime.launch_pipeline import start_failed
from trimast.jobs.failure_causes import FailureCause, classify_failure, classify_row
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


def test_agents_report_a_failed_build_with_the_stored_phrase() -> None:
    event = start_failed(launch_id("task"), str(BuildFailed("uv has failed")))
    assert classify_failure("never_started", None, event.reason) is FailureCause.BUILD
