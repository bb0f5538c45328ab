"""Describes how a running local cluster differs from a cluster on several machines."""

import json
from collections.abc import Iterator
from typing import Final

from trimast.local.cluster_file import Agent, ClusterFile
from trimast.net.client.http_peer import HttpPeer

TIMEOUT_S: Final = 2.0


def describe_differences(cluster: ClusterFile) -> Iterator[str]:
    """Yield a sentence for each difference that a user could be surprised by."""
    if not cluster.agents:
        return
    yield (
        "tasks run as you, in your current directory and with your environment; on a real "
        "cluster they start in an empty sandbox, as they do here with --clean"
    )
    count = len(cluster.agents)
    if count > 1 and not cluster.agents[0].resources:
        yield (
            f"each of the {count} agents offers all cores and memory of this machine, so together "
            f"they can overcommit it {count} times; --agent-resources sets smaller shares"
        )
    if reason := _find_missing_limits(cluster.agents[0]):
        yield (
            "tasks have no CPU or memory limits here, so a task that exceeds its --memory is "
            f"stopped only on a real cluster ({reason})"
        )


def _find_missing_limits(agent: Agent) -> str:
    """Return why the agent enforces no limits; "" if it does, or if it does not respond."""
    try:
        with HttpPeer(agent.http).connect(TIMEOUT_S) as connection:
            isolation = json.loads(connection.ask("GET", "/isolation", timeout_s=TIMEOUT_S).body)
    except OSError, ValueError:
        return ""
    if isolation.get("kind") != "process":
        return ""
    return str(isolation.get("reason") or "the agent uses no cgroups")
