"""A real agent in a crowd gets work and reports, while a new leader has invited nobody else."""

import asyncio
from contextlib import AsyncExitStack, closing
from functools import partial
from pathlib import Path
from random import Random

import pytest

from tests.bench.crowded import agent_id_of
from tests.harness.agent.link_only import LinkOnly
from tests.harness.cluster.joined_cluster import JoinedCluster, response_to
from tests.harness.conditions import eventually, until
from trimast.auth.identity_directory import write_identity
from trimast.auth.own_identity import OwnIdentity
from trimast.master.server.admission import REGISTERING_MAX
from trimast.model.join_token import parse_token
from trimast.net.client.enrollment import join, load_or_create_key
from trimast.net.grpc.leader_finder import LeaderFinder

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

MASTERS = 3
CROWD = REGISTERING_MAX + 1
NO_BACKGROUND = """
import sys
if "trimast.master" in sys.orig_argv:
    from trimast.master.leader.agents import standby
    standby.BACKGROUND_AFTER_MS = 3_600_000
"""
"""Otherwise the test would race against the invitations in the background."""


async def start_crowd(cluster: JoinedCluster, stack: AsyncExitStack) -> list[LinkOnly]:
    token = parse_token(cluster.token("agent", "--uses", str(CROWD)))
    masters = [f"{cluster.address(machine)}:5052" for machine in cluster.machines[:MASTERS]]
    crowd = []
    for number in range(CROWD):
        directory = cluster.directory / agent_id_of(number)
        enrolled = await join(token, load_or_create_key(directory), name=agent_id_of(number))
        write_identity(
            directory,
            authorities_pem=enrolled.authorities_pem,
            certificate_pem=enrolled.certificate_pem,
            masters=enrolled.masters,
        )
        finder = LeaderFinder(masters, random=Random(number), identity=OwnIdentity(directory))
        agent = LinkOnly(number, finder)
        stack.push_async_callback(agent.link.stop)
        agent.link.open(0)
        crowd.append(agent)
    await until(lambda: all(agent.welcomes for agent in crowd), within_s=60)
    return crowd


def has_all_agents(cluster: JoinedCluster, machine: Path, state: str) -> bool:
    _, metrics = response_to(cluster, "admin", f"master {cluster.address(machine)}:5050 /metrics")
    return f"trimast_master_agents_{state} {CROWD + 1}.0" in metrics


def put_all_in_standby(cluster: JoinedCluster) -> None:
    old_leader = cluster.leader()
    followers = set(cluster.machines[:MASTERS]) - {old_leader}
    for follower in followers:
        assert eventually(partial(has_all_agents, cluster, follower, "waiting"))
    cluster.restart_leader()
    assert eventually(
        lambda: any(has_all_agents(cluster, master, "connected") for master in followers)
    )
    assert has_all_agents(cluster, cluster.leader(), "waiting")


def run_job_across_failovers(cluster: JoinedCluster) -> None:
    started = cluster.directory / "started"
    may_exit = cluster.directory / "may-exit"
    script = f"echo once >> {started}; until [ -e {may_exit} ]; do sleep 0.1; done"
    put_all_in_standby(cluster)
    cluster.run("submit", "--name", "job", "--constraint", "kind=real", "--", "sh", "-c", script)
    assert eventually(started.exists)
    assert eventually(lambda: "running" in cluster.run("tasks").lower())
    put_all_in_standby(cluster)
    may_exit.touch()
    cluster.run("job", "wait", "job")
    assert started.read_text() == "once\n"


def test_an_agent_in_standby_gets_work_and_reports(tmp_path: Path) -> None:
    async def story() -> None:
        async with AsyncExitStack() as stack:
            crowd = await start_crowd(cluster, stack)
            await asyncio.to_thread(run_job_across_failovers, cluster)
            assert {agent.welcomes for agent in crowd} == {1}

    (tmp_path / "sitecustomize.py").write_text(NO_BACKGROUND)
    with closing(JoinedCluster(tmp_path)) as cluster:
        cluster.variables["PYTHONPATH"] = str(tmp_path)
        cluster.agent_settings["attributes"] = "kind:real"
        cluster.set_up("init", "--cluster", "prod")
        for _ in range(MASTERS - 1):
            cluster.set_up("join", cluster.token("master"))
        cluster.set_up("join", cluster.token("agent"))
        asyncio.run(story())
