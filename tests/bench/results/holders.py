"""Measures what two holders of results cost, on a cluster with two agents.

python -m tests.bench.results.holders [--against BUILD] [--count 3000] [--rounds 7]
python -m tests.bench.results.holders --unfetched 10000 100000

The first form alternates between the builds. It times an array whose instances print a line, and
`trimast run -- echo`. The second form lets unfetched results pile up, and restarts an agent at each
of the sizes. Its start lasts until it serves a result of the oldest job without the other agent.
"""

import argparse
import time
from contextlib import ExitStack
from typing import Final

from tests.bench.build_cluster import BuildCluster, cluster_of
from tests.bench.other_build import AGAINST, checkouts
from tests.bench.processes import rss_mib
from tests.bench.short_tasks import job_s
from tests.bench.spread import Median
from tests.harness.conditions import eventually
from trimast.jobs import Job, ResultsMissing

ARRAY: Final = """
import json, sys
from tests.bench.short_tasks import job_s
count = int(sys.argv[1])
print(json.dumps({"rate": count / job_s(["echo", "{}"], count, cpus=0.1)}))
"""
RUNS_PER_ROUND: Final = 5
INSTANCES_PER_JOB: Final = 10_000
SETTLING_S: Final = 10


def time_run(cluster: BuildCluster) -> float:
    began_s = time.perf_counter()
    assert cluster.trimast("run", "--", "echo", "hello").strip() == "hello"
    return time.perf_counter() - began_s


def compare(other: str | None, count: int, rounds: int) -> None:
    with checkouts(other) as builds, ExitStack() as stack:
        clusters = [stack.enter_context(cluster_of(build, agents=2)) for build in builds]
        rates: list[list[float]] = [[] for _ in clusters]
        runs_s: list[list[float]] = [[] for _ in clusters]
        for _ in range(1 + rounds * RUNS_PER_ROUND):
            for cluster, times in zip(clusters, runs_s, strict=True):
                times.append(time_run(cluster))
        for _ in range(1 + rounds):
            for cluster, found in zip(clusters, rates, strict=True):
                found.append(cluster.run(ARRAY, str(count))["rate"])
    for label, samples in (("tasks per second", rates), ("seconds of `run`", runs_s)):
        medians = [Median(found[1:]) for found in samples]  # The first one warms up.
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
    parser.add_argument("--count", type=int, default=3_000)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--unfetched", type=int, nargs="+")
    arguments = parser.parse_args()
    if arguments.unfetched:
        pile_up(arguments.unfetched)
    else:
        compare(arguments.against, arguments.count, arguments.rounds)


if __name__ == "__main__":
    main()
