"""Runs many small jobs on a cluster, and then reads the first one without the cluster.

python -m tests.bench.many_jobs [--jobs 100000]

It fails unless the master's memory has levelled off, which takes about 30,000 jobs. The store has
about six inodes for each job.
"""

import argparse
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from tests.bench.build_cluster import cluster_of
from tests.bench.processes import rss_mib
from trimast.jobs import Job
from trimast.jobs.connections import connect

SAMPLES: Final = 10
SUBMITTERS: Final = 16
BATCH: Final = 25
FIRST_COUNT: Final = 100
GROWTH_MAX: Final = 1.1
SNAPSHOT_AFTER_BYTES: Final = 4 * 1024 * 1024
"""The log stays in memory until a snapshot, which by default comes after about 90,000 jobs."""


def run_jobs(master_pid: int, store: str, count: int) -> list[float]:
    """Return the resident memory of the master in MiB after each tenth of the jobs."""
    client = connect(())
    fields = {"command": ["true"], "cpus": 0.1, "memory": 16, "results": store}
    client.submit({**fields, "name": "first", "command": "echo {}", "count": FIRST_COUNT})
    client.wait(["first"])

    def run_batch(batch: int) -> None:
        names = [f"job-{batch}-{number}" for number in range(BATCH)]
        for name in names:
            client.submit({**fields, "name": name})
        assert {row["state"] for row in client.wait(names)} == {"done"}

    batches = count // SAMPLES // BATCH
    memory_mib: list[float] = []
    began_s = time.monotonic()
    with ThreadPoolExecutor(SUBMITTERS) as pool:
        for end in range(batches, SAMPLES * batches + 1, batches):
            list(pool.map(run_batch, range(end - batches, end)))
            memory_mib.append(rss_mib(master_pid))
            took_s = time.monotonic() - began_s
            print(f"{end * BATCH:7} jobs {took_s:5.0f} s {memory_mib[-1]:6.1f} MiB", flush=True)
    client.api.close()
    return memory_mib


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--jobs", type=int, default=100_000)
    options = parser.parse_args()
    settings = {"snapshot_after_bytes": SNAPSHOT_AFTER_BYTES}
    with cluster_of(masters=1, agents=1, master_settings=settings) as cluster:
        memory_mib = run_jobs(cluster.joined.pid(cluster.masters[0]), cluster.store, options.jobs)
        cluster.joined.close()
        expected = {number: f"{number}\n".encode() for number in range(FIRST_COUNT)}
        assert Job("first", results=cluster.store).outputs() == expected
    growth = max(memory_mib) / max(memory_mib[: SAMPLES // 2])
    print(f"the first job is readable; peak memory is {growth:.2f} x that of the first half")
    sys.exit(growth > GROWTH_MAX)


if __name__ == "__main__":
    main()
