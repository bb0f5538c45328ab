"""Describes masters to Mesos clients."""

import socket
from typing import Any, Final

from trimast.master.config import MasterConfig
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.peers import PeerDirectory
from trimast.mesos.facts import MASTER, MASTER_CAPABILITIES, MESOS_VERSION, version_document
from trimast.mesos.legacy_routes import flags_of
from trimast.model.addresses import join_host_port, split_host_port
from trimast.model.policy import ClusterPolicy
from trimast.protos.mesos.v1 import mesos_pb2


def master_info(directory: PeerDirectory) -> mesos_pb2.MasterInfo:
    """Return the `MasterInfo` of this master."""
    return info_of(directory.own_id, directory.own.http)


def info_of(master_id: str, http: str, ip: str = "") -> mesos_pb2.MasterInfo:
    """Return the `MasterInfo` of a master.

    Args:
        http: The master's HTTP address, as host:port.
        ip: The IP address of the host, if `http` has a host name and the client needs the address.
    """
    host, port = split_host_port(http)
    info = mesos_pb2.MasterInfo(
        id=master_id,
        ip=_ip_to_int(ip or host),
        port=port,
        pid=f"{MASTER}@{join_host_port(ip or host, port)}",
        hostname=host,
        version=MESOS_VERSION,
    )
    info.address.hostname = host
    info.address.port = port
    if info.ip:
        info.address.ip = ip or host
    for name in MASTER_CAPABILITIES:
        info.capabilities.add(type=mesos_pb2.MasterInfo.Capability.Type.Value(name))
    return info


def _ip_to_int(host: str) -> int:
    """Return an IPv4 address as its bytes in network order, read as a little-endian integer.

    Mesos has used this encoding since before the `address` field existed. The field is required, so
    a host name or an IPv6 address yields 0.
    """
    try:
        return int.from_bytes(socket.inet_aton(host), "little")
    except OSError:
        return 0


class MasterDescription:
    """The description of this master. `started_s` is its start as Unix time."""

    def __init__(self, config: MasterConfig, directory: PeerDirectory, started_s: float) -> None:
        # Settings contain no secrets, only the names of files that do.
        self.flags: Final = flags_of(config)
        self.started_s: Final = started_s
        self.cluster: Final = config.cluster
        self.directory: Final = directory

    def show_policy(self, policy: ClusterPolicy) -> None:
        """Replace the flags that the policy of the cluster overrides."""
        self.flags.update(flags_of(policy))

    def follower_document(self, leader_address: str) -> dict[str, Any]:
        """Return the fields of `/state` that a follower knows."""
        return {
            **version_document(),
            "pid": master_info(self.directory).pid,
            "leader": f"{MASTER}@{leader_address}",
            "cluster": self.cluster,
        }

    def document(self, leader: ActiveLeader) -> dict[str, Any]:
        """Return the fields of `/state` that describe the leader."""
        info = master_info(self.directory)
        return {
            **version_document(),
            "start_time": self.started_s,
            "elected_time": leader.began_at_ms / 1000,
            "id": info.id,
            "pid": info.pid,
            "hostname": info.hostname,
            "capabilities": (*MASTER_CAPABILITIES, "QUOTA_V2"),
            "leader": info.pid,
            "leader_info": {
                "id": info.id,
                "pid": info.pid,
                "port": info.port,
                "hostname": info.hostname,
            },
            "cluster": self.cluster,
            "flags": self.flags,
        }
