"""HyperQueue as a peer: runs tasks without replicating anything. `make bench-setup` installs it."""

import importlib.util
import json
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from tests.bench.peers import report_missing

_RUN: Final = """
import json, os, sys, time
from hyperqueue import Job, LocalCluster
from hyperqueue.cluster import WorkerConfig
command, count = json.loads(sys.argv[1]), int(sys.argv[2])
with LocalCluster() as cluster:
    cluster.start_worker(WorkerConfig(cores=2))
    client = cluster.client()
    for number in (max(50, count // 10), count):
        job = Job()
        job.program(["touch", "end"], deps=[job.program(command) for _ in range(number)])
        began_s, before_s = time.time(), sum(os.times()[:4])
        client.wait_for_jobs([client.submit(job)])
        took_s = os.stat("end").st_mtime - began_s
        cpu_s = sum(os.times()[:4]) - before_s
print(json.dumps([took_s, cpu_s]), file=sys.stderr)
"""


class Times(NamedTuple):
    """The elapsed time of a job, and the CPU time of the server, the worker and the tasks."""

    elapsed_s: float
    cpu_s: float


def is_installed() -> bool:
    """Return whether HyperQueue is installed, and report it as missing if not."""
    if importlib.util.find_spec("hyperqueue") is None:
        report_missing("HyperQueue")
        return False
    return True


def run_tasks(command: list[str], count: int, directory: Path) -> Times:
    """Run the command `count` times, after some runs to warm up.

    A last task notes the end: the client of HyperQueue learns of it only at the next whole second.

    Args:
        directory: for their output. Remove it only after all rounds: for minutes afterwards, ext4
            creates files slowly.
    """
    done = subprocess.run(
        [sys.executable, "-c", _RUN, json.dumps(command), str(count)],
        cwd=tempfile.mkdtemp(prefix="hyperqueue-", dir=directory),
        check=True,
        capture_output=True,
        text=True,
        timeout=600,
    )
    return Times(*json.loads(done.stderr.splitlines()[-1]))
