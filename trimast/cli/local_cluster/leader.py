"""Finds the leading master of a local cluster."""

from random import Random

from trimast.cli.local_cluster.cluster_file import ClusterFile, Master
from trimast.edge.leader_finder import LeaderFinder


async def leader_of(cluster: ClusterFile, timeout_s: float) -> Master:
    """Return the leader. Raises NoLeader if none is found within the timeout."""
    finder = LeaderFinder(cluster.master_addresses, random=Random())
    try:
        leader = await finder.find(timeout_s)
    finally:
        await finder.close()
    [master] = (each for each in cluster.masters if each.id == leader.master_id)
    return master
