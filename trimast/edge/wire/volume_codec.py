"""Persistent volumes <-> trimast.v1 messages."""

from protos.trimast.v1 import agent_link_pb2
from trimast.edge.wire.bad_message import BadMessage
from trimast.model.ids import validate_id
from trimast.model.volume import HeldVolume, VolumeRecord


def held_volume_to_proto(volume: HeldVolume) -> agent_link_pb2.HeldVolume:
    return agent_link_pb2.HeldVolume(
        role=volume.role, persistence_id=volume.persistence_id, fence=volume.fence
    )


def held_volume_from_proto(message: agent_link_pb2.HeldVolume) -> HeldVolume:
    """Convert a held volume, or raise BadMessage."""
    error = validate_id(message.persistence_id)
    if error is not None:
        raise BadMessage(f"persistence id: {error}")
    # It becomes the name of a directory, with slashes replaced by spaces.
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
