"""Local clusters whose masters serve ZooKeeper clients, on ports that the system picks."""

import re
from pathlib import Path

from tests.harness.cluster.local_cluster import StartCluster
from trimast.local.cluster_file import ClusterFile
from trimast.local.startup import SETTINGS_NAME, log_of

ZOOKEEPER_SETTINGS = "[master]\nzookeeper_port = 0\n"


def start_with_zookeeper_ports(start_cluster: StartCluster, tmp_path: Path) -> ClusterFile:
    """Start a cluster whose masters serve ZooKeeper clients.

    Args:
        tmp_path: of the same test as `start_cluster`.
    """
    (tmp_path / "cluster").mkdir()
    (tmp_path / "cluster" / SETTINGS_NAME).write_text(ZOOKEEPER_SETTINGS)
    return start_cluster(masters=3, agents=2)


def zookeeper_address(cluster: ClusterFile) -> str:
    """Of all masters. Their logs name the ports."""
    logs = [log_of(cluster, master).read_text() for master in cluster.masters]
    found = [re.findall(r"zookeeper_clients_served address=(\S+)", log)[-1] for log in logs]
    return f"zk://{','.join(found)}/mesos"
