"""Converts the hello of an agent and its short notices to their messages, and back."""

import math
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from trimast.link.orders import LINK_VERSION
from trimast.link.values import REPORTED_RESOURCES
from trimast.model import agent_link
from trimast.model.agent import ANCESTORS_MAX, AgentInfo, BrokenGpu, Incarnation, ServiceTask
from trimast.model.agent_link import Hello, LinkId
from trimast.model.disk_use import (
    REPORTED_USERS_MAX,
    REPORTED_VOLUMES_MAX,
    DiskUse,
    summarize_disk_use,
)
from trimast.model.ids import validate_id
from trimast.model.jobs.checkpoints import CopyOutcome
from trimast.model.releases import CAPABILITIES, OLDEST_PEER_VERSION, PEER_TOO_OLD
from trimast.model.resources import Resources
from trimast.model.strings import printable
from trimast.net.grpc.message_map import Converter, Converters, MessageMap
from trimast.net.grpc.messages import BadMessage, check_resource_count, check_text
from trimast.protos.trimast.v1 import agent_link_pb2 as pb

_PORT_MAX: Final = 65_535
_SETUP_PROBLEMS_MAX: Final = 8
_BROKEN_GPUS_MAX: Final = 256
_INCARNATION_CHARS_MAX: Final = 64
_GPU_CHARS_MAX: Final = 10
_REASON_CHARS_MAX: Final = 200
_VOLUME_ID_CHARS_MAX: Final = 255


def _write_broken_gpus(gpus: Sequence[BrokenGpu]) -> list[pb.BrokenGpu]:
    return [pb.BrokenGpu(gpu=broken.gpu, why=broken.why) for broken in gpus]


def _read_broken_gpus(messages: Sequence[pb.BrokenGpu]) -> tuple[BrokenGpu, ...]:
    """Decode broken GPUs as bounded, printable strings, since they are stored and displayed."""
    found = {
        printable(message.gpu)[:_GPU_CHARS_MAX]: _displayable(message.why)
        for message in messages[:_BROKEN_GPUS_MAX]
    }
    return tuple(BrokenGpu(gpu, reason) for gpu, reason in found.items())


def _read_setup_problems(problems: Sequence[str]) -> tuple[str, ...]:
    return tuple(map(_displayable, problems[:_SETUP_PROBLEMS_MAX]))


def _displayable(reason: str) -> str:
    return printable(reason)[:_REASON_CHARS_MAX]


def _read_figure(figure: float) -> float:
    """Replace the values that JSON cannot express, so that one agent cannot break a listing."""
    if math.isfinite(figure):
        return figure
    return 0.0


def _read_id(owner: str, text: str) -> str:
    if error := validate_id(text):
        raise BadMessage(f"{owner} id: {error}")
    return text


def _read_agent_id(text: str) -> str | None:
    if not text:
        return None
    return _read_id("agent", text)


_DISK_USE: Final = MessageMap(
    DiskUse,
    pb.DiskUse,
    {
        "user": Converter(str, _displayable),
        "volume_id": Converter(str, lambda volume_id: volume_id[:_VOLUME_ID_CHARS_MAX]),
    },
)


def _read_disk_use(message: pb.DiskUse) -> DiskUse:
    """Decode a report, without trusting the agent to have bounded and sorted it."""
    del message.users[REPORTED_USERS_MAX:]
    del message.volumes[REPORTED_VOLUMES_MAX:]
    reported = _DISK_USE.read(message)
    bounded = summarize_disk_use(reported.users, reported.volumes)
    return DiskUse(bounded.users, bounded.volumes, reported.needs_quotas)


_CHECKED: Final[Converters] = {
    "agent_id": Converter(lambda agent_id: agent_id or "", _read_agent_id),
    "framework_id": Converter(str, partial(_read_id, "framework")),
    "executor_id": Converter(str, partial(_read_id, "executor")),
    "reason": Converter(str, _displayable),
    "error": Converter(str, _displayable),
    "stall": Converter(str, _displayable),
    "health_error": Converter(str, _displayable),
    "machine_name": Converter(str, _displayable),
    "setup_problems": Converter(list, _read_setup_problems),
    "no_limits_reason": Converter(str, _displayable),
    "no_loopback_reason": Converter(str, _displayable),
    float: Converter(float, _read_figure),
    tuple[BrokenGpu, ...]: Converter(_write_broken_gpus, _read_broken_gpus),
    CopyOutcome: Converter(str, CopyOutcome),
    DiskUse: Converter(_DISK_USE.write, _read_disk_use),
    Resources: REPORTED_RESOURCES,
}
"""The fields that a master validates or bounds. It accepts any value of the others."""


