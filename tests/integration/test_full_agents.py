"""An agent whose disk is full keeps its tasks, takes no new ones, and is used again later."""

import asyncio
import os
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import StartCluster
from trimast.cli.connection import Masters
from trimast.framework import (
    NEVER_RAN,
    AgentId,
    Offer,
    Scheduler,
    SchedulerDriver,
    StatusUpdate,
    command_task,
)
from trimast.local.cluster_file import ClusterFile
from trimast.model.status_update import StatusSource
from trimast.model.task_lifecycle import TaskState

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small disk"),
]

DISK_MIB = 160


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """The small disk for the work directory of the first agent."""
    path = tmp_path / "cluster" / "a1"
    path.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m", "x", path], check=True)
    yield path
    subprocess.run(["umount", "--lazy", path], check=True)


class Launcher(Scheduler):
    """Repeats dropped launches.

    Attributes:
        ends: the terminal state of each finished task.
        dropped: messages of dropped launches.
        avoid: agents whose offers it declines.
    """

    def __init__(self) -> None:
        self.waiting: list[tuple[str, str]] = []
        self.ends: dict[str, StatusUpdate] = {}
        self.running: dict[str, AgentId] = {}
        self.dropped: list[str] = []
        self.avoid: set[AgentId] = set()
        self._commands: dict[str, str] = {}

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            count = 0 if offer.agent_id in self.avoid else 1
            some, self.waiting = self.waiting[:count], self.waiting[count:]
            self._commands.update(some)
            tasks = [command_task(name, line, cpus=0.1, mem_mib=8) for name, line in some]
            if tasks:
                driver.launch(offer, tasks, refuse_ms=0)
            else:
                driver.decline(offer, refuse_ms=50)

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        if update.state in NEVER_RAN:
            if update.source is StatusSource.AGENT:
                self.dropped.append(update.message)
            self.waiting.append((update.task_id, self._commands[update.task_id]))
        elif update.state.is_terminal:
            self.ends[update.task_id] = update
        elif update.state is TaskState.RUNNING:
            self.running[update.task_id] = update.agent_id

    async def until_finished(self, count: int) -> None:
        while len(self.ends) < count:  # noqa: ASYNC110 - updates come from the driver
            await asyncio.sleep(0.01)

    async def start_on_each(self, agents: set[AgentId], name: str, line: str) -> None:
        """Three tasks on each agent. An offer that was declined can take a second to come again,
        and by then the other agent would have got all tasks."""
        for place, agent_id in enumerate(agents):
            self.avoid = agents - {agent_id}
            names = [f"{name}-{3 * place + n}" for n in range(3)]
            self.waiting = [(each, line) for each in names]
            while not self.running.keys() >= set(names):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        self.avoid = set()


def fill_up(path: Path) -> None:
    subprocess.run(["dd", "if=/dev/zero", f"of={path}", "bs=1M"], capture_output=True)


async def states_of(cluster: ClusterFile) -> dict[str, str]:
    """The state of each agent in `trimast agents`, by its address."""
    with Masters(tuple(cluster.master_addresses), 10).api() as api:
        rows = list(api.list("/v1/agents"))
    return {row["http"]: row["state"] for row in rows}


async def until_state(cluster: ClusterFile, http: str, state: str) -> None:
    while (await states_of(cluster))[http] != state:  # noqa: ASYNC110 - asked anew
        await asyncio.sleep(0.05)


def test_a_full_disk_stops_no_work(small_disk: Path, start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=2)
    full, other = (agent.http for agent in cluster.agents)
    agents = {AgentId(agent.agent_id) for agent in cluster.agents}
    go = cluster.directory / "go"

    async def story() -> None:
        launcher = Launcher()
        driver = SchedulerDriver(launcher, "full", cluster.master_addresses)
        running = asyncio.create_task(driver.run())
        async with asyncio.timeout(60):
            until_go = f"until test -e {go}; do sleep 0.05; done; exit 3"
            await launcher.start_on_each(agents, "long", until_go)

            fill = small_disk / "fill"
            fill_up(fill)
            launcher.waiting = [(f"short-{n}", "true") for n in range(40)]
            await launcher.until_finished(40)
            assert {end.state for end in launcher.ends.values()} == {TaskState.FINISHED}
            assert len({end.agent_id for end in launcher.ends.values()}) == 1
            assert await states_of(cluster) == {full: "short_of_space", other: "active"}

            # Tasks kept running during the shortage, and their exits are reported.
            go.touch()
            await launcher.until_finished(46)
            assert [launcher.ends[f"long-{n}"].exit_code for n in range(6)] == [3] * 6
            assert all("nearly full" in why for why in launcher.dropped)

            fill.unlink()
            await until_state(cluster, full, "active")
            await launcher.start_on_each(agents, "again", "true")
            await launcher.until_finished(52)
            again = [launcher.ends[f"again-{n}"] for n in range(6)]
            assert {end.agent_id for end in again if end.state is TaskState.FINISHED} == agents
        driver.stop()
        await running

    asyncio.run(story())
