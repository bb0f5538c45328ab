"""Kills agents, launchers or both at any time: no task is lost or run twice.

AGENT_KILLS is the number of kills; `make soak` uses 200.
"""

import asyncio
import os
import signal
from collections import Counter
from pathlib import Path
from random import Random

import pytest
import structlog

from tests.harness.cluster.ledger_tasks import Writer, check, driver_for, ledger_of
from tests.harness.cluster.local_cluster import StartCluster
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import cluster_in, kill_member, revive, start_one
from trimast.local.processes import is_alive, launchers_under, send, tasks_left_under

log = structlog.get_logger()

KILLS = int(os.environ.get("AGENT_KILLS", "12"))
SEED = int(os.environ.get("SEED", "33"))
AGENT = "a1"
PAUSE_S_MAX = 2.0
"""Longer than a start, so that agents are killed both while they start and afterwards."""


async def kill_on(cluster: ClusterFile, random: Random, ledger: Path) -> None:
    for kills in range(1, KILLS + 1):
        await asyncio.sleep(random.uniform(0.0, PAUSE_S_MAX))
        what = random.choice(["agent", "agent", "launcher", "both"])
        now = cluster_in(cluster.directory)
        agent = now.member(AGENT)
        assert agent is not None
        if what != "launcher" and is_alive(agent.process):
            kill_member(now, AGENT)
        if what != "agent":
            for launcher in launchers_under(cluster.directory):
                send(launcher, signal.SIGKILL)
        if what != "launcher":
            start_one(cluster_in(cluster.directory), AGENT)
        if kills % 4 == 0 or kills == KILLS:
            # On a slow machine, nearly all kills would hit an agent that has yet to start.
            await wait_for_exits(ledger, 2 * kills + 1)


async def wait_for_exits(ledger: Path, count: int) -> None:
    while sum("end" in records for records in ledger_of(ledger).values()) < count:  # noqa: ASYNC110
        await asyncio.sleep(0.1)


@pytest.mark.timeout(600 + 5 * KILLS)
def test_every_task_runs_once_and_its_exit_code_is_reported(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=1)
    ledger = cluster.directory / "ledger"
    random = Random(SEED)

    async def story() -> None:
        writer = Writer(ledger, random)
        async with asyncio.timeout(120 + 5 * KILLS), driver_for(writer, cluster):
            await kill_on(cluster, random, ledger)
            await revive(cluster.directory)
            writer.is_enough = True
            try:
                await writer.until_over()
            except asyncio.CancelledError:
                going = {name: writer.runs[name] for name in writer.going}
                log.error("tasks_do_not_end", tasks=going)
                raise
        ledgers = ledger_of(ledger)
        ends = Counter(check(name, run, ledgers.get(name, [])) for name, run in writer.runs.items())
        log.info("agents_killed", seed=SEED, kills=KILLS, tasks=len(writer.runs), **ends)
        assert ends["as_it_did"] > 2 * KILLS
        assert list(tasks_left_under(cluster.directory)) == []

    asyncio.run(story())


def test_exits_of_tasks_are_reported_when_the_masters_are_back(
    small_cluster: ClusterFile,
) -> None:
    ledger = small_cluster.directory / "ledger"

    async def story() -> None:
        writer = Writer(ledger, Random(SEED), lasts_s=2.0)
        async with asyncio.timeout(60), driver_for(writer, small_cluster):
            await until_started(ledger, 5)
            writer.is_enough = True
            # A launch in transit would be lost with the master, which is not the subject here.
            await until_all_started(ledger, writer)
            kill_member(cluster_in(small_cluster.directory), "m1")
            going = writer.going
            await until_finished(ledger, {n for n in going if writer.runs[n].code is not None})
            # Kill the agent, too. Its reports are on its disk.
            kill_member(cluster_in(small_cluster.directory), AGENT)
            await revive(small_cluster.directory)
            await writer.until_over()
        ledgers = ledger_of(ledger)
        assert len(going) > 2
        for name, run in writer.runs.items():
            assert check(name, run, ledgers.get(name, [])) in {"as_it_did", "killed"}

    asyncio.run(story())


async def until_started(ledger: Path, count: int) -> None:
    while len(ledger_of(ledger)) < count:  # noqa: ASYNC110 - tasks write it
        await asyncio.sleep(0.01)


async def until_all_started(ledger: Path, writer: Writer) -> None:
    while not writer.going <= ledger_of(ledger).keys():  # noqa: ASYNC110
        await asyncio.sleep(0.01)


async def until_finished(ledger: Path, names: set[str]) -> None:
    while not all("end" in ledger_of(ledger).get(n, []) for n in names):  # noqa: ASYNC110
        await asyncio.sleep(0.01)
