"""Converts agents to and from `mesos.v1.AgentInfo`."""

from trimast.mesos.codecs.resources import (
    attributes_from_proto,
    attributes_to_proto,
    resources_from_proto,
    resources_to_proto,
)
from trimast.model.agent import AgentInfo
from trimast.protos.mesos.v1 import mesos_pb2


def agent_info_from_proto(
    message: mesos_pb2.AgentInfo, *, boot_id: str = "", version: str = ""
) -> AgentInfo:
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
