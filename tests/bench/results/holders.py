"""Measures what two holders of results cost, on a cluster with two agents.

python -m tests.bench.results.holders [--against BUILD] [--count 10000] [--rounds 3]
python -m tests.bench.results.holders --unfetched 10000 100000

The first form alternates between the builds. It times `trimast run -- echo`, an array whose
instances print a line and its readers, a GiB of results, and a GiB of checkpoint that is taken,
copied and restored. The second form lets unfetched results pile up, and restarts an agent at each
of the sizes. Its start lasts until it serves a result of the oldest job without the other agent.
"""

import argparse
import time
from contextlib import ExitStack, chdir
from functools import partial
from itertools import product
from typing import Final

from tests.bench.arrays import job_s
from tests.bench.build_cluster import BuildCluster, CpuMeter, cluster_of
from tests.bench.other_build import AGAINST, checkouts
from tests.bench.processes import rss_mib
from tests.bench.spread import Median
from tests.harness.conditions import eventually
from trimast.jobs import Job, ResultsMissing

ARRAY: Final = """
import json, sys, time
from trimast.jobs import submit
count = int(sys.argv[2])
began_s = time.perf_counter()
submit(["echo", "{}"], count=count, name=sys.argv[1], cpus=0.1, files=[]).wait()
print(json.dumps({"rate": count / (time.perf_counter() - began_s)}))
"""
RUNS_PER_ROUND: Final = 5
INSTANCES_PER_JOB: Final = 10_000
SETTLING_S: Final = 10

type Figures = dict[str, float]


def time_command(cluster: BuildCluster, *arguments: str) -> float:
    began_s = time.perf_counter()
    cluster.trimast(*arguments)
    return time.perf_counter() - began_s


def count_inodes(cluster: BuildCluster) -> int:
    return sum(1 for agent in cluster.agents for _ in agent.rglob("*"))


def measure_echo(cluster: BuildCluster, _name: str) -> Figures:
    times_s = [time_command(cluster, "run", "--", "echo", "hello") for _ in range(RUNS_PER_ROUND)]
    return {"seconds of `run -- echo`": Median(times_s)}


def measure_array(cluster: BuildCluster, name: str, count: int) -> Figures:
    inodes = count_inodes(cluster)
    meter = CpuMeter(cluster)
    rate = cluster.run(ARRAY, name, str(count))["rate"]
    time.sleep(SETTLING_S)  # The cleanup is a part of the cost.
    return {
        "instances per second": rate,
        "ms of CPU for an instance": sum(meter.read_ms(count).values()),
        "inodes on both agents": count_inodes(cluster) - inodes,
        "seconds of `logs`": time_command(cluster, "logs", name),
        "seconds of `job fetch`": time_command(
            cluster, "job", "fetch", name, str(cluster.scratch / name)
        ),
    }


def measure_gib(cluster: BuildCluster, name: str) -> Figures:
    write = "head -c 1G /dev/zero >"
    save = f"[ -e ckpt/data ] && exec rm ckpt/data; {write} ckpt/data; exit 1"
    scripts = {
        "results": ("--", "sh", "-c", f"{write} data"),
        "checkpoint": ("--checkpoint", "ckpt", "--retries", "1", "--", "sh", "-c", save),
    }
    figures = {}
    for kind, arguments in scripts.items():
        job = f"{name}-{kind}"
        submitted_s = time_command(cluster, "submit", "--name", job, *arguments)
        waited_s = time_command(cluster, "job", "wait", job)
        figures[f"seconds for a GiB of {kind}"] = submitted_s + waited_s
    return figures


def compare(other: str | None, count: int, rounds: int) -> None:
    samples: dict[str, list[list[float]]] = {}
    with checkouts(other) as builds, ExitStack() as stack:
        clusters = [stack.enter_context(cluster_of(build, agents=2)) for build in builds]
        stack.enter_context(chdir(clusters[0].scratch))
        for cluster in clusters:
            measure_echo(cluster, "warm-up")
        for measure in (measure_echo, partial(measure_array, count=count), measure_gib):
            for number, (position, cluster) in product(range(rounds), enumerate(clusters)):
                for label, value in measure(cluster, f"round-{number}").items():
                    samples.setdefault(label, [[] for _ in clusters])[position].append(value)
    for label, by_build in samples.items():
        medians = [Median(found) for found in by_build]
        builds_text = ", ".join(f"{median:.2f}" for median in medians)
        print(f"{label}: {builds_text}; ratio {medians[0] / medians[-1]:.2f}")


def can_read() -> bool:
    try:
        return Job("oldest").outputs() == {0: b"old\n"}
    except ResultsMissing:
        return False


def pile_up(sizes: list[int]) -> None:
    with cluster_of(agents=2) as cluster:
        joined = cluster.joined
        measured, other = cluster.agents
        job_s(["echo", "old"], 1, name="oldest")
        total = 0
        for size in sizes:
            while total < size:
                count = min(INSTANCES_PER_JOB, size - total)
                job_s(["echo", "{}"], count, cpus=0.1)
                total += count
            time.sleep(SETTLING_S)
            running_mib = rss_mib(joined.pid(measured, "agent"))
            joined.kill(other, "agent")
            starts_s = []
            for _ in range(3):
                joined.kill(measured, "agent")
                began_s = time.perf_counter()
                joined.revive(measured, "agent")
                assert eventually(can_read, every_s=0.05)
                starts_s.append(time.perf_counter() - began_s)
            joined.revive(other, "agent")
            time.sleep(SETTLING_S)
            restarted_mib = rss_mib(joined.pid(measured, "agent"))
            print(
                f"{size} unfetched: {running_mib:.0f} MiB, a start takes {Median(starts_s):.2f} s,"
                f" and then {restarted_mib:.0f} MiB",
                flush=True,
            )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--against", help=AGAINST)
    parser.add_argument("--count", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--unfetched", type=int, nargs="+")
    arguments = parser.parse_args()
    if arguments.unfetched:
        pile_up(arguments.unfetched)
    else:
        compare(arguments.against, arguments.count, arguments.rounds)


if __name__ == "__main__":
    main()
