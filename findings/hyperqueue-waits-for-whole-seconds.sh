#!/usr/bin/env bash
# hyperqueue 0.27.0: `Client.wait_for_jobs` returns only at whole seconds after it was called.
#
# Jobs that end after 0.1 s and after 0.5 s both seem to take 1.0 s, and one of 1.2 s seems to take 2.0 s. The tasks
# themselves are on time. So a benchmark that times this call makes HyperQueue look slower by up to a second. Seen:
#
#     sleep 0.1: ended after 0.1 s, the client returned after 1.0 s
#     sleep 0.5: ended after 0.5 s, the client returned after 1.0 s
#     sleep 1.2: ended after 1.2 s, the client returned after 2.0 s
#
# Fails if it behaves in another way. Needs Python 3.11 or later, and a quiet machine.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
venv/bin/pip install -q --disable-pip-version-check hyperqueue==0.27.0
TMPDIR=$folder TQDM_DISABLE=1 venv/bin/python - <<'PYTHON' | grep '^sleep'
import math
import os
import time

from hyperqueue import Job, LocalCluster
from hyperqueue.cluster import WorkerConfig


def times_of(length_s):
    job = Job()
    job.program(["sh", "-c", f"sleep {length_s}; touch end"])
    began_s = time.time()
    client.wait_for_jobs([client.submit(job)])
    return os.stat("end").st_mtime - began_s, time.time() - began_s


with LocalCluster() as cluster:
    cluster.start_worker(WorkerConfig(cores=1))
    client = cluster.client()
    times_of(0)  # Until the worker has connected.
    for length_s in (0.1, 0.5, 1.2):
        ended_s, returned_s = times_of(length_s)
        print(f"sleep {length_s}: ended after {ended_s:.1f} s, the client returned after {returned_s:.1f} s")
        assert ended_s < length_s + 0.25
        assert abs(returned_s - math.ceil(length_s)) < 0.15
PYTHON
echo "As found: the client learns of the end at the next whole second."
