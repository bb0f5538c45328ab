"""Measures the rate of submissions, and the waits of `trimast run -- true`, with TLS.

python -m tests.bench.submissions [rate] [run] [--against BUILD] [--jobs 5000] [--rounds 2]

Each round starts three masters and an agent of each build. `rate` submits jobs that wait
for a running job: from a file, with `submit_all`, and by eight processes that call `submit`.
The other build has only the last. `run` gives the wall time minus the client's CPU time.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, chdir, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final
from unittest.mock import patch

from tests.bench.certificates import MASTERS
from tests.bench.commands import Commands, secured_cluster
from tests.bench.other_build import AGAINST, checkouts

CLIENTS: Final = 8
RUNS: Final = 10
JOB: Final = {"command": ["true"], "after": ["gate"], "cpus": 0.1, "memory": 16}
_PROGRAM: Final = """
import json, sys
import trimast.jobs as library

call, count, job = sys.argv[1], int(sys.argv[2]), json.loads(sys.argv[3])
library.submit(**job)
print(flush=True)
sys.stdin.read()
if call == "submit_all":
    library.submit_all([job] * count)
else:
    for _ in range(count):
        library.submit(**job)
"""
"""Imports and connects, and then waits for the end of its input."""


@contextmanager
def start_cluster(checkout: str, cache: Path) -> Iterator[Commands]:
    """Run a cluster of a build, and let all child processes use both."""
    build = {"PYTHONPATH": checkout, "PYTHONPYCACHEPREFIX": str(cache)}
    with (
        tempfile.TemporaryDirectory(prefix="trimast-submissions-") as name,
        chdir(name),
        patch.dict(os.environ, build),
    ):
        os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
        with secured_cluster(Path(name)) as variables:
            commands = Commands(variables, cache)
            commands.call(checkout, "run", "-n", "--timeout", "60", "--", "true")
            yield commands


def time_programs(commands: Commands, call: str, clients: int, jobs: int) -> float:
    command = [sys.executable, "-P", "-c", _PROGRAM, call, str(jobs // clients), json.dumps(JOB)]
    pipe = subprocess.PIPE
    start = partial(subprocess.Popen, command, stdin=pipe, stdout=pipe, env=commands.environment)
    processes = [start() for _ in range(clients)]
    for process in processes:
        assert process.stdout is not None
        process.stdout.readline()
    began_s = time.perf_counter()
    for process in processes:
        assert process.stdin is not None
        process.stdin.close()
    assert [process.wait() for process in processes] == [0] * clients
    return time.perf_counter() - began_s


def measure_rate(checkout: str, cache: Path, way: str, jobs: int) -> float:
    """Return the submissions per second on a new cluster."""
    with start_cluster(checkout, cache) as commands:
        commands.call(checkout, "submit", "--name", "gate", "--count", "1", "--", "sleep", "120")
        if way == "file":
            Path("jobs.jsonl").write_text(f"{json.dumps(JOB)}\n" * jobs)
            began_s = time.perf_counter()
            commands.call(checkout, "submit", "jobs.jsonl")
            took_s = time.perf_counter() - began_s
        else:
            took_s = time_programs(commands, way, CLIENTS if way == "submit" else 1, jobs)
        commands.call(checkout, "cancel", "gate")
    return jobs / took_s


def measure_runs(builds: Sequence[str], cache: Path) -> Iterator[tuple[str, float, float]]:
    """Yield the build, the waiting time and the CPU time of each run, in ms."""
    with ExitStack() as stack:
        clusters = {build: stack.enter_context(start_cluster(build, cache)) for build in builds}
        for leader in MASTERS:  # A client that meets a follower first needs a second connection.
            for build, commands in clusters.items():
                commands.call(build, "transfer-leader", "--to", leader)
            for _ in range(RUNS):
                for build, commands in clusters.items():
                    began_s = time.perf_counter()
                    cpu_ms = commands.call(build, "run", "-n", "--", "true")
                    yield build, 1000 * (time.perf_counter() - began_s) - cpu_ms, cpu_ms


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", default=["rate", "run"])
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--jobs", type=int, default=5_000)
    parser.add_argument("--rounds", type=int, default=2)
    options = parser.parse_args()
    rates = defaultdict[str, list[float]](list)
    runs = defaultdict[str, list[tuple[float, float]]](list)
    with checkouts(options.against) as builds, tempfile.TemporaryDirectory() as name:
        own = builds[0]
        for _ in range(options.rounds):
            if "rate" in options.parts:
                for way, build in (("file", own), ("submit_all", own), ("submit", builds[-1])):
                    rates[way].append(measure_rate(build, Path(name), way, options.jobs))
            if "run" in options.parts:
                for build, waiting_ms, cpu_ms in measure_runs(builds, Path(name)):
                    runs[build].append((waiting_ms, cpu_ms))
    for way, samples in rates.items():
        ratio = median(samples) / median(rates["submit"])
        print(f"{way:10} per second: {[round(rate) for rate in samples]}  {ratio:.2f} x")
    for build, times in runs.items():
        waiting_ms, cpu_ms = map(median, zip(*times, strict=True))
        other_waiting_ms, other_cpu_ms = map(median, zip(*runs[builds[-1]], strict=True))
        print(
            f"run of {build}: waiting {waiting_ms:.1f} ms, {waiting_ms / other_waiting_ms:.2f} x;"
            f" CPU {cpu_ms:.1f} ms, {cpu_ms / other_cpu_ms:.2f} x"
        )


if __name__ == "__main__":
    main()
