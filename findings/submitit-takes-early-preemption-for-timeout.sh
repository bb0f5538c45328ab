#!/usr/bin/env bash
# submitit 1.5.4: with a `timeout_min` of at most 10, a preemption counts as a timeout, even in the first second.
#
# Both arrive as SIGUSR2, and submitit takes any signal in the last ten minutes for the time limit. So a short job
# without a `checkpoint` method fails instead of being requeued. Seen:
#
#     timeout_min=10: Job not requeued because: timed-out and not checkpointable.
#     timeout_min=11: requeued
#
# Fails if it behaves in another way. Needs Python 3.11 or later.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
python3 -m venv venv
venv/bin/pip install -q --disable-pip-version-check submitit==1.5.4
venv/bin/python - <<'PYTHON'
import os
import signal
from pathlib import Path

import submitit


def preempt_once(marker):
    if not marker.exists():
        marker.touch()
        os.kill(os.getpid(), signal.SIGUSR2)
    return "requeued"


for minutes, expected in ((10, "timed-out and not checkpointable"), (11, "requeued")):
    executor = submitit.AutoExecutor("logs", cluster="local")
    executor.update_parameters(timeout_min=minutes)
    job = executor.submit(preempt_once, Path(f"marker-{minutes}").absolute())
    error = job.exception()
    seen = str(error).split("UncompletedJobError: ")[-1].splitlines()[0] if error else job.result()
    print(f"timeout_min={minutes}: {seen}")
    assert expected in seen
PYTHON
echo "As found: an early preemption of a short job counts as its timeout."
