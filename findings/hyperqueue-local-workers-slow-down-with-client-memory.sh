#!/usr/bin/env bash
# hyperqueue 0.27.0: a worker of `LocalCluster` starts tasks more slowly the more memory the Python program holds.
#
# The worker is a thread of that program, and each start copies the program's page tables, as fork(2) does. So data that
# has nothing to do with the tasks decides their rate, and a benchmark of this worker mostly measures the cost of a fork
# on its machine. Seen on two busy cores, for 300 tasks that run /bin/true:
#
#     without data: 71 tasks per second; with 200 MB of small objects: 15
#
# Fails unless the memory at least halves the rate. Needs Python 3.11 or later.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
python3 -m venv venv
venv/bin/pip install -q --disable-pip-version-check hyperqueue==0.27.0
TMPDIR=$directory TQDM_DISABLE=1 venv/bin/python - <<'PYTHON' | grep 'per second'
import os
import time

from hyperqueue import Job, LocalCluster
from hyperqueue.cluster import WorkerConfig


def measure_rate(count):
    job = Job()
    job.program(["touch", "end"], deps=[job.program(["/bin/true"]) for _ in range(count)])
    began_s = time.time()
    client.wait_for_jobs([client.submit(job)])
    return count / (os.stat("end").st_mtime - began_s)


with LocalCluster() as cluster:
    cluster.start_worker(WorkerConfig(cores=2))
    client = cluster.client()
    measure_rate(20)  # Until the worker has connected.
    lean = measure_rate(300)
    data = [b"%0200d" % number for number in range(800_000)]
    heavy = measure_rate(300)
print(f"without data: {lean:.0f} tasks per second; with 200 MB of small objects: {heavy:.0f}")
assert heavy < lean / 2
PYTHON
echo "As found: the memory of the client slows its worker down."
