"""A whole agent, in the test's process or as a process of its own.

The agent has no podman, which it would ask for leftover containers at each start.
"""

import asyncio
import contextlib
import json
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import psutil

from tests.harness.agent.fake_master import FakeMaster
from tests.harness.conditions import until
from tests.harness.launcher.leftover_cgroups import remove_left_groups
from tests.harness.processes import list_processes
from trimast.agent.assembly.agent import RunningAgent
from trimast.agent.config import AgentConfig
from trimast.agent.core.limits import Isolation
from trimast.agent.runtime.isolation import IsolationSettings
from trimast.agent.server.work_dir import open_work_dir
from trimast.local.processes import LAUNCHER_NAME

INCOMPATIBLE_JOURNAL = Path(__file__).parents[2] / "agent/server/recorded/incompatible_journal"

Story = Callable[[FakeMaster, RunningAgent], Awaitable[None]]


def tell(work_dir: Path, story: Story, master: FakeMaster | None = None, **settings: Any) -> None:
    async def main() -> None:
        async with master or FakeMaster() as leader:
            config = AgentConfig(
                masters=(leader.address,), work_dir=work_dir, http_port=0, podman="", **settings
            )
            agent = RunningAgent(config, open_work_dir(work_dir))
            await agent.start()
            try:
                await leader.until_welcomed()
                await story(leader, agent)
            finally:
                await agent.close()

    asyncio.run(main())


class AgentProcess:
    def __init__(
        self,
        directory: Path,
        masters: str,
        *more: str,
        program: tuple[str, ...] = (),
    ) -> None:
        program = program or ("-m", "trimast.agent")
        self.ready_file = directory / "ready"
        self.log = directory / "log"
        self.ready_file.unlink(missing_ok=True)
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                [
                    *(sys.executable, *program, "--masters", masters),
                    *("--work-dir", str(directory / "work"), "--http-port", "0"),
                    *("--ready-file", str(self.ready_file), "--podman", "", *more),
                ],
                stderr=log,
            )

    def ready(self) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(self.ready_file.read_text())
        return found

    async def until_ready(self) -> dict[str, Any]:
        await until(lambda: self.ready_file.exists() or self.process.poll() is not None)
        return self.ready()

    async def exit_code(self) -> int:
        return await asyncio.to_thread(self.process.wait, 20)

    def launchers(self) -> list[psutil.Process]:
        """Return the running launchers of this directory."""
        place = str(self.ready_file.with_name("work") / "launcher")
        found = []
        for process in list_processes():
            with contextlib.suppress(psutil.Error):
                if place in process.cmdline() and process.name() == LAUNCHER_NAME:
                    found.append(process)
        return found

    async def stop_all(self) -> None:
        """Stop the agent, its tasks and its launcher."""
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGUSR1)
            await self.exit_code()
        self.end()

    def end(self) -> None:
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()
        for launcher in self.launchers():
            launcher.kill()
            launcher.wait()
        directory = self.ready_file.with_name("work") / "launcher"
        remove_left_groups(IsolationSettings(Isolation.AUTO).root_for(directory))
