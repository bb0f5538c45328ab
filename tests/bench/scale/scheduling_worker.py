"""One run of `tests.bench.scale.scheduling`, as a script in the checkout that it measures."""

import gc
import importlib
import json
import sys
from pathlib import Path
from time import process_time
from typing import Any, Final

from msgspec.structs import replace

ROLES: Final = 200
ROUNDS: Final = 3
IMAGE: Final = f"debian@sha256:{'0' * 64}"
"""With a tag instead of a digest, the other instances would wait until the first one runs."""


def main(agents: int, unschedulable: int) -> None:
    sys.path.insert(0, str(Path.cwd()))

    harness = "tests.harness.leader.job_cluster"
    if not Path("tests/harness").exists():  # A checkout of 1.0.0.
        harness = "tests.master.job_cluster"
    job_cluster = importlib.import_module(harness)

    leader_class: Any = type(job_cluster.JobCluster().leader)
    iterations_s: list[float] = []
    handle = leader_class.handle

    def timed(*arguments: Any) -> Any:
        began_s = process_time()
        effects = handle(*arguments)
        iterations_s.append(process_time() - began_s)
        return effects

    feed = job_cluster.JobCluster.feed

    def feed_with_copies(cluster: Any, event: Any) -> Any:
        """The harness of an earlier release omits this capability, and so saves its leader work."""
        if hasattr(event, "copies_results"):
            event = replace(event, copies_results=True)
        return feed(cluster, event)

    patches: Any = (
        (job_cluster.JobCluster, "feed", feed_with_copies),
        (job_cluster.JobCluster, "awaits_copies", True),
        (leader_class, "handle", timed),
        (job_cluster.JobCluster, "assert_sums_balance", lambda _: None),
    )
    for patch in patches:
        setattr(*patch)
    cluster = job_cluster.JobCluster()
    for number in range(agents):
        cluster.connect(f"a{number}", job_cluster.an_agent(cpus=4, mem_mib=4096))
    gc.disable()  # Collections would measure the simulated agents.
    iterations_s.clear()
    for number in range(unschedulable):
        kinds = ({"cpus": 5 + number / 1000}, {"constraints": [f"rack=r{number % 50}"]})
        cluster.submit(name=f"never{number}", role=f"r{number % ROLES}", **kinds[number % 2])
    cluster.connect("late", job_cluster.an_agent(cpus=4, mem_mib=4096))  # All are reassessed.
    cluster.wait(3_000)
    before = len(iterations_s)
    cluster.submit(count=1_000_000, image=IMAGE)
    cluster.wait(2_000)
    for _ in range(ROUNDS):
        for number, (agent_id, tasks) in enumerate(cluster.running.items()):
            finished = job_cluster.TaskState.FINISHED
            cluster.report_from(agent_id, *[cluster.ended(t, finished, agent_id) for t in [*tasks]])
            if number % 10 == 0:
                cluster.wait(20)
        cluster.wait(200)
    assert len(cluster.started) == 4 * (agents + 1) * (ROUNDS + 1)
    figures = {
        "starts per CPU second": len(cluster.started) / sum(iterations_s[before:]),
        "longest iteration (ms)": 1000 * max(iterations_s),
    }
    print(json.dumps(figures))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
