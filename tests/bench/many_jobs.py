"""Runs many small jobs on a local cluster, and then reads the first one without the cluster.

python -m tests.bench.many_jobs [--jobs 100000]

It fails unless the master's memory has levelled off, which takes about 30,000 jobs. The store has
about six inodes for each job. Set TMPDIR to a tmpfs to take the disk out of the measurement.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from tests.bench.processes import rss_mib
from tests.harness.master.snapshot_threshold import set_snapshot_threshold
from trimast.jobs import Job
from trimast.jobs.api import JobApi
from trimast.local.cluster_file import load
from trimast.local.lifecycle import bring_down, bring_up
from trimast.net.client.api_client import ApiClient

SAMPLES: Final = 10
SUBMITTERS: Final = 16
BATCH: Final = 25
FIRST_COUNT: Final = 100
GROWTH_MAX: Final = 1.1
SNAPSHOT_AFTER_BYTES: Final = 4 * 1024 * 1024
"""The log stays in memory until a snapshot, which by default comes after about 90,000 jobs."""


def run_jobs(directory: Path, store: str, count: int) -> list[float]:
    """Return the resident memory of the master in MiB after each tenth of the jobs."""
    cluster = load(directory)
    assert cluster is not None
    master = cluster.masters[0].process
    assert master is not None
    client = JobApi(ApiClient(cluster.master_addresses, 60))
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
            memory_mib.append(rss_mib(master.pid))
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
    with tempfile.TemporaryDirectory(prefix="trimast-jobs-") as name:
        directory = Path(name, "cluster")
        Path(name, "store").mkdir()
        store = f"file://{name}/store"
        set_snapshot_threshold(SNAPSHOT_AFTER_BYTES)
        asyncio.run(bring_up(directory, masters=1, agents=1))
        try:
            memory_mib = run_jobs(directory, store, options.jobs)
        finally:
            bring_down(directory)
        expected = {number: f"{number}\n".encode() for number in range(FIRST_COUNT)}
        assert Job("first", results=store).outputs() == expected
    growth = max(memory_mib) / max(memory_mib[: SAMPLES // 2])
    print(f"the first job is readable; peak memory is {growth:.2f} x that of the first half")
    sys.exit(growth > GROWTH_MAX)


if __name__ == "__main__":
    main()
