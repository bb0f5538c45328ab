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
import json
import time
from typing import Final

from tests.bench import hyperqueue
from tests.bench.build_cluster import CpuMeter, cluster_of
from tests.bench.other_build import AGAINST, checkouts
from tests.bench.spread import Median
from tests.bench.tasks import xargs_s
from trimast.jobs.connections import connect
from trimast.jobs.description import new_name

RESOURCES: Final = "cpus:1;mem:1024"
CORES: Final = 2


def job_s(command: list[str], count: int, **more: object) -> float:
    fields = {"name": new_name(command), "command": command, "count": count, "cpus": 1, **more}
    client = connect(())
    began_s = time.perf_counter()
    [ended] = client.wait([client.submit(fields)["name"]])
    assert ended["done"] == count, ended
    return time.perf_counter() - began_s


def bench(
    checkout: str, lengths_s: list[float], count: int, rounds: int
) -> dict[str, dict[str, float]]:
    """Return the multiples of the least time, by the length of the tasks."""
    found: dict[str, dict[str, float]] = {}
    with cluster_of(checkout, agents=CORES, resources=RESOURCES) as cluster:
        job_s(["/bin/true"], 20)
        for length_s in lengths_s:
            command, least_s = ["sleep", str(length_s)], count * length_s / CORES
            took_s = {
                "trimast": [job_s(command, count) for _ in range(rounds)],
                "xargs": [xargs_s(count, command) for _ in range(rounds)],
            }
            if hyperqueue.is_installed():
                took_s["hyperqueue"] = [
                    hyperqueue.run_tasks(command, count, cluster.scratch).elapsed_s
                    for _ in range(rounds)
                ]
            found[str(length_s)] = {
                name: Median(each / least_s for each in times) for name, times in took_s.items()
            }
    return found


def bench_results(count: int, rounds: int) -> None:
    with cluster_of(agents=1) as cluster:
        found: dict[str, list[tuple[float, float]]] = {"none": [], cluster.store: []}
        for results in [*found] * (rounds + 1):
            meter = CpuMeter(cluster)
            took_s = job_s(["echo", "{}"], count, cpus=0.1, results=results)
            found[results].append((count / took_s, sum(meter.read_ms(count).values())))
    for results, [_warm_up, *runs] in found.items():
        rate, cpu_ms = Median(rate for rate, _ in runs), Median(cpu_ms for _, cpu_ms in runs)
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
        bench_results(max(options.count, 1_000), options.rounds)
        return
    size = (options.seconds, options.count, options.rounds)
    with checkouts(options.against) as [own, *others]:
        found = bench(own, *size)
        for other in others:
            for length_s, ratios in bench(other, *size).items():
                found[length_s][str(options.against)] = ratios["trimast"]
    if options.json:
        print(json.dumps(found))
        return
    for length_s, ratios in found.items():
        text = ", ".join(f"{name} {ratio:.2f} x" for name, ratio in ratios.items())
        print(f"{options.count} x {length_s} s on {CORES} cores, beside the least time: {text}")


if __name__ == "__main__":
    main()
