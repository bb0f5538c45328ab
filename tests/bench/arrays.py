"""Measures arrays and other short tasks, beside HyperQueue, `xargs -P2` and another build.

python -m tests.bench.arrays [CASE ...] [--against BUILD] [--rounds 3] [--scale 1]

Each build has three masters, and two agents with one CPU each. A round runs a case once on each
build and peer, in alternating order. The time lasts from the submission to the end of the job.
"""

import argparse
import json
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from tests.bench import hyperqueue
from tests.bench.build_cluster import BuildCluster, CpuMeter, cluster_of
from tests.bench.other_build import AGAINST, checkouts
from tests.bench.spread import Median
from trimast.jobs.connections import connect
from trimast.jobs.description import new_name

RESOURCES: Final = "cpus:1;mem:4096"
PROJECT_FILES: Final = 200
SETTLING_S: Final = 1
"""The CPU time of the cleanup within this time counts too."""

_ARRAY: Final = """
import json, sys, time
from trimast.jobs import JobFailed, submit
command, count, fields = json.loads(sys.argv[1])
began_s = time.perf_counter()
job = submit(command, count=count, **fields)
try:
    job.wait()
except JobFailed:
    assert "max_failed" in fields
print(json.dumps({"seconds": time.perf_counter() - began_s}))
"""
_JOBS: Final = """
import json, sys, time
from concurrent.futures import ThreadPoolExecutor
from trimast.jobs import submit
command, count, fields = json.loads(sys.argv[1])
began_s = time.perf_counter()
with ThreadPoolExecutor(4) as pool:
    jobs = list(pool.map(lambda _: submit(command, **fields), range(count)))
for job in jobs:
    job.wait()
print(json.dumps({"seconds": time.perf_counter() - began_s}))
"""
_URGENT: Final = """
import json, sys, time
from trimast.jobs import submit
command, count, fields = json.loads(sys.argv[1])
array = submit(command, count=100_000, priority=-1, **fields)
seconds = 0
for _ in range(count):
    time.sleep(2)
    began_s = time.perf_counter()
    submit(command, **fields).wait()
    seconds += time.perf_counter() - began_s
array.cancel()
print(json.dumps({"seconds": seconds}))
"""
_FRAMEWORK: Final = """
import asyncio, json, sys, time
from tests.bench.tasks import AsFastAsOffered
from trimast.framework import SchedulerDriver
_, count, _ = json.loads(sys.argv[1])
scheduler = AsFastAsOffered(count)
began_s = time.perf_counter()
asyncio.run(SchedulerDriver(scheduler, "bench", sys.argv[2:]).run())
assert scheduler.ends == {"finished": count}, scheduler.ends
print(json.dumps({"seconds": time.perf_counter() - began_s}))
"""


class Case(NamedTuple):
    """A workload.

    Attributes:
        fields: Further fields of the job. A `results` of True stands for the store of the cluster.
        has_peers: Whether it runs on HyperQueue and `xargs`, instead of on the other build.
    """

    command: list[str]
    count: int  # type: ignore[assignment]
    fields: dict[str, object]
    has_peers: bool = False
    program: str = _ARRAY


def _shell(script: str) -> list[str]:
    return ["sh", "-c", script]


_NUMBER: Final = "$TRIMAST_TASK_NUMBER"
_WRITE: Final = _shell("echo 1 > a; echo 2 > b")
_UNEQUAL: Final = _shell(f"sleep 0.$(({_NUMBER} % 13 ? 0 : 6))1")
_WHOLE: Final[dict[str, object]] = {"cpus": 1}
"""Only two tasks run at once, so that each pause between them counts."""
CASES: Final = {
    "true": Case(["/bin/true"], 5_000, {}, has_peers=True),
    "echo": Case(["echo", "line"], 5_000, {}, has_peers=True),
    "files": Case(_WRITE, 5_000, {}, has_peers=True),
    "project": Case(["cat", "project/7"], 1_000, {"files": ["project"]}),
    "store": Case(_WRITE, 1_000, {"results": True}),
    "outputs": Case(_WRITE, 1_000, {"outputs": ["a"]}),
    "sleep-0.05": Case(["sleep", "0.05"], 500, {}),
    "sleep-0.05-whole": Case(["sleep", "0.05"], 150, _WHOLE),
    "sleep-1-whole": Case(["sleep", "1"], 8, _WHOLE),
    "unequal": Case(_UNEQUAL, 400, {}),
    "unequal-whole": Case(_UNEQUAL, 100, _WHOLE),
    "failing": Case(
        _shell(f"exit $(({_NUMBER} % 10 == 9))"), 500, {"retries": 0, "max_failed": 10**6}
    ),
    "jobs": Case(["/bin/true"], 200, {}, program=_JOBS),
    "urgent": Case(["/bin/true"], 4, _WHOLE, program=_URGENT),
    "framework": Case([], 500, {}, program=_FRAMEWORK),
}


