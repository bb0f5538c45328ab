"""Finds and kills the leader of a local cluster, and reads the next leader's failover report."""

import json
from dataclasses import dataclass
from random import Random

from trimast.local.cluster_file import ClusterFile, Master
from trimast.local.lifecycle import kill_member
from trimast.local.startup import StartFailed
from trimast.net import errors
from trimast.net.client.sessions import create_session
from trimast.net.grpc.leader_finder import LeaderFinder, NoLeader
from trimast.process.clock import wall_ms


@dataclass(frozen=True, slots=True)
class Failover:
    """The measurements of one failover.

    Attributes:
        killed, leader: Ids of the old and the new leader.
        killed_ms: The wall-clock time of the kill.
        leader_s, commit_s: The time from the kill until the election, and until the first commit.
    """

    killed: str
    leader: str
    killed_ms: int
    leader_s: float
    commit_s: float


async def fail_over(cluster: ClusterFile, leader: Master) -> Failover:
    """Kill the leader and measure the failover. Raises StartFailed if the observer exits."""
    witness = next(master for master in cluster.masters if master != leader)
    url = f"http://{witness.http}/watch?only=status"
    async with create_session() as session, session.ws_connect(url) as socket:
        await socket.receive()  # Skip earlier failovers.
        killed_ms = wall_ms()
        kill_member(cluster, leader.id)
        async for message in socket:
            content = json.loads(message.data)
            if content["type"] != "failover" or content["failover"]["old_leader"] != leader.id:
                continue
            report = content["failover"]
            # The report counts from the last heartbeat. All processes share one clock.
            heartbeat_ago_ms = killed_ms - report["began_at_ms"]
            return Failover(
                killed=leader.id,
                leader=report["new_leader"],
                killed_ms=killed_ms,
                leader_s=(report["elected_ms"] - heartbeat_ago_ms) / 1000,
                commit_s=(report["committed_ms"] - heartbeat_ago_ms) / 1000,
            )
    raise StartFailed(f"{witness.id} exited during the failover of {leader.id}")


async def leader_of(cluster: ClusterFile, timeout_s: float) -> Master:
    """Return the leader. Raises NoLeader if none is found within the timeout."""
    finder = LeaderFinder(cluster.master_addresses, random=Random())
    try:
        leader = await finder.find(timeout_s)
    except NoLeader as error:
        raise errors.NoLeader(str(error)) from None
    finally:
        await finder.close()
    [master] = (member for member in cluster.masters if member.id == leader.master_id)
    return master
