"""The output of a batch job is kept whole, up to a limit."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, on_disk, run_order, said, started, welcomed_agent
from trimast.agent.disk.batch_output import OUTPUT_BYTES_MAX, BatchOutput
from trimast.agent.sandbox.disk_usage import DiskLimits
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.ids import JOBS, FrameworkId, TaskId, TaskKey

OF_JOB = TaskKey(JOBS, TaskId("job.0.0"))


def start(root, key, *, limit_bytes=0):
    """Return the output of an agent with one running task, its sandbox, the task, and the stops."""
    agent = welcomed_agent()
    said(agent, run_order(key))
    on_disk(agent)
    agent.handle(started(key), 0)
    boxes = Sandboxes(root)
    stops = []
    output = BatchOutput(agent.state, boxes, DiskLimits(False, limit_bytes), stops.append)
    return output, boxes.create(AGENT, key, 7), agent.state.tasks[key], stops


def test_only_services_and_frameworks_are_rotated(tmp_path):
    output, box, task, _ = start(tmp_path, OF_JOB)
    assert output.is_kept(box)
    task.metadata = replace(task.metadata, is_service=True)
    assert not output.is_kept(box)
    output, box, _, _ = start(tmp_path, TaskKey(FrameworkId("f"), TaskId("t")))
    assert not output.is_kept(box)


@pytest.mark.parametrize(
    ("excess", "limit_bytes", "is_stopped"), [(0, 0, False), (1, 0, True), (1, 1 << 40, False)]
)
def test_output_is_limited_unless_the_sandbox_is(tmp_path, excess, limit_bytes, is_stopped):
    output, box, _, stops = start(tmp_path, OF_JOB, limit_bytes=limit_bytes)
    output.check_size(box, OUTPUT_BYTES_MAX + excess)
    assert ["exceed 10 GiB" in stop.over.reason for stop in stops] == [True] * is_stopped
