"""Converts the orders of a master, and the volumes in them, to their messages and back."""

from typing import Any, Final

from trimast.link.launches import FRAMEWORK
from trimast.model import agent_link
from trimast.model.agent import HeldVolume, VolumeRecord
from trimast.model.agent_link import HeldCopies
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import validate_id
from trimast.model.jobs.checkpoints import CheckpointId
from trimast.net.grpc.message_map import Converter, MessageMap
from trimast.net.grpc.messages import BadMessage
from trimast.protos.trimast.v1 import agent_link_pb2 as pb

LINK_VERSION: Final = 2
"""The version of the link that this release announces; see `Hello.link_version`."""


def held_volume_to_proto(volume: HeldVolume) -> pb.HeldVolume:
    return pb.HeldVolume(role=volume.role, persistence_id=volume.persistence_id, fence=volume.fence)


def held_volume_from_proto(message: pb.HeldVolume) -> HeldVolume:
    """Convert a held volume, or raise BadMessage."""
    error = validate_id(message.persistence_id)
    if error is not None:
        raise BadMessage(f"persistence id: {error}")
    # The role becomes a directory name, with slashes replaced by spaces.
    error = validate_id(message.role.replace("/", " "))
    if error is not None:
        raise BadMessage(f"role of a volume: {error}")
    return HeldVolume(message.role, message.persistence_id, message.fence)


def kept_volume_to_proto(record: VolumeRecord) -> pb.KeptVolume:
    return pb.KeptVolume(volume=held_volume_to_proto(record.volume), is_doomed=record.is_doomed)


def kept_volume_from_proto(message: pb.KeptVolume) -> VolumeRecord:
    """Convert a volume record, or raise BadMessage."""
    return VolumeRecord(held_volume_from_proto(message.volume), message.is_doomed)


CHECKPOINT_ID: Final = MessageMap(CheckpointId, pb.CheckpointId)
HELD_COPIES: Final = MessageMap(HeldCopies, pb.HeldCopies)
KILL: Final = MessageMap(agent_link.KillTask, pb.KillTask)
PAUSE: Final = MessageMap(agent_link.PauseTask, pb.PauseTask)
_VOLUMES: Final = {VolumeRecord: Converter(kept_volume_to_proto, kept_volume_from_proto)}
_FRAMEWORKS: Final = {FrameworkInfo: FRAMEWORK}
SINGLE_ORDERS: Final[dict[str, MessageMap[Any, Any]]] = {
    "welcome": MessageMap(agent_link.Welcome, pb.Welcome),
    "taken": MessageMap(agent_link.ReportsTaken, pb.ReportsTaken),
    "to_executor": MessageMap(agent_link.ExecutorMessage, pb.ExecutorMessage),
    "shutdown": MessageMap(agent_link.ShutDownExecutor, pb.ShutDownExecutor),
    "framework_updated": MessageMap(agent_link.FrameworkChanged, pb.FrameworkUpdated, _FRAMEWORKS),
    "keep_volumes": MessageMap(agent_link.KeepVolumes, pb.KeepVolumes, _VOLUMES),
    "route_service": MessageMap(agent_link.RouteService, pb.RouteService),
    "ping": MessageMap(agent_link.Ping, pb.Ping),
    "verify_results": MessageMap(agent_link.VerifyResults, pb.VerifyResults),
    "write_manifest": MessageMap(agent_link.WriteManifest, pb.WriteManifest),
    "copy_checkpoint": MessageMap(agent_link.CopyCheckpoint, pb.CopyCheckpoint),
    "copy_results": MessageMap(agent_link.CopyResults, pb.CopyResults),
    "set_time_limit": MessageMap(agent_link.SetTimeLimit, pb.SetTimeLimit),
    "rejected": MessageMap(agent_link.AgentRejected, pb.AgentRejected),
}
"""The orders that are sent one per message, by field of `MasterMessage`. Others are batched."""
