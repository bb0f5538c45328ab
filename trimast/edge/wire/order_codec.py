"""Orders of masters to agents <-> their messages. `RunTask` is written and read in other ways."""

from typing import Any, Final

from protos.trimast.v1 import agent_link_pb2 as pb
from trimast.edge.wire.framework_codec import framework_info_from_proto, framework_info_to_proto
from trimast.edge.wire.message_map import Converter, MessageMap
from trimast.edge.wire.volume_codec import kept_volume_from_proto, kept_volume_to_proto
from trimast.model import agent_link
from trimast.model.framework import FrameworkInfo
from trimast.model.volume import VolumeRecord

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
"""By their field of `MasterMessage`. Of the others, a message has several."""
