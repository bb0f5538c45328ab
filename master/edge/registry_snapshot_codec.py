"""Encodes and decodes snapshots of the registry, a few records at a time."""

from collections.abc import Iterable, Iterator
from typing import Final

from google.protobuf.message import DecodeError
from msgspec.structs import replace

from master.edge.access.codec import access_to_protos, restore_access
from master.edge.converters import CONVERTERS
from master.edge.jobs.codec import job_record_from_proto, job_record_to_proto
from master.registry.records import (
    AgentRecord,
    FrameworkRecord,
    MachineRecord,
    OperationRecord,
    RoleRecord,
    TaskRecord,
)
from master.registry.snapshot import RegistrySnapshot
from master.registry.state import RegistryState
from master.registry.usage import Use
from protos.mesos.v1 import mesos_pb2
from protos.trimast.v1 import agent_link_pb2, registry_pb2
from protos.trimast.v1 import registry_snapshot_pb2 as pb
from trimast.edge.wire.agent_codec import agent_info_from_proto, agent_info_to_proto
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.message_map import Converter, MessageMap
from trimast.edge.wire.operation_codec import (
    operation_from_number,
    operation_to_proto,
    resources_of,
)
from trimast.edge.wire.resources_codec import resources_from_proto, resources_to_proto
from trimast.edge.wire.status_codec import status_from_proto, status_report_to_proto
from trimast.edge.wire.volume_codec import kept_volume_from_proto, kept_volume_to_proto
from trimast.model.agent import AgentInfo
from trimast.model.ids import AgentId, FrameworkId, MasterId, OperationId
from trimast.model.operation import Operation
from trimast.model.resources import Resources
from trimast.model.status_update import StatusUpdate

_RECORDS_PER_CHUNK: Final = 16
_CHUNK_BYTES: Final = 64 * 1024


def _report_from_proto(message: agent_link_pb2.StatusReport) -> StatusUpdate:
    """Of an agent or of a master, whose reports have no sequence."""
    return status_from_proto(
        message.status,
        FrameworkId(message.framework_id),
        sequence=message.sequence,
        fence=message.fence,
    )


def _operation_from_proto(message: mesos_pb2.Offer.Operation) -> Operation:
    return operation_from_number(message.type, resources_of(message), OperationId(message.id.value))


_AGENT: Final = MessageMap(
    AgentRecord,
    pb.SnapshotAgent,
    {**CONVERTERS, AgentInfo: Converter(agent_info_to_proto, agent_info_from_proto)},
    besides=("boot_id", "version"),
)
_FRAMEWORK: Final = MessageMap(FrameworkRecord, pb.SnapshotFramework, CONVERTERS)
_TASK: Final = MessageMap(
    TaskRecord,
    pb.SnapshotTask,
    {**CONVERTERS, StatusUpdate: Converter(status_report_to_proto, _report_from_proto)},
    besides=("latest", "latest_is_last_report"),
)
_OPERATION: Final = MessageMap(
    OperationRecord,
    pb.SnapshotOperation,
    {Operation: Converter(operation_to_proto, _operation_from_proto)},
)
_ROLE: Final = MessageMap(RoleRecord, pb.SnapshotRole, {})
_MACHINE: Final = MessageMap(MachineRecord, registry_pb2.MachineRecord, {})


def snapshot_chunks(snapshot: RegistrySnapshot) -> Iterator[bytes]:
    """Yields chunks that take about a millisecond each. Empties the snapshot."""
    waiting: list[bytes] = []
    waiting_bytes = 0
    for part in _parts(snapshot):
        # Concatenated protobuf messages of one type are a single message with the fields of all.
        data = part.SerializeToString()
        waiting.append(data)
        waiting_bytes += len(data)
        if len(waiting) >= _RECORDS_PER_CHUNK or waiting_bytes >= _CHUNK_BYTES:
            yield b"".join(waiting)
            waiting.clear()
            waiting_bytes = 0
    yield b"".join(waiting) + pb.RegistrySnapshotPart(is_last=True).SerializeToString()


class RegistryReading:
    """
    Attributes:
        state: built from the chunks so far.
        is_whole: the last chunk was read.
    """

    def __init__(self) -> None:
        self.state: Final = RegistryState()
        self.is_whole = False

    def take(self, chunk: bytes) -> None:
        """
        Raises:
            BadMessage: not part of a snapshot that this version knows.
        """
        try:
            self._take(pb.RegistrySnapshotPart.FromString(chunk))
        except (DecodeError, ValueError, KeyError, TypeError, OverflowError) as error:
            raise BadMessage(f"not a registry snapshot: {error}") from error

    def _take(self, part: pb.RegistrySnapshotPart) -> None:
        state = self.state
        if self.is_whole:
            raise BadMessage("data after the end of a registry snapshot")
        if part.HasField("head"):
            state.epoch = part.head.epoch
            state.command_version = part.head.command_version
            state.rules_version = part.head.job_rules
            has_leader = part.head.HasField("leader_id")
            state.leader_id = MasterId(part.head.leader_id) if has_leader else None
        for agent in map(_agent_from_proto, part.agents):
            state.agents[agent.agent_id] = agent
        for framework in map(_FRAMEWORK.read, part.frameworks):
            state.frameworks[framework.framework_id] = framework
        for task in map(_task_from_proto, part.tasks):
            state.index_task(task)
        for task in map(_task_from_proto, part.completed_tasks):
            state.completed_tasks[task.key, task.fence] = task
        for framework in map(_FRAMEWORK.read, part.completed_frameworks):
            state.completed_frameworks[framework.framework_id] = framework
        for used in part.used:
            state.used[AgentId(used.agent_id)] = resources_from_proto(used.resources)
        for reserved in part.reserved:
            state.reserved[AgentId(reserved.agent_id)] = resources_from_proto(reserved.resources)
        for volumes in part.volumes:
            kept = tuple(map(kept_volume_from_proto, volumes.volumes))
            state.volumes[AgentId(volumes.agent_id)] = kept
        for job, instances in map(job_record_from_proto, part.jobs):
            state.jobs.restore(job, instances)
        for past, _ in map(job_record_from_proto, part.past_jobs):
            state.jobs.put_past(past)
        for operation in map(_OPERATION.read, part.operations):
            state.add_operation(operation)
        for role in map(_ROLE.read, part.roles):
            state.roles[role.name] = role
        for machine in map(_MACHINE.read, part.machines):
            state.machines[machine.machine] = machine
        for each in part.usage:
            seconds = Resources(tuple((one.name, one.milli) for one in each.used))
            state.usage.setdefault(each.day, {})[Use(each.role, each.client, each.work)] = seconds
        restore_access(state.access, part.access)
        state.changes.keep()
        self.is_whole = part.is_last