class Sample(NamedTuple):
    """The rate of one run, and its CPU time for each task by kind of process."""

    per_s: float
    cpu_ms: dict[str, float]


def job_s(command: list[str], count: int, **more: object) -> float:
    """Run an array with the library of this build, and return how long that takes."""
    fields = {"name": new_name(command), "command": command, "count": count, "cpus": 1, **more}
    client = connect(())
    began_s = time.perf_counter()
    [ended] = client.wait([client.submit(fields)["name"]])
    assert ended["done"] == count, ended
    return time.perf_counter() - began_s


def run_on_cluster(cluster: BuildCluster, case: Case) -> Sample:
    fields = {"files": [], **case.fields}
    if "results" in fields:
        fields["results"] = cluster.store
    meter = CpuMeter(cluster)
    arguments = json.dumps([case.command, case.count, fields])
    took_s = cluster.run(case.program, arguments, *cluster.grpc_addresses)["seconds"]
    time.sleep(SETTLING_S)
    return Sample(case.count / took_s, meter.read_ms(case.count))


def run_on_hyperqueue(directory: Path, case: Case) -> Sample:
    times = hyperqueue.run_tasks(case.command, case.count, directory)
    return Sample(case.count / times.elapsed_s, {"all": 1000 * times.cpu_s / case.count})


def run_on_xargs(directory: Path, case: Case) -> Sample:
    numbers = "\n".join(map(str, range(case.count)))
    arguments = ["xargs", "-P2", "-I{}", *case.command]
    began_s = time.perf_counter()
    subprocess.run(
        arguments, input=numbers, text=True, check=True, cwd=directory, stdout=subprocess.DEVNULL
    )
    return Sample(case.count / (time.perf_counter() - began_s), {})


def compare(name: str, runs: dict[str, Callable[[], Sample]], rounds: int) -> None:
    """Print the figures of each run, and the ratios of the first one to the others."""
    samples: dict[str, list[Sample]] = {label: [] for label in runs}
    order = list(runs)
    for _ in range(rounds):
        for label in order:
            samples[label].append(runs[label]())
        order.reverse()
    own = next(iter(samples.values()))
    print(f"{name}:")
    for label, found in samples.items():
        text = f"  {label}: {Median(sample.per_s for sample in found):.1f} per second"
        if found is not own:
            ratio = Median(
                ours.per_s / theirs.per_s for ours, theirs in zip(own, found, strict=True)
            )
            text += f", ratio {ratio:.2f}"
        cpu_ms = {kind: Median(each.cpu_ms[kind] for each in found) for kind in found[0].cpu_ms}
        if cpu_ms:
            parts = ", ".join(f"{kind} {float(ms):.2f}" for kind, ms in cpu_ms.items())
            text += f"; {sum(cpu_ms.values()):.2f} ms of CPU: {parts}"
        print(text, flush=True)


def prepare(cluster: BuildCluster) -> None:
    project = cluster.scratch / "project"
    project.mkdir()
    for number in range(PROJECT_FILES):
        (project / str(number)).write_text(f"{number}\n" * 500)
    run_on_cluster(cluster, Case(["echo", "warm"], 100, {}))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("cases", nargs="*", choices=CASES, metavar="CASE", help=", ".join(CASES))
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1, help="multiplies the number of tasks")
    options = parser.parse_args()
    with checkouts(options.against) as builds, ExitStack() as stack:
        own, *others = (
            stack.enter_context(cluster_of(build, agents=2, resources=RESOURCES))
            for build in builds
        )
        for cluster in (own, *others):
            prepare(cluster)
        for name in options.cases or CASES:
            case = CASES[name]._replace(count=round(CASES[name].count * options.scale))
            runs: dict[str, Callable[[], Sample]] = {"Trimast": partial(run_on_cluster, own, case)}
            if case.has_peers:
                runs["xargs -P2"] = partial(run_on_xargs, own.scratch, case)
                if hyperqueue.is_installed():
                    runs["HyperQueue"] = partial(run_on_hyperqueue, own.scratch, case)
            elif others:
                runs[options.against] = partial(run_on_cluster, others[0], case)
            compare(f"{name} x {case.count}", runs, options.rounds)


if __name__ == "__main__":
    main()
