"""Encodes and decodes the commands of the registry in the replicated log.

A command has the name and the fields of its message. So a new one needs nothing here.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from operator import attrgetter, not_
from sys import intern
from typing import Any, Final, cast

from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass
from msgspec.structs import fields

from master.edge.converters import SENT_SOON
from master.edge.jobs.codec import FROM_1, JOB, fill_reports, read_reports
from master.registry.access.authority import RotateAuthority
from master.registry.access.command import AccessCommand, RecordAction
from master.registry.access.identities import CreateToken, EndToken, GrantAccess
from master.registry.agents import AdmitAgent
from master.registry.command import Command, Entry
from master.registry.commands import COMMANDS
from master.registry.frameworks import RemoveFramework
from master.registry.jobs.budget import JobBudget
from master.registry.jobs.reporting import ReportInstances
from master.registry.jobs.starting import StartInstances
from master.registry.jobs.submitting import SubmitJob
from master.registry.launches import LaunchTask
from master.registry.reservations import ConvertResources
from master.registry.tasks import GiveUpTask, ReportTask
from protos.trimast.v1 import agent_link_pb2, registry_access_pb2
from protos.trimast.v1 import registry_pb2 as pb
from protos.trimast.v1.registry_jobs_pb2 import JobCommand
from trimast.edge.wire.agent_codec import agent_info_from_proto, agent_info_to_proto
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.message_map import Converter, Converters, MessageMap
from trimast.edge.wire.operation_codec import (
    operation_from_number,
    operation_to_proto,
    resources_of,
)
from trimast.edge.wire.status_codec import status_from_proto
from trimast.model.ids import AgentId, FrameworkId, OperationId
from trimast.model.job import JobInfo
from trimast.model.status_update import StatusUpdate

_BUDGET: Final = MessageMap(JobBudget, pb.JobBudget, {})
_Place = Callable[[pb.RegistryCommand], Any]


@dataclass(frozen=True, slots=True)
class _Codec:
    """
    Attributes:
        place: the part of the message in the log that belongs to this kind of command.
        fill: writes a command there.
        read: makes the command from it.
    """

    place: _Place
    fill: Callable[[Any, Any], None]
    read: Callable[[Any], Any]


def command_to_bytes(entry: Entry) -> bytes:
    message = pb.RegistryCommand(
        epoch=entry.epoch, at_ms=entry.at_ms, by=entry.by, is_enrolled=entry.is_enrolled
    )
    if entry.budget is not None:
        _BUDGET.fill(message.budget, entry.budget)
    codec = _OF_KIND[type(entry.command)]
    place = codec.place(message)
    place.SetInParent()
    codec.fill(place, entry.command)
    return message.SerializeToString()


def command_from_bytes(data: bytes) -> Entry:
    """
    Raises:
        BadMessage: not a command that this version knows.
    """
    try:
        message = pb.RegistryCommand.FromString(data)
        command = _command(message)
        budget = _BUDGET.read(message.budget) if message.HasField("budget") else None
        return Entry(message.epoch, message.at_ms, command, message.by, message.is_enrolled, budget)
    except (DecodeError, ValueError, KeyError, TypeError, OverflowError) as error:
        raise BadMessage(f"not a registry command: {error}") from error


def access_command_from_proto(message: registry_access_pb2.AccessCommand) -> AccessCommand:
    """
    Raises:
        BadMessage, ValueError: this release does not know the command.
    """
    return cast("AccessCommand", _command(pb.RegistryCommand(access=message)))


def _command(message: pb.RegistryCommand) -> Command:
    name: str | None = message.WhichOneof("what")
    if name in {"job", "access"}:
        name = f"{name}.{getattr(message, name).WhichOneof('what')}"
    codec = _BY_NAME.get(name or "")
    if codec is None:
        raise BadMessage("this version does not know the command")
    command: Command = codec.read(codec.place(message))
    return command


def _fill_admission(message: pb.AdmitAgent, entry: AdmitAgent) -> None:
    message.agent_id = entry.agent_id
    message.info.CopyFrom(agent_info_to_proto(entry.info))
    message.boot_id = entry.info.boot_id
    message.version = entry.info.version


def _read_admission(message: pb.AdmitAgent) -> AdmitAgent:
    info = agent_info_from_proto(message.info, boot_id=message.boot_id, version=message.version)
    return AdmitAgent(AgentId(message.agent_id), info)


def _fill_conversion(message: pb.ConvertResources, entry: ConvertResources) -> None:
    message.framework_id = entry.framework_id
    message.agent_id = entry.agent_id
    operation = operation_to_proto(entry.operation)
    message.kind = operation.type
    message.resources.extend(resources_of(operation))
    if entry.operation.operation_id is not None:
        message.operation_id = entry.operation.operation_id


def _read_conversion(message: pb.ConvertResources) -> ConvertResources:
    operation_id = OperationId(message.operation_id) if message.HasField("operation_id") else None
    return ConvertResources(
        FrameworkId(message.framework_id),
        AgentId(message.agent_id),
        operation_from_number(message.kind, message.resources, operation_id),
    )


def _read_masters_report(message: agent_link_pb2.StatusReport) -> StatusUpdate:
    """It has no sequence, since no agent has made it."""
    return status_from_proto(message.status, FrameworkId(message.framework_id))


_CONVERTERS: Final[Converters] = {**SENT_SOON, JobInfo: JOB}
_MORE_CONVERTERS: Final[Mapping[type, Converters]] = {
    GiveUpTask: {"update": Converter(SENT_SOON[StatusUpdate].write, _read_masters_report)},
    LaunchTask: {"framework_id": Converter(str, intern)},
    RemoveFramework: {"retires_tasks": Converter(not_, not_)},
    StartInstances: {"version": FROM_1},
}
_RENAMED: Final[dict[Any, dict[str, str]]] = {
    GiveUpTask: {"update": "report"},
    RemoveFramework: {"retires_tasks": "retires_tasks_later"},
    ReportTask: {"update": "report"},
}
_BY_HAND: Final[Mapping[type, tuple[Callable[[Any, Any], None], Callable[[Any], Any]]]] = {
    AdmitAgent: (_fill_admission, _read_admission),
    ConvertResources: (_fill_conversion, _read_conversion),
    ReportInstances: (fill_reports, read_reports),
}
_WITHOUT_MESSAGE: Final[Mapping[str, type]] = {
    "job.submit": SubmitJob,
    "access.rotate": RotateAuthority,
    "access.create_token": CreateToken,
    "access.end_token": EndToken,
    "access.action": RecordAction,
}
"""Commands whose only value stands where others have a message."""


def _codecs() -> Iterator[tuple[str, type, _Codec]]:
    """Of all kinds of commands, with their names in the log."""
    kinds = {kind.__name__: kind for kind in COMMANDS}
    for group, outer in (
        ("", pb.RegistryCommand),
        ("job.", JobCommand),
        ("access.", registry_access_pb2.AccessCommand),
    ):
        for field in outer.DESCRIPTOR.oneofs_by_name["what"].fields:
            name, message = group + field.name, field.message_type
            if name in _WITHOUT_MESSAGE:
                kind = _WITHOUT_MESSAGE[name]
                yield name, kind, _only_value(kind, outer, attrgetter(group[:-1]), field.name)
            elif name == "access.grant":
                grant = MessageMap(GrantAccess, registry_access_pb2.ClientGrant, _CONVERTERS)
                place = attrgetter("access.grant.grant")
                yield name, GrantAccess, _Codec(place, grant.fill, grant.read)
            elif message is not None and name not in {"job", "access"}:
                kind = kinds[message.name]
                yield name, kind, _codec(kind, GetMessageClass(message), attrgetter(name))


def _codec(kind: type[Any], message: type[Message], place: _Place) -> _Codec:
    if kind in _BY_HAND:
        return _Codec(place, *_BY_HAND[kind])
    converters = {**_CONVERTERS, **_MORE_CONVERTERS.get(kind, {})}
    fields_ = MessageMap(kind, message, converters, renamed=_RENAMED.get(kind, {}))
    return _Codec(place, fields_.fill, fields_.read)


def _only_value(kind: type[Any], outer: type[Message], place: _Place, name: str) -> _Codec:
    [value] = fields(kind)
    others = {field.name for field in outer.DESCRIPTOR.fields} - {name}
    field = MessageMap(kind, outer, _CONVERTERS, renamed={value.name: name}, besides=others)
    return _Codec(place, field.fill, field.read)


_BY_NAME: Final = {name: codec for name, _, codec in _codecs()}
_OF_KIND: Final = {kind: codec for _, kind, codec in _codecs()}