def _parts(snapshot: RegistrySnapshot) -> Iterable[pb.RegistrySnapshotPart]:
    head = pb.SnapshotHead(
        epoch=snapshot.epoch,
        leader_id=snapshot.leader_id,
        command_version=snapshot.command_version,
        job_rules=snapshot.rules_version,
    )
    yield pb.RegistrySnapshotPart(head=head)
    for agent in snapshot.agents:
        yield pb.RegistrySnapshotPart(agents=[_agent_to_proto(agent)])
    for framework in snapshot.frameworks:
        yield pb.RegistrySnapshotPart(frameworks=[_FRAMEWORK.write(framework)])
    for task in _drained(snapshot.tasks):
        yield pb.RegistrySnapshotPart(tasks=[_task_to_proto(task)])
    for task in snapshot.completed_tasks:
        yield pb.RegistrySnapshotPart(completed_tasks=[_task_to_proto(task)])
    for framework in snapshot.completed_frameworks:
        yield pb.RegistrySnapshotPart(completed_frameworks=[_FRAMEWORK.write(framework)])
    for agent_id, used in snapshot.used:
        message = pb.SnapshotUsed(agent_id=agent_id, resources=resources_to_proto(used))
        yield pb.RegistrySnapshotPart(used=[message])
    for agent_id, reserved in snapshot.reserved:
        message = pb.SnapshotUsed(agent_id=agent_id, resources=resources_to_proto(reserved))
        yield pb.RegistrySnapshotPart(reserved=[message])
    for agent_id, volumes in snapshot.volumes:
        kept = pb.SnapshotVolumes(agent_id=agent_id, volumes=map(kept_volume_to_proto, volumes))
        yield pb.RegistrySnapshotPart(volumes=[kept])
    for role in snapshot.roles:
        yield pb.RegistrySnapshotPart(roles=[_ROLE.write(role)])
    for machine in snapshot.machines:
        yield pb.RegistrySnapshotPart(machines=[_MACHINE.write(machine)])
    for day, use, seconds in snapshot.usage:
        each = [registry_pb2.Quantity(name=name, milli=milli) for name, milli in seconds.scalars]
        row = pb.SnapshotUse(day=day, used=each, **use._asdict())
        yield pb.RegistrySnapshotPart(usage=[row])
    for access in access_to_protos(snapshot.access):
        yield pb.RegistrySnapshotPart(access=access)
    for operation in snapshot.operations:
        yield pb.RegistrySnapshotPart(operations=[_OPERATION.write(operation)])
    for job, instances in snapshot.jobs:
        yield pb.RegistrySnapshotPart(jobs=[job_record_to_proto(job, instances)])
    for past in snapshot.past_jobs:
        yield pb.RegistrySnapshotPart(past_jobs=[job_record_to_proto(past, [])])


def _drained(tasks: list[TaskRecord]) -> Iterator[TaskRecord]:
    """Releases records one by one: freeing a million at once would block the event loop."""
    tasks.reverse()
    while tasks:
        yield tasks.pop()


def _agent_to_proto(agent: AgentRecord) -> pb.SnapshotAgent:
    message = _AGENT.write(agent)
    message.boot_id, message.version = agent.info.boot_id, agent.info.version
    return message


def _agent_from_proto(message: pb.SnapshotAgent) -> AgentRecord:
    agent = _AGENT.read(message)
    return replace(
        agent, info=replace(agent.info, boot_id=message.boot_id, version=message.version)
    )


def _task_to_proto(task: TaskRecord) -> pb.SnapshotTask:
    message = _TASK.write(task)
    if task.reports and task.reports[-1] == task.latest:
        message.latest_is_last_report = True
    elif task.latest is not None:
        message.latest.CopyFrom(status_report_to_proto(task.latest))
    return message


def _task_from_proto(message: pb.SnapshotTask) -> TaskRecord:
    task = _TASK.read(message)
    if message.latest_is_last_report and task.reports:
        return replace(task, latest=task.reports[-1])
    if message.HasField("latest"):
        return replace(task, latest=_report_from_proto(message.latest))
    return task