def _notice(value_type: Any, message_type: Any) -> MessageMap[Any, Any]:
    return MessageMap(value_type, message_type, _CHECKED, exclude=("link_id",))


NOTICES: Final = {
    "goodbye": _notice(agent_link.Goodbye, pb.Goodbye),
    "follow_services": _notice(agent_link.FollowServices, pb.FollowServices),
    "stop_announced": _notice(agent_link.StopAnnounced, pb.StopAnnounced),
    "results_verified": _notice(agent_link.ResultsVerified, pb.ResultsVerified),
    "results_copied": _notice(agent_link.ResultsCopied, pb.ResultsCopied),
    "results_damaged": _notice(agent_link.ResultsDamaged, pb.ResultsDamaged),
    "manifest_written": _notice(agent_link.ManifestWritten, pb.ManifestWritten),
    "checkpoint_copied": _notice(agent_link.CheckpointCopied, pb.CheckpointCopied),
    "disk_space": _notice(agent_link.DiskSpace, pb.DiskSpace),
    "stall": _notice(agent_link.Stall, pb.Stall),
    "health": _notice(agent_link.Health, pb.Health),
    "broken_gpus": _notice(agent_link.BrokenGpus, pb.BrokenGpus),
    "from_executor": _notice(agent_link.MessageFromExecutor, pb.ExecutorMessage),
    "executor_ended": _notice(agent_link.ExecutorExited, pb.ExecutorExited),
}
"""The messages that are never split, by field of `AgentMessage`. Their `read` needs a `link_id`."""

MACHINE_REPORT: Final = MessageMap(agent_link.MachineReport, pb.MachineReport, _CHECKED)
SERVICE_TASK: Final = MessageMap(ServiceTask, pb.ServiceTask, _CHECKED)
_DESCRIPTION: Final = MessageMap(AgentInfo, pb.AgentDescription, _CHECKED)
_HELLO: Final = MessageMap(
    Hello,
    pb.Hello,
    _CHECKED,
    exclude=(
        *("link_id", "ip_address", "link_version", "is_outdated", *CAPABILITIES),
        *("digest", "inventory_digest"),
        *("info", "description"),
    ),
)


def hello_to_proto(hello: Hello) -> pb.Hello:
    message = _HELLO.write(hello)
    message.inventory_digest = hello.digest
    message.link_version = LINK_VERSION
    for capability in CAPABILITIES:
        setattr(message, capability, True)
    _DESCRIPTION.fill(message.description, hello.info)
    return message


def hello_from_proto(message: pb.Hello, link_id: LinkId, ip_address: str) -> Hello:
    """Convert a hello, or raise BadMessage."""
    check_text(message)
    for capability, version in CAPABILITIES.items():
        if version <= OLDEST_PEER_VERSION and not getattr(message, capability):
            raise BadMessage(f"this agent {PEER_TOO_OLD}")
    check_resource_count(message.description.attributes)
    info = _DESCRIPTION.read(message.description)
    hello = _HELLO.read(message, link_id=link_id, info=info, digest=message.inventory_digest)
    if not info.hostname:
        raise BadMessage("an agent's hostname must not be empty")
    if not 0 <= info.http_port <= _PORT_MAX:
        raise BadMessage(f"an agent's port must be between 0 and {_PORT_MAX}, not {info.http_port}")
    _check_incarnation(hello.incarnation)
    can_be_node = hello.can_be_node and message.exchanges_files
    is_outdated = not all(getattr(message, capability) for capability in CAPABILITIES)
    return replace(hello, ip_address=ip_address, can_be_node=can_be_node, is_outdated=is_outdated)


def _check_incarnation(incarnation: Incarnation) -> None:
    names = (incarnation.id, incarnation.machine, *incarnation.ancestors)
    if len(incarnation.ancestors) > ANCESTORS_MAX or max(map(len, names)) > _INCARNATION_CHARS_MAX:
        raise BadMessage("an agent's incarnation is too long")
