"""Agents pass on the statuses of executors."""

import pytest

from agent.edge.executors.executor_codec import check_call, event_from_update
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.executor import executor_pb2
from tests.agent.executors.one_executor import EXECUTOR, agent_with_executor
from tests.agent.one_agent import KEY, of_type, on_disk, uuid
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.resources_codec import resources_to_proto
from trimast.model.agent_link import StatusReports
from trimast.model.resources import Resources
from trimast.model.status_update import StatusUpdate


def an_update() -> executor_pb2.Call:
    call = executor_pb2.Call(type=executor_pb2.Call.UPDATE)
    call.framework_id.value, call.executor_id.value = EXECUTOR.framework_id, EXECUTOR.executor_id
    status = call.update.status
    status.task_id.value, status.uuid = KEY.task_id, uuid(50)
    status.state, status.source = mesos_pb2.TASK_FAILED, status.SOURCE_EXECUTOR
    return call


def report_of(call: executor_pb2.Call) -> StatusUpdate:
    check_call(call)
    agent = agent_with_executor()
    agent.handle(event_from_update(call, 0), 0)
    [sent] = of_type(on_disk(agent), StatusReports)
    assert isinstance(sent, StatusReports)
    [update] = sent.reports
    return update


def test_a_limitation_is_passed_on() -> None:
    call, memory = an_update(), Resources.of({"mem": 32_000})
    call.update.status.limitation.resources.extend(resources_to_proto(memory))
    assert report_of(call).limitation == memory


@pytest.mark.parametrize(("said", "is_taken"), [("10.0.0.9", True), ("no address", False)])
def test_an_address_replaces_that_of_the_agent(said: str, is_taken: bool) -> None:
    call = an_update()
    call.update.status.container_status.network_infos.add().ip_addresses.add(ip_address=said)
    container = report_of(call).container
    assert container is not None
    assert (container.ip_address == said, container.pid != 0) == (is_taken, True)


def test_only_the_last_status_may_be_large() -> None:
    call = an_update()
    call.update.status.data = bytes(300_000)
    assert len(report_of(call).data) == 300_000
    call.update.status.state = mesos_pb2.TASK_RUNNING
    with pytest.raises(BadMessage, match="not have more than 65536 bytes"):
        check_call(call)
    call.update.status.state, call.update.status.data = mesos_pb2.TASK_FINISHED, bytes(600_000)
    with pytest.raises(BadMessage, match="not more than 524288"):
        check_call(call)
