"""Measures an array of `/bin/true` as a job, beside `xargs -P2`, and HyperQueue if it is installed.

python -m tests.bench.jobs [--count 3000] [--rounds 3] [--against BUILD] [--json]

Runs three masters and two agents on one machine. Measures from the submission to the end of the
job.
"""

import argparse
import json
import time
from dataclasses import dataclass
from typing import Any, Final

from tests.bench import hyperqueue
from tests.bench.build_cluster import BuildCluster, CpuMeter, cluster_of
from tests.bench.other_build import AGAINST, checkouts
from tests.bench.spread import Median
from tests.bench.tasks import COMMAND, CPUS_A_TASK, RESOURCES, xargs_s
from trimast.jobs.connections import connect
from trimast.jobs.description import new_name
from trimast.process.modules import IMPORT_ROOT

WARM_COUNT: Final = 300
TIMEOUT_S: Final = 30.0


@dataclass(frozen=True, slots=True)
class Round:
    """Rates are tasks per second. The figures of HyperQueue are 0 if it is not installed.

    Attributes:
        cpu_ms: of each kind of process, for each task.
    """

    trimast: float
    xargs: float
    hyperqueue: float
    hyperqueue_cpu_ms: float
    cpu_ms: dict[str, float]


def job_s(count: int) -> float:
    """Time until an array of this size has finished."""
    fields: dict[str, Any] = {
        "name": new_name(COMMAND),
        "command": COMMAND,
        "count": count,
        "cpus": CPUS_A_TASK,
        "memory": 16,
    }
    client = connect(())
    began_s = time.perf_counter()
    client.submit(fields)
    [ended] = client.wait([fields["name"]])
    took_s = time.perf_counter() - began_s
    assert ended["done"] == count, ended
    return took_s


def one_round(cluster: BuildCluster, count: int) -> Round:
    meter = CpuMeter(cluster)
    took_s = job_s(count)
    cpu_ms = meter.read_ms(count)
    peer = None
    if hyperqueue.is_installed():
        peer = hyperqueue.run_tasks(COMMAND, count, cluster.scratch)
    return Round(
        count / took_s,
        count / xargs_s(count),
        count / peer.elapsed_s if peer else 0.0,
        1000 * peer.cpu_s / count if peer else 0.0,
        cpu_ms,
    )


def bench(checkout: str, count: int, rounds: int) -> list[Round]:
    with cluster_of(checkout, agents=2, resources=RESOURCES) as cluster:
        job_s(WARM_COUNT)
        return [one_round(cluster, count) for _ in range(rounds)]


def summary_of(rounds: list[Round]) -> dict[str, Any]:
    kinds = rounds[0].cpu_ms
    return {
        "tasks_per_s": Median(each.trimast for each in rounds),
        "hyperqueue_per_s": Median(each.hyperqueue for each in rounds),
        "hyperqueue_cpu_ms_per_task": Median(each.hyperqueue_cpu_ms for each in rounds),
        "xargs_per_s": Median(each.xargs for each in rounds),
        "cpu_ms_per_task": Median(sum(each.cpu_ms.values()) for each in rounds),
        "cpu_ms_by_process": {
            kind: round(Median(each.cpu_ms[kind] for each in rounds), 3) for kind in kinds
        },
    }


def compare(other: str, count: int, rounds: int, *, as_json: bool) -> None:
    """Print the ratios of this build to another one.

    The speed of a machine drifts by more than the builds differ. So each round measures both
    builds, and they take turns at being first.
    """
    pairs = []
    with checkouts(other) as builds:
        order = [0, 1]
        for _ in range(rounds):
            figures = {index: summary_of(bench(builds[index], count, 1)) for index in order}
            pairs.append((figures[0], figures[1]))
            order.reverse()
    ratios = {
        name: Median(current[name] / baseline[name] for current, baseline in pairs)
        for name in ("tasks_per_s", "cpu_ms_per_task")
    }
    for kind in ("leader", "followers", "agents", "launchers", "tasks"):
        ratios[f"cpu_ms_of_{kind}"] = Median(
            current["cpu_ms_by_process"][kind] / baseline["cpu_ms_by_process"][kind]
            for current, baseline in pairs
        )
    if as_json:
        print(json.dumps(ratios))
        return
    for name, ratio in ratios.items():
        print(f"{name}: {ratio:.2f} x {other}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=3_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if options.against:
        compare(options.against, options.count, options.rounds, as_json=options.json)
        return
    found = summary_of(bench(IMPORT_ROOT, options.count, options.rounds))
    if options.json:
        print(json.dumps(found))
        return
    print(f"array of {options.count} x {' '.join(COMMAND)}, 3 masters, 2 agents")
    print(f"  tasks per second: {found['tasks_per_s']:.0f}")
    peers = {"xargs -P2": "xargs_per_s", "HyperQueue": "hyperqueue_per_s"}
    for name, peer in peers.items():
        if found.get(peer):
            ratio = found["tasks_per_s"] / found[peer]
            print(f"  {ratio:.2f} x {name}, which runs {found[peer]:.0f}")
    by_process = ", ".join(f"{kind} {ms}" for kind, ms in found["cpu_ms_by_process"].items())
    print(f"  ms of CPU per task: {found['cpu_ms_per_task']:.2f}; {by_process}")
    if found["hyperqueue_per_s"]:
        print(f"    HyperQueue: {found['hyperqueue_cpu_ms_per_task']:.2f} ms")


if __name__ == "__main__":
    main()
