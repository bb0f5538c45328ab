"""Fills a GPU cluster with the pods of a trace, through the leader's core and by reference rules.

    python -m tests.bench.traces.gpus NODES.csv.gz PODS.csv.gz [--fraction 0.2] [--seeds 3]

The files have the format of Alibaba's cluster-trace-gpu-v2023. As in Weng et al., "Beware of
Fragmentation", USENIX ATC 2023, random pods arrive until they have asked for 130 % of the GPUs, and
none leaves. A pod that does not fit is rejected. Shares of a GPU are rounded up, and its model is
ignored.
"""

import argparse
import csv
import gzip
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from trimast.master.registry.jobs.submission import ControlJob, JobAction
from trimast.model.resources import Resources


class Size(NamedTuple):
    """The resources of a node or a pod."""

    cpu_milli: int
    memory_mib: int
    gpus: int

    def minus(self, pod: "Size") -> "Size":
        return Size(
            self.cpu_milli - pod.cpu_milli, self.memory_mib - pod.memory_mib, self.gpus - pod.gpus
        )


Rule = Callable[[Size, Size, Size], tuple[float, ...]]
"""Ranks a node by its total, and by what is free before and after a placement. The lowest wins."""
Placements = Iterator[tuple[Size, Size]]
"""Each pod that was placed, with its node."""


def count_stranded(total: Size, free: Size) -> float:
    share = min(free.cpu_milli / total.cpu_milli, free.memory_mib / total.memory_mib)
    return max(0, free.gpus - share * total.gpus)


def rank_by_stranding(total: Size, before: Size, after: Size) -> tuple[float, ...]:
    stranded = count_stranded(total, after) - count_stranded(total, before)
    return total.gpus > 0, round(stranded, 3), after.cpu_milli / total.cpu_milli


RULES: Final[dict[str, Rule]] = {
    "first fit": lambda _total, _before, _after: (),
    "best fit": lambda total, _before, after: (after.cpu_milli / total.cpu_milli,),
    "least stranding": rank_by_stranding,
}


def read_sizes(path: Path, gpu_column: str) -> list[Size]:
    """Read a CSV file, which may be compressed. Every size has some CPU and memory."""
    data = path.read_bytes()
    if path.suffix == ".gz":
        data = gzip.decompress(data)
    return [
        Size(max(1, int(row["cpu_milli"])), max(1, int(row["memory_mib"])), int(row[gpu_column]))
        for row in csv.DictReader(data.decode().splitlines())
    ]


def draw_pods(pods: Sequence[Size], gpus: float, random: Random) -> Iterator[Size]:
    while gpus > 0:
        pod = random.choice(pods)
        gpus -= pod.gpus
        yield pod


def place_by_rule(nodes: Sequence[Size], pods: Sequence[Size], rule: Rule) -> Placements:
    free = list(nodes)
    for pod in pods:
        ranks = [
            (rule(nodes[index], left, left.minus(pod)), index)
            for index, left in enumerate(free)
            if left.gpus >= pod.gpus
            and left.cpu_milli >= pod.cpu_milli
            and left.memory_mib >= pod.memory_mib
        ]
        if ranks:
            _, best = min(ranks)
            free[best] = free[best].minus(pod)
            yield pod, nodes[best]


class _UncheckedCluster(JobCluster):
    def assert_sums_balance(self) -> None:
        """Skip the walk over all agents after each command."""


def place_by_leader(nodes: Sequence[Size], pods: Sequence[Size]) -> Placements:
    cluster = _UncheckedCluster()
    node_of = {}
    for number, node in enumerate(nodes):
        scalars = {"cpus": node.cpu_milli, "mem": 1000 * node.memory_mib, "gpus": 1000 * node.gpus}
        info = replace(an_agent(), resources=Resources.of(scalars))
        node_of[cluster.connect(f"a{number}", info)] = node
    cluster.wait(1_000)
    for number, pod in enumerate(pods):
        name = cluster.submit(
            name=f"pod{number}", cpus=pod.cpu_milli / 1000, memory=pod.memory_mib, gpus=pod.gpus
        )
        if cluster.started:
            task = cluster.started.pop().task
            cluster.run(task.task_id)
            yield pod, node_of[task.agent_id]
        else:
            cluster.decide(ControlJob(name, JobAction.CANCEL))


def describe(placements: Placements, gpus: int) -> str:
    placed = list(placements)
    allocated = sum(pod.gpus for pod, _ in placed)
    hosts = [node for pod, node in placed if not pod.gpus]
    misplaced = sum(node.gpus > 0 for node in hosts)
    return f"{allocated / gpus:7.2%} of the GPUs; {misplaced} of {len(hosts)} CPU pods on GPU nodes"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("nodes", type=Path)
    parser.add_argument("pods", type=Path)
    parser.add_argument("--fraction", type=float, default=1, help="the part of the nodes to use")
    parser.add_argument("--demand", type=float, default=1.3, help="the GPUs requested per GPU")
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--no-references", action="store_true")
    options = parser.parse_args()
    all_nodes = read_sizes(options.nodes, "gpu")
    all_pods = read_sizes(options.pods, "num_gpu")
    for seed in range(options.seeds):
        random = Random(seed)
        nodes = random.sample(all_nodes, round(options.fraction * len(all_nodes)))
        gpus = sum(node.gpus for node in nodes)
        if not gpus or not any(pod.gpus for pod in all_pods):
            parser.error("both the nodes and the pods must include some with GPUs")
        pods = list(draw_pods(all_pods, options.demand * gpus, random))
        runs = {"Trimast": place_by_leader(nodes, pods)}
        if not options.no_references:
            runs |= {name: place_by_rule(nodes, pods, rule) for name, rule in RULES.items()}
        for name, placements in runs.items():
            print(f"seed {seed}  {name:16}{describe(placements, gpus)}", flush=True)


if __name__ == "__main__":
    main()
