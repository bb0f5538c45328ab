"""Builds the `MasterInfo` messages that describe masters to Mesos clients."""

import socket

from master.edge.directory import Directory
from master.edge.peers_text import host_and_port
from protos.mesos.v1 import mesos_pb2
from trimast.edge.mesos.facts import MASTER, MASTER_CAPABILITIES, MESOS_VERSION


def master_info(directory: Directory) -> mesos_pb2.MasterInfo:
    """Return the `MasterInfo` of this master."""
    return info_of(directory.own_id, directory.own.http)


def info_of(master_id: str, http: str, ip: str = "") -> mesos_pb2.MasterInfo:
    """Return the `MasterInfo` of a master.

    Args:
        http: The master's HTTP address, as host:port.
        ip: The IP address of the host, if `http` has a host name and the client needs the address.
    """
    host, port = host_and_port(http)
    info = mesos_pb2.MasterInfo(
        id=master_id,
        ip=_ip_to_int(ip or host),
        port=port,
        pid=f"{MASTER}@{ip or host}:{port}",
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
