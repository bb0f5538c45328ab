"""Measures how many tasks a second one agent can start and finish.

python -m tests.bench.one_agent [--count 5000] [--rounds 3] [--against BUILD] [--json]

The agent is a real process. Its master and its launcher are simulated: the launcher reports each
task as exited at once, so that neither programs nor other parts of a cluster limit the agent.

The master speaks the current link. In release 1.1, this benchmark used the link of release 1.0, so
a comparison with that build includes the difference between the links.
"""

import argparse
import asyncio
import json
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final

from tests.bench.other_build import AGAINST, checkouts, figures_in
from tests.bench.processes import cpu_s
from tests.bench.spread import Median
from tests.harness.agent.fake_master import AGENT_ID, FakeMaster
from trimast.agent.launcher.wire import SOCKET_NAME
from trimast.model.agent_link import RunTask
from trimast.model.command import CommandInfo
from trimast.model.ids import TaskId
from trimast.model.jobs.info import JOBS
from trimast.model.resources import Resources
from trimast.model.task import TaskInfo

AT_ONCE: Final = 50
"""Tasks in one order of the master."""
UNDER_WAY_MAX: Final = 200
WARM_COUNT: Final = 500
_RESOURCES: Final = Resources.of({"cpus": 10, "mem": 1_000})


@dataclass(frozen=True, slots=True)
class Round:
    tasks_per_s: float
    cpu_ms_per_task: float


def _order(number: int) -> RunTask:
    """Return an instance of an array."""
    variables = {"TRIMAST_JOB": "true", "TRIMAST_TASK_NUMBER": str(number), "TRIMAST_ATTEMPT": "0"}
    command = CommandInfo(
        "/bin/true", shell=False, arguments=("/bin/true",), environment=tuple(variables.items())
    )
    task = TaskInfo(
        name=f"true.{number}",
        task_id=TaskId(f"true.{number}.0"),
        agent_id=AGENT_ID,
        resources=_RESOURCES,
        command=command,
    )
    return RunTask(JOBS, task, fence=number + 1, user="")


class Feeder(FakeMaster):
    """A master that sends new tasks as others finish."""

    def __init__(self) -> None:
        super().__init__()
        self._sent = 0
        self._ended = 0

    async def run_all(self, count: int) -> None:
        last = self._sent + count
        while self._ended < last:
            while self._sent < last and self._sent - self._ended < UNDER_WAY_MAX:
                numbers = range(self._sent, min(self._sent + AT_ONCE, last))
                self.order(*map(_order, numbers))
                self._sent = numbers.stop
            await self.until(lambda: bool(self.reports))
            self._ended += sum(report.state.is_terminal for report in self.reports)
            self.reports.clear()


async def one_round(master: Feeder, agent: int, count: int) -> Round:
    began_s, before_s = time.perf_counter(), cpu_s(agent)
    await master.run_all(count)
    took_s, spent_s = time.perf_counter() - began_s, cpu_s(agent) - before_s
    return Round(count / took_s, spent_s * 1000 / count)


@contextmanager
def _process(*command: object, **files: Any) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([sys.executable, "-m", *map(str, command)], **files) as process:
        try:
            yield process
        finally:
            process.kill()


async def bench(count: int, rounds: int) -> list[Round]:
    async with Feeder() as master:
        with (
            tempfile.TemporaryDirectory(prefix="trimast-bench-") as directory,
            ExitStack() as stack,
        ):
            work = Path(directory, "work")
            (work / "launcher").mkdir(parents=True)
            listener = stack.enter_context(socket.socket(socket.AF_UNIX))
            listener.bind(str(work / "launcher" / SOCKET_NAME))
            listener.listen()
            stack.enter_context(_process("tests.bench.simulated_launcher", stdin=listener))
            settings = ("--masters", master.address, "--work-dir", work, "--http-port", "0")
            agent = stack.enter_context(
                _process("trimast.agent", *settings, stderr=subprocess.DEVNULL)
            )
            await master.until_welcomed()
            await master.run_all(WARM_COUNT)
            return [await one_round(master, agent.pid, count) for _ in range(rounds)]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=5_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    rounds = asyncio.run(bench(options.count, options.rounds))
    found = {name: Median(getattr(each, name) for each in rounds) for name in asdict(rounds[0])}
    if options.json:
        print(json.dumps(found))
        return
    print("one agent: {tasks_per_s:.0f} tasks/s, {cpu_ms_per_task:.2f} ms CPU each".format(**found))
    with checkouts(options.against) as [_, *others]:
        for other in others:
            size = ("--count", str(options.count), "--rounds", str(options.rounds))
            peer = figures_in(other, __spec__.name, *size)
            print(
                f"  {options.against}:", "{tasks_per_s:.0f}, {cpu_ms_per_task:.2f}".format(**peer)
            )


if __name__ == "__main__":
    main()
