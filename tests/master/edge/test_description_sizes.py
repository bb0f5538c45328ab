"""Descriptions that masters would keep for long have a limit."""

import pytest

from master.edge.description_sizes import FRAMEWORK_BYTES_MAX, TASK_BYTES_MAX
from master.edge.scheduler_codec import event_from_call
from master.leader import events as ev
from master.leader.steps import InvalidGroup, InvalidTask
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.scheduler import scheduler_pb2
from tests.master.led_cluster import STREAM, a_task
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.task_codec import task_info_to_proto

Call = scheduler_pb2.Call
Operation = mesos_pb2.Offer.Operation


@pytest.mark.parametrize("kind", ["subscribe", "update_framework"])
def test_frameworks_with_large_descriptions_are_refused(kind: str) -> None:
    call = Call(type=Call.Type.Value(kind.upper()))
    info = getattr(call, kind).framework_info
    info.name, info.user = "n", "u"
    info.labels.labels.add(key="k", value="x" * (FRAMEWORK_BYTES_MAX - 100))
    assert event_from_call(STREAM, call) is not None
    info.labels.labels.add(key="k", value="x" * 100)
    with pytest.raises(BadMessage, match=r"'FrameworkInfo' has \d+ bytes, and 65536 are allowed"):
        event_from_call(STREAM, call)


def test_tasks_with_large_descriptions_are_refused() -> None:
    useful, large, labelled, numbered = (task_info_to_proto(a_task()) for _ in range(4))
    useful.data = b"x" * (TASK_BYTES_MAX - 1_000)
    large.data = b"x" * TASK_BYTES_MAX
    labelled.labels.labels.add(key="k", value="x" * 65_536)
    numbered.health_check.http.port = 80
    numbered.health_check.http.statuses.extend(range(1_001))
    call = Call(type=Call.ACCEPT)
    launch = call.accept.operations.add(type=Operation.LAUNCH).launch
    launch.task_infos.extend([useful, large, labelled, numbered])
    group = call.accept.operations.add(type=Operation.LAUNCH_GROUP).launch_group
    group.executor.type = mesos_pb2.ExecutorInfo.DEFAULT
    group.executor.executor_id.value = "e"
    group.task_group.tasks.append(large)
    event = event_from_call(STREAM, call)
    assert isinstance(event, ev.OffersAccepted)
    accepted, *refused = event.launches
    assert not isinstance(accepted, InvalidTask)
    faults = [each.error for each in refused if isinstance(each, InvalidTask | InvalidGroup)]
    assert ["'TaskInfo' has" in fault for fault in faults] == [True, False, False, True]
    assert faults[1].startswith("'TaskInfo.labels' has 6")
    assert faults[2] == "'HealthCheck.http' has 1001 statuses, and 1000 are allowed"
