"""Calls of frameworks, as they are sent over HTTP and gRPC."""

from collections.abc import Callable, Mapping
from random import Random
from typing import Any, Final

from tests.fuzz.end_to_end.requests import KnownIds
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

Call = scheduler_pb2.Call
_Operation = mesos_pb2.Offer.Operation
_SCALAR: Final = mesos_pb2.Value.SCALAR


def subscribe(name: str) -> Call:
    call = Call(type=Call.SUBSCRIBE)
    info = call.subscribe.framework_info
    info.user, info.name, info.failover_timeout, info.checkpoint = "root", name, 0.0, True
    info.roles.append("*")
    info.capabilities.add(type=mesos_pb2.FrameworkInfo.Capability.MULTI_ROLE)
    info.labels.labels.add(key="k", value="v")
    info.webui_url = "http://x"
    return call


def of_framework(kind: Call.Type.ValueType, framework_id: str) -> Call:
    call = Call(type=kind)
    call.framework_id.value = framework_id
    return call


def launch(known: KnownIds, task_id: str, command: str = "true") -> Call:
    """Accepts an offer with one task."""
    call = of_framework(Call.ACCEPT, known.framework_id)
    call.accept.offer_ids.add(value=known.offer_id())
    call.accept.filters.refuse_seconds = 0
    task = call.accept.operations.add(type=_Operation.LAUNCH).launch.task_infos.add(name="t")
    task.task_id.value, task.agent_id.value = task_id, known.agent_id
    for name, amount in (("cpus", 0.01), ("mem", 1)):
        task.resources.add(name=name, type=_SCALAR).scalar.value = amount
    task.command.value = command
    task.command.environment.variables.add(name="A", value="b")
    task.labels.labels.add(key="k", value="v")
    task.kill_policy.grace_period.nanoseconds = 10**9
    return call


def scheduler_call(random: Random, known: KnownIds) -> Call:
    """Every second call accepts an offer, because that has the most fields."""
    if random.randrange(2):
        call = launch(known, f"task-{random.randrange(10**9)}")
        random.choice(_WAYS_TO_ACCEPT)(call.accept.operations[0])
        return call
    kind = random.choice([Call.REVIVE, Call.SUPPRESS, *_FILL])
    call = of_framework(kind, known.framework_id)
    if kind in _FILL:
        _FILL[kind](call, known)
    return call


def _with_checks(operation: _Operation) -> None:
    [task] = operation.launch.task_infos
    task.health_check.type = mesos_pb2.HealthCheck.COMMAND
    task.health_check.command.value = "true"
    task.check.type, task.check.tcp.port = mesos_pb2.CheckInfo.TCP, 80


def _with_container(operation: _Operation) -> None:
    container = operation.launch.task_infos[0].container
    container.type = mesos_pb2.ContainerInfo.MESOS
    volume = container.volumes.add(container_path="v", mode=mesos_pb2.Volume.RW)
    volume.host_path = "/tmp"
    container.network_infos.add(name="none")


def _with_limits(operation: _Operation) -> None:
    [task] = operation.launch.task_infos
    task.command.uris.add(value="file:///etc/hosts")
    task.max_completion_time.nanoseconds = 10**9
    task.limits["cpus"].value = 0.5


def _with_executor(operation: _Operation) -> None:
    [task] = operation.launch.task_infos
    task.executor.executor_id.value = "e"
    task.executor.command.CopyFrom(task.command)
    task.executor.resources.extend(task.resources)
    task.ClearField("command")


def _as_group(operation: _Operation) -> None:
    [task] = operation.launch.task_infos
    operation.type = _Operation.LAUNCH_GROUP
    group = operation.launch_group
    group.executor.type = mesos_pb2.ExecutorInfo.CUSTOM
    group.executor.executor_id.value = "e"
    group.executor.command.value = "sleep 1"
    group.executor.resources.extend(task.resources)
    group.task_group.tasks.add().CopyFrom(task)
    operation.ClearField("launch")


def _as_reservation(operation: _Operation) -> None:
    operation.type = _Operation.RESERVE
    add_reserved_disk(operation.reserve.resources)
    operation.ClearField("launch")


def _as_volume(operation: _Operation) -> None:
    operation.type = _Operation.CREATE
    add_reserved_disk(operation.create.volumes)
    add_volume(operation.create.volumes[0])
    operation.ClearField("launch")


def add_reserved_disk(resources: Any) -> None:
    disk = resources.add(name="disk", type=_SCALAR)
    disk.scalar.value = 1
    disk.reservations.add(type=mesos_pb2.Resource.ReservationInfo.DYNAMIC, role="r", principal="p")


def add_volume(disk: mesos_pb2.Resource) -> None:
    disk.disk.persistence.id = "v"
    disk.disk.volume.container_path, disk.disk.volume.mode = "v", mesos_pb2.Volume.RW


_WAYS_TO_ACCEPT: Final = (
    _with_checks,
    _with_container,
    _with_limits,
    _with_executor,
    _as_group,
    _as_reservation,
    _as_volume,
)


def _fill_decline(call: Call, known: KnownIds) -> None:
    call.decline.offer_ids.add(value=known.offer_id())
    call.decline.filters.refuse_seconds = 0


def _fill_kill(call: Call, known: KnownIds) -> None:
    call.kill.task_id.value, call.kill.agent_id.value = "none", known.agent_id
    call.kill.kill_policy.grace_period.nanoseconds = 1


def _fill_shutdown(call: Call, known: KnownIds) -> None:
    call.shutdown.executor_id.value, call.shutdown.agent_id.value = "none", known.agent_id


def _fill_acknowledge(call: Call, known: KnownIds) -> None:
    about = call.acknowledge
    about.agent_id.value, about.task_id.value = known.agent_id, known.task_id
    about.uuid = b"x" * 16


def _fill_reconcile(call: Call, known: KnownIds) -> None:
    call.reconcile.tasks.add().task_id.value = known.task_id


def _fill_message(call: Call, known: KnownIds) -> None:
    call.message.agent_id.value, call.message.executor_id.value = known.agent_id, "e"
    call.message.data = b"data"


def _fill_request(call: Call, known: KnownIds) -> None:
    call.request.requests.add().agent_id.value = known.agent_id


def _fill_update(call: Call, known: KnownIds) -> None:
    info = call.update_framework.framework_info
    info.CopyFrom(subscribe("live").subscribe.framework_info)
    info.id.value = known.framework_id


def _fill_operations(call: Call, known: KnownIds) -> None:
    operation = call.reconcile_operations.operations.add()
    operation.operation_id.value, operation.agent_id.value = "o", known.agent_id


def _fill_operation_status(call: Call, known: KnownIds) -> None:
    about = call.acknowledge_operation_status
    about.agent_id.value, about.operation_id.value = known.agent_id, "o"
    about.uuid = b"x" * 16


_FILL: Final[Mapping[Call.Type.ValueType, Callable[[Call, KnownIds], None]]] = {
    Call.DECLINE: _fill_decline,
    Call.KILL: _fill_kill,
    Call.SHUTDOWN: _fill_shutdown,
    Call.ACKNOWLEDGE: _fill_acknowledge,
    Call.RECONCILE: _fill_reconcile,
    Call.MESSAGE: _fill_message,
    Call.REQUEST: _fill_request,
    Call.UPDATE_FRAMEWORK: _fill_update,
    Call.RECONCILE_OPERATIONS: _fill_operations,
    Call.ACKNOWLEDGE_OPERATION_STATUS: _fill_operation_status,
}
