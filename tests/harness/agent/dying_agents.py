"""Kills agents, and sometimes their launchers, while they start tasks on the bridge network.

    python -m tests.harness.agent.dying_agents DIRECTORY KILLS

This is a separate program because it forks. Each agent then starts in milliseconds.
"""

import asyncio
import os
import signal
import sys
import time
from pathlib import Path
from random import Random

from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, KEY, task_info
from trimast.agent.core.effects import FindProcess, StartProcess
from trimast.agent.core.limits import Isolation
from trimast.agent.runtime.isolation import IsolationSettings
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, Network, PortMapping

PORTS = range(41_000, 41_050)
LIFE_MAX_S = 0.4


def containerizer(directory: Path, on_event: object = lambda _event: None) -> LauncherContainerizer:
    return LauncherContainerizer(
        directory / "launcher",
        Sandboxes(directory / "boxes"),
        on_event,  # type: ignore[arg-type]
        idle_s=5,
        isolation=IsolationSettings(Isolation.AUTO, "trimast-test"),
    )


def bridged(line: str, fence: int, *ports: int) -> StartProcess:
    """Return the order for a task in the network `bridge`, with these ports."""
    mappings = tuple(PortMapping(port, port) for port in ports)
    container = ContainerInfo(network=Network.BRIDGE, port_mappings=mappings)
    task = replace(task_info(KEY), command=CommandInfo(line), container=container)
    return StartProcess(AGENT, KEY, fence, task, "")


async def live(directory: Path, number: int, opened: int) -> None:
    """Recover the tasks of earlier agents, and start a short task and a long task.

    Args:
        opened: A pipe that gets the pid of the launcher once that is there.
    """
    journal = directory / "journal"
    known = map(int, journal.read_text().split() if journal.exists() else [])
    processes = containerizer(directory)
    await processes.open()
    os.write(opened, processes.link.pid.to_bytes(4))
    for fence in known:
        processes.find(FindProcess(AGENT, KEY, fence))
    processes.end_unknown()
    fences = (2 * number, 2 * number + 1)
    with journal.open("a") as file:
        file.write("".join(f"{fence}\n" for fence in fences))
    for fence, line in zip(fences, ("true", "sleep 60"), strict=True):
        processes.start(bridged(line, fence, PORTS[fence % len(PORTS)]))
    await asyncio.sleep(60)


def main(directory: Path, kills: int) -> None:
    random = Random(kills)
    is_open, opened = os.pipe()
    for number in range(1, kills + 1):
        pid = os.fork()
        if pid == 0:
            asyncio.run(live(directory, number, opened))
            os._exit(0)
        launcher = int.from_bytes(os.read(is_open, 4))
        time.sleep(random.random() * LIFE_MAX_S)
        while number == kills and not os.listdir(directory / "launcher" / "bridges"):
            time.sleep(0.01)  # On a busy machine, none may have started a task yet.
        if random.random() < 0.1:
            os.kill(launcher, signal.SIGKILL)
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
