"""Converts agents to `mesos.v1.AgentInfo`."""

from trimast.mesos.codecs.resources import attributes_to_proto, resources_to_proto
from trimast.model.agent import AgentInfo
from trimast.protos.mesos.v1 import mesos_pb2


def agent_info_to_proto(info: AgentInfo) -> mesos_pb2.AgentInfo:
    return mesos_pb2.AgentInfo(
        hostname=info.hostname,
        port=info.http_port,
        resources=resources_to_proto(info.resources),
        attributes=attributes_to_proto(info.attributes),
    )
