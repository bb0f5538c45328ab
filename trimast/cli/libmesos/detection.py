"""Publishes this process through ZooKeeper, so that drivers reregister after it restarts.

A driver with a fixed address does not reconnect after losing its connection.
"""

import uuid

from protos.mesos.v1.mesos_pb2 import MasterInfo
from trimast.edge.clock import wall_ms
from trimast.edge.local_users import LocalUsers
from trimast.edge.mesos.facts import MASTER, MESOS_VERSION
from trimast.edge.mesos.json_writing import message_to_json
from trimast.edge.turns import Throttle
from trimast.edge.zookeeper.nodes import Nodes, nodes_for
from trimast.edge.zookeeper.server import ZooKeeperServer


async def serve_detectors(ip: str, port: int, zookeeper_port: int) -> ZooKeeperServer:
    """Start a ZooKeeper server that names this process as the leader.

    Args:
        ip, port: the IPv4 address and port at which drivers reach this process.

    Raises:
        CannotListen: the ZooKeeper port is unavailable.
    """
    server = ZooKeeperServer(LocalUsers(), Throttle())
    await server.start(ip, zookeeper_port)
    await server.publish(own_nodes(ip, port, wall_ms()))
    return server


def own_nodes(ip: str, port: int, started_ms: int) -> Nodes:
    """Return the nodes to publish. Clients see each restart as a newer leader."""
    info = MasterInfo(
        id=str(uuid.uuid4()),
        ip=int.from_bytes(bytes(map(int, ip.split("."))), "little"),
        port=port,
        pid=f"{MASTER}@{ip}:{port}",
        hostname=ip,
        version=MESOS_VERSION,
    )
    info.address.hostname = info.address.ip = ip
    info.address.port = port
    return nodes_for(started_ms // 1000, message_to_json(info))
