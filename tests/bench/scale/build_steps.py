"""The steps that a measured build runs itself, so that its masters get files in their own format.

This file runs as a script with the packages of that build. It may thus import only what release
1.2.0 has too.
"""

import asyncio
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final
from unittest.mock import patch

from msgspec.structs import replace

from tests.bench.crowded import agent_info
from tests.bench.pauses import restore_all, write_crowded
from tests.bench.scale.identities import create_identities
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_up, cluster_in
from trimast.local.startup import start_member
from trimast.model.agent import AgentInfo
from trimast.model.attributes import Attribute

START_WITHIN_S: Final = 300.0
AGENTS_PER_RACK: Final = 3


def labelled_info(number: int) -> AgentInfo:
    """Describe an agent with attributes. Masters trust only those that their registry has."""
    node = Attribute("node", f"n{number}")
    rack = Attribute("rack", f"r{number // AGENTS_PER_RACK}")
    return replace(agent_info(number), attributes=(node, rack))


def restore(cluster: ClusterFile, tasks: str, tasks_an_agent: str, frameworks: str) -> None:
    backup = cluster.directory.parent / "crowded.backup"
    with patch("tests.bench.crowded.agent_info", labelled_info):
        write_crowded(backup, int(tasks), cluster.name, int(tasks_an_agent), int(frameworks))
    restore_all(cluster, backup)
    backup.unlink()


def certify(cluster: ClusterFile, identities: str, agents: str) -> None:
    where = {m.id: {"raft": m.raft, "grpc": m.grpc, "http": m.http} for m in cluster.masters}
    create_identities(Path(identities), cluster.name, where, int(agents))


def start(cluster: ClusterFile, master_id: str, *options: str) -> None:
    member = cluster.member(master_id)
    assert member is not None
    start_member(cluster, member, *options)


def start_all(cluster: ClusterFile) -> None:
    asyncio.run(bring_up(cluster.directory, timeout_s=START_WITHIN_S))


STEPS: Final[dict[str, Callable[..., None]]] = {
    "restore": restore,
    "certify": certify,
    "start": start,
    "start_all": start_all,
}

if __name__ == "__main__":
    STEPS[sys.argv[1]](cluster_in(Path(sys.argv[2])), *sys.argv[3:])
