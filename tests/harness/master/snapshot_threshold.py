"""Lets the masters of a benchmark write snapshots more often."""

from trimast.local import startup
from trimast.local.cluster_file import ClusterFile, Master


def set_snapshot_threshold(log_bytes: int) -> None:
    """Set it for the local clusters that this process starts. They have no setting for it."""
    usual = startup.master_arguments

    def arguments(cluster: ClusterFile, master: Master) -> list[str]:
        return [*usual(cluster, master), "--snapshot-after-bytes", str(log_bytes)]

    startup.master_arguments = arguments
