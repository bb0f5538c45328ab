"""Tasks with an address of their own, with the real CNI plugins."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.harness.agent import dying_agents
from tests.harness.agent.dying_agents import PORTS, bridged, containerizer
from tests.harness.agent.one_agent import AGENT, KEY
from tests.harness.conditions import until
from trimast.agent.config import BRIDGE_SUBNET
from trimast.agent.core.effects import FindProcess
from trimast.agent.core.events import ExitObserved, ProcessExited, ProcessStarted
from trimast.agent.runtime.bridge import ADDRESSES, Bridges, validate_bridge_support
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.podman.records import container_name, owner_of
from trimast.model.ids import LaunchId

pytestmark = pytest.mark.skipif(
    bool(validate_bridge_support()), reason=validate_bridge_support() or ""
)

PORT = PORTS[-1] + 1
SERVER = f"exec {sys.executable} -S -m http.server {PORT}"


def taken(directory: Path, fences: range) -> list[str]:
    """What these tasks still have of the machine: records, addresses and ports."""
    owner = owner_of(directory / "launcher")
    names = [container_name(LaunchId(KEY, fence), owner) for fence in fences]
    # Addresses may be released meanwhile, and their files vanish.
    commands = ["iptables-save"], ["grep", "-rsh", ".", ADDRESSES]
    found = [subprocess.run(each, stdout=subprocess.PIPE, text=True).stdout for each in commands]
    theirs = [line for line in "".join(found).splitlines() if any(n in line for n in names)]
    return os.listdir(directory / "launcher" / "bridges") + theirs


def test_a_task_is_reached_at_its_address_and_its_port_until_it_exits(tmp_path: Path) -> None:
    events: list[ContainerEvent] = []

    async def main() -> None:
        processes = containerizer(tmp_path, events.append)
        await processes.open()
        processes.start(bridged(SERVER, 7, PORT))
        await until(lambda: bool(events))
        [started] = events
        assert isinstance(started, ProcessStarted)
        for host in (started.address, "127.0.0.1"):
            await until(lambda host=host: responds(host))  # type: ignore[misc]
        await processes.close(end=False)

        processes = containerizer(tmp_path, events.append)
        await processes.open()
        processes.find(FindProcess(AGENT, KEY, 7, started.pid, started.start_ticks))
        processes.end_unknown()
        await until(lambda: len(events) == 2)
        assert events[1] == started, "also after a restart of the agent"
        assert taken(tmp_path, range(7, 8))
        processes.kill(KEY, 7)
        await until(lambda: len(events) == 4)
        assert events[2] == ExitObserved(KEY, 7)
        assert isinstance(events[3], ProcessExited)
        assert taken(tmp_path, range(7, 8)) == [], "another task may get the port now"
        await processes.close(end=True)

    asyncio.run(main())


def test_a_task_counts_as_started_before_it_has_its_address(tmp_path: Path) -> None:
    """If a launcher dies in between, the next one finds the task at once."""
    events: list[ContainerEvent] = []
    bridges = Bridges(tmp_path / "launcher", BRIDGE_SUBNET, events.append)
    bridges.open()
    bridges.order(LaunchId(KEY, 7), ())
    started = ProcessStarted(KEY, 7, pid=42, start_ticks=1)
    bridges.on_event(LaunchId(KEY, 7), started)
    assert events == [started]


def responds(host: str) -> bool:
    try:
        with urlopen(f"http://{host}:{PORT}/", timeout=5) as response:
            return bool(response.status == 200)
    except OSError:
        return False


@pytest.mark.parametrize("kills", [5, pytest.param(100, marks=pytest.mark.long)])
def test_nothing_stays_taken_though_agents_are_killed(tmp_path: Path, kills: int) -> None:
    command = [sys.executable, "-m", dying_agents.__name__, str(tmp_path), str(kills)]
    subprocess.run(command, check=True)
    fences = range(2, 2 * kills + 2)
    assert taken(tmp_path, fences)

    async def main() -> None:
        """A last agent, which has lost its journal."""
        processes = containerizer(tmp_path)
        await processes.open()
        processes.end_unknown()
        await until(lambda: not taken(tmp_path, fences))
        await processes.close(end=True)

    asyncio.run(main())
