"""Measures how long cores stand still between short tasks, beside `xargs -P2` and HyperQueue.

python -m tests.bench.short_tasks [--seconds 0.05 0.2] [--count 100] [--rounds 3]
    [--against BUILD] [--json]
python -m tests.bench.short_tasks --results [--count 3000] [--rounds 3]

Runs three masters, and two agents with one core each. The tasks only sleep, so that nothing but the
way from the end of one to the start of the next can delay them. Prints the time from the submission
to the end of the job as a multiple of the least time that is possible.

With --results, compares the rate and the CPU time of tasks that only print a line, with and without
a result store in a directory.
"""

import argparse
import asyncio
import json
import shutil
import tempfile
import time
from pathlib import Path
from typing import Final

import psutil

from tests.bench import hyperqueue
from tests.bench.other_build import AGAINST, checkouts, figures_in
from tests.bench.spread import Median
from tests.bench.tasks import xargs_s
from trimast.jobs.connections import connect
from trimast.jobs.description import new_name
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_down, bring_up
from trimast.local.processes import launchers_under

RESOURCES: Final = "cpus:1;mem:1024"
CORES: Final = 2


async def job_s(cluster: ClusterFile, command: list[str], count: int, **more: object) -> float:
    fields = {"name": new_name(command), "command": command, "count": count, "cpus": 1, **more}
    client = connect(cluster.master_addresses)
    began_s = time.perf_counter()
    submitted = await asyncio.to_thread(client.submit, fields)
    await asyncio.to_thread(client.wait, [submitted["name"]])
    return time.perf_counter() - began_s


async def bench(lengths_s: list[float], count: int, rounds: int) -> dict[str, dict[str, float]]:
    """Returns the multiples of the least time, by the length of the tasks."""
    directory = Path(tempfile.mkdtemp(prefix="trimast-bench-"))
    found: dict[str, dict[str, float]] = {}
    try:
        cluster = await bring_up(directory, masters=3, agents=CORES, resources=RESOURCES)
        await job_s(cluster, ["/bin/true"], 20)
        for length_s in lengths_s:
            command, least_s = ["sleep", str(length_s)], count * length_s / CORES
            took_s = {
                "trimast": [await job_s(cluster, command, count) for _ in range(rounds)],
                "xargs": [xargs_s(count, command) for _ in range(rounds)],
            }
            if hyperqueue.is_installed():
                took_s["hyperqueue"] = [
                    hyperqueue.run_tasks(command, count, directory).elapsed_s for _ in range(rounds)
                ]
            found[str(length_s)] = {
                name: Median(each / least_s for each in times) for name, times in took_s.items()
            }
    finally:
        await asyncio.to_thread(bring_down, directory)
        shutil.rmtree(directory, ignore_errors=True)
    return found


def daemon_cpu_s(cluster: ClusterFile) -> float:
    """Return the CPU time of the masters, the agents, and the processes that they have started."""
    members = [psutil.Process(each.process.pid) for each in cluster.members if each.process]
    launchers = [psutil.Process(each.pid) for each in launchers_under(cluster.directory)]
    return sum(sum(process.cpu_times()[:4]) for process in members + launchers)


async def bench_results(count: int, rounds: int) -> None:
    directory = Path(tempfile.mkdtemp(prefix="trimast-bench-"))
    (store := directory / "store").mkdir()
    found: dict[str, list[tuple[float, float]]] = {"none": [], f"file://{store}": []}
    try:
        cluster = await bring_up(directory / "cluster", masters=3, agents=1)
        for results in [*found] * (rounds + 1):
            before_s = daemon_cpu_s(cluster)
            took_s = await job_s(cluster, ["echo", "{}"], count, cpus=0.1, results=results)
            found[results].append((count / took_s, (daemon_cpu_s(cluster) - before_s) / count))
    finally:
        await asyncio.to_thread(bring_down, directory / "cluster")
        shutil.rmtree(directory, ignore_errors=True)
    for results, [_warm_up, *runs] in found.items():
        rate, cpu_ms = Median(rate for rate, _ in runs), Median(1000 * cpu_s for _, cpu_s in runs)
        print(f"--results {results[:4]}: {rate:.0f} tasks/s, {cpu_ms:.2f} ms of CPU per task")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, nargs="+", default=[0.05, 0.2, 1.0])
    parser.add_argument("--count", type=int, default=100)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--results", action="store_true")
    options = parser.parse_args()
    if options.results:
        asyncio.run(bench_results(max(options.count, 1_000), options.rounds))
        return
    found = asyncio.run(bench(options.seconds, options.count, options.rounds))
    with checkouts(options.against) as [_, *others]:
        for other in others:
            lengths = ("--seconds", *map(str, options.seconds))
            rounds = ("--count", str(options.count), "--rounds", str(options.rounds))
            for length_s, ratios in figures_in(other, __spec__.name, *lengths, *rounds).items():
                found[length_s][str(options.against)] = ratios["trimast"]
    if options.json:
        print(json.dumps(found))
        return
    for length_s, ratios in found.items():
        text = ", ".join(f"{name} {ratio:.2f} x" for name, ratio in ratios.items())
        print(f"{options.count} x {length_s} s on {CORES} cores, beside the least time: {text}")


if __name__ == "__main__":
    main()
