"""The drill that kills agents of a local cluster, which only a process on their machine can do."""

import signal
import time
from contextlib import ExitStack
from pathlib import Path
from random import Random
from typing import Final

from trimast.cli.connection import Masters
from trimast.cli.drill.canary import START_TIMEOUT_S, Canary
from trimast.cli.drill.rounds import Round
from trimast.cli.errors import InvalidUsage
from trimast.local.lifecycle import cluster_in, kill_member, start_one
from trimast.local.processes import launchers_under, send
from trimast.local.startup import wait_until_serving
from trimast.net.drill import RECOVERY_MAX_S

ROUND_MAX_S: Final = RECOVERY_MAX_S + 2 * round(START_TIMEOUT_S)


class AgentDrill:
    """Kills a random agent of a local cluster, with its launcher or alone, and starts it again."""

    def __init__(
        self, masters: Masters, *, rounds: int, tasks: int, role: str | None, with_launcher: bool
    ) -> None:
        if masters.directory is None:
            raise InvalidUsage(
                f"only agents of a cluster from `trimast up` can be killed, not those of "
                f"{masters.name or masters.addresses[0]}: pass --cluster local, or --temporary"
            )
        self._directory: Path = masters.directory
        self._with_launcher = with_launcher
        self._connection = ExitStack()
        client = self._connection.enter_context(masters.jobs())
        self._canary = Canary(client, tasks, role, (rounds + 1) * ROUND_MAX_S)
        self._last: Round | None = None

    async def check(self) -> str:
        cluster = cluster_in(self._directory)
        dead = [member.id for member in cluster.members if member not in cluster.alive]
        if dead:
            raise InvalidUsage(f"{', '.join(dead)} not running; start them: trimast revive")
        return f"kill an agent of the local cluster ({self._directory})"

    async def run_round(self) -> Round:
        if self._last is None:
            await self._canary.start()
        await self._canary.begin_round()
        cluster = cluster_in(self._directory)
        agent = Random().choice(cluster.agents)
        began_s = time.monotonic()
        kill_member(cluster, agent.id)
        if self._with_launcher:
            for launcher in launchers_under(cluster.directory / agent.id):
                send(launcher, signal.SIGKILL)
        await wait_until_serving(start_one(cluster, agent.id), RECOVERY_MAX_S)
        seconds = {"recovery": round(time.monotonic() - began_s, 3)}
        self._last = Round(agent.id, seconds, await self._canary.verify())
        return self._last

    async def close(self) -> None:
        with self._connection:
            await self._canary.remove(keep_records=bool(self._last and self._last.damage))
