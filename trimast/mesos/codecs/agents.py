"""Converts agents, their volumes and their orders to and from protobuf."""

from typing import Any, Final

from trimast.mesos.codecs.frameworks import framework_info_from_proto, framework_info_to_proto
from trimast.mesos.codecs.resources import (
    attributes_from_proto,
    attributes_to_proto,
    resources_from_proto,
    resources_to_proto,
)
from trimast.model import agent_link
from trimast.model.agent import AgentInfo, HeldVolume, VolumeRecord
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import validate_id
from trimast.net.message_map import Converter, MessageMap
from trimast.net.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.trimast.v1 import agent_link_pb2
from trimast.protos.trimast.v1 import agent_link_pb2 as pb

_PORT_MAX = 65_535


def agent_info_from_proto(
    message: mesos_pb2.AgentInfo, *, boot_id: str = "", version: str = ""
) -> AgentInfo:
    if not message.hostname:
        raise BadMessage("an agent's hostname must not be empty")
    if not 0 <= message.port <= _PORT_MAX:
        raise BadMessage(f"an agent's port must be between 0 and {_PORT_MAX}, not {message.port}")
    return AgentInfo(
        hostname=message.hostname,
        http_port=message.port,
        resources=resources_from_proto(message.resources),
        attributes=attributes_from_proto(message.attributes),
        boot_id=boot_id,
        version=version,
    )


def agent_info_to_proto(info: AgentInfo) -> mesos_pb2.AgentInfo:
    return mesos_pb2.AgentInfo(
        hostname=info.hostname,
        port=info.http_port,
        resources=resources_to_proto(info.resources),
        attributes=attributes_to_proto(info.attributes),
    )


def held_volume_to_proto(volume: HeldVolume) -> agent_link_pb2.HeldVolume:
    return agent_link_pb2.HeldVolume(
        role=volume.role, persistence_id=volume.persistence_id, fence=volume.fence
    )


def held_volume_from_proto(message: agent_link_pb2.HeldVolume) -> HeldVolume:
    """Convert a held volume, or raise BadMessage."""
    error = validate_id(message.persistence_id)
    if error is not None:
        raise BadMessage(f"persistence id: {error}")
    # The role becomes a directory name, with slashes replaced by spaces.
    error = validate_id(message.role.replace("/", " "))
    if error is not None:
        raise BadMessage(f"role of a volume: {error}")
    return HeldVolume(message.role, message.persistence_id, message.fence)


def kept_volume_to_proto(record: VolumeRecord) -> agent_link_pb2.KeptVolume:
    return agent_link_pb2.KeptVolume(
        volume=held_volume_to_proto(record.volume), is_doomed=record.is_doomed
    )


def kept_volume_from_proto(message: agent_link_pb2.KeptVolume) -> VolumeRecord:
    """Convert a volume record, or raise BadMessage."""
    return VolumeRecord(held_volume_from_proto(message.volume), message.is_doomed)


KILL: Final = MessageMap(agent_link.KillTask, pb.KillTask)
PAUSE: Final = MessageMap(agent_link.PauseTask, pb.PauseTask)
_VOLUMES: Final = {VolumeRecord: Converter(kept_volume_to_proto, kept_volume_from_proto)}
_FRAMEWORKS: Final = {FrameworkInfo: Converter(framework_info_to_proto, framework_info_from_proto)}
SINGLE_ORDERS: Final[dict[str, MessageMap[Any, Any]]] = {
    "welcome": MessageMap(agent_link.Welcome, pb.Welcome),
    "taken": MessageMap(agent_link.ReportsTaken, pb.ReportsTaken),
    "to_executor": MessageMap(agent_link.ExecutorMessage, pb.ExecutorMessage),
    "shutdown": MessageMap(agent_link.ShutDownExecutor, pb.ShutDownExecutor),
    "framework_changed": MessageMap(agent_link.FrameworkChanged, pb.FrameworkChanged, _FRAMEWORKS),
    "keep_volumes": MessageMap(agent_link.KeepVolumes, pb.KeepVolumes, _VOLUMES),
    "ping": MessageMap(agent_link.Ping, pb.Ping),
    "rejected": MessageMap(agent_link.AgentRejected, pb.AgentRejected),
}
"""The orders that are sent one per message, by field of `MasterMessage`. Others are batched."""
