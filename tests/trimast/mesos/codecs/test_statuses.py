"""Conversion of status updates."""

import pytest
from msgspec.structs import replace

from trimast.mesos.codecs.statuses import status_from_proto, status_to_proto
from trimast.model.checks import CheckResult, ProbeKind
from trimast.model.container import ContainerStatus
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, TaskId
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason, StatusSource, StatusUpdate
from trimast.model.task_lifecycle import TaskState
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2

FRAMEWORK = FrameworkId("f1")


def an_update(state: TaskState, reason: StatusReason | None = None) -> StatusUpdate:
    return StatusUpdate(
        framework_id=FRAMEWORK,
        task_id=TaskId("t1"),
        agent_id=AgentId("a1"),
        state=state,
        source=StatusSource.EXECUTOR,
        timestamp_ms=1_700_000_000_123,
        uuid=b"u" * 16,
        reason=reason,
        message="how it went",
        exit_code=3,
        signal=9,
    )


@pytest.mark.parametrize("state", list(TaskState))
def test_every_state_survives_encoding_and_decoding(state: TaskState) -> None:
    update = an_update(state)
    assert status_from_proto(status_to_proto(update), FRAMEWORK) == update


@pytest.mark.parametrize("reason", list(StatusReason))
def test_every_reason_survives_encoding_and_decoding(reason: StatusReason) -> None:
    update = an_update(TaskState.FAILED, reason)
    assert status_from_proto(status_to_proto(update), FRAMEWORK) == update


@pytest.mark.parametrize(
    "container", [ContainerStatus("9-abc", 42, "10.0.0.1"), ContainerStatus("9-abc")]
)
def test_the_container_status_survives_encoding_and_decoding(container: ContainerStatus) -> None:
    update = replace(an_update(TaskState.RUNNING), container=container)
    assert status_from_proto(status_to_proto(update), FRAMEWORK) == update


def test_addresses_are_where_mesos_clients_expect_them() -> None:
    container = ContainerStatus("9-abc", 42, "10.0.0.1")
    status = status_to_proto(replace(an_update(TaskState.RUNNING), container=container))
    told = status.container_status
    assert (told.container_id.value, told.executor_pid) == ("9-abc", 42)
    assert told.network_infos[0].ip_addresses[0].ip_address == "10.0.0.1"


def test_a_master_s_response_has_no_uuid_and_no_executor() -> None:
    response = StatusUpdate(
        FRAMEWORK, TaskId("t1"), AgentId(""), TaskState.UNKNOWN, StatusSource.MASTER, 5
    )
    message = status_to_proto(response)
    assert not message.HasField("uuid")
    assert not message.HasField("executor_id")
    assert not message.HasField("agent_id")
    assert status_from_proto(message, FRAMEWORK) == response


def test_an_invalid_exit_code_is_refused() -> None:
    message = status_to_proto(an_update(TaskState.FAILED))
    message.labels.labels[0].value = "many"
    with pytest.raises(BadMessage, match="must be a number, not 'many'"):
        status_from_proto(message, FRAMEWORK)


def test_a_uuid_of_another_length_is_refused() -> None:
    message = status_to_proto(an_update(TaskState.FAILED))
    message.uuid = b"short"
    with pytest.raises(BadMessage, match="16 bytes, not 5"):
        status_from_proto(message, FRAMEWORK)


def test_data_of_executors_and_checks_survive_encoding_and_decoding() -> None:
    update = replace(
        an_update(TaskState.RUNNING),
        executor_id=ExecutorId("x"),
        healthy=False,
        data=b"\0",
        labels=(("k", "v"),),
        check=CheckResult(ProbeKind.HTTP, status_code=404),
    )
    assert status_from_proto(status_to_proto(update), FRAMEWORK) == update


def test_limitations_and_pauses_survive_encoding_and_decoding() -> None:
    mem = Resources.of({"mem": 64_500})
    update = replace(an_update(TaskState.FAILED), limitation=mem, is_paused=True)
    assert status_from_proto(status_to_proto(update), FRAMEWORK) == update
    assert status_to_proto(update).limitation.resources[0].scalar.value == 64.5


def test_every_reason_of_mesos_is_known() -> None:
    assert {f"REASON_{each.name}" for each in StatusReason} == {*mesos_pb2.TaskStatus.Reason.keys()}
