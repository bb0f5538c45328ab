"""Checks what HTTP clients see of real masters under pairs of faults.

See docs/development/testing.md.
"""

import argparse
import os
import random
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from tests.bench.other_build import AGAINST, checkouts
from tests.consistency.cluster import PROGRAMS, SCRATCH
from tests.consistency.rounds import Settings
from tests.harness.sources import ROOT

# The shell is process 1, so the kernel removes all processes, mounts and links when it exits. It
# thaws the disks first, because not even SIGKILL terminates a process that waits for a frozen disk.
_INIT: Final = f"""
mount -t tmpfs -o mode=755 run {SCRATCH} || exit
"$@"
code=$?
for disk in {SCRATCH}/*/master/data; do fsfreeze --unfreeze "$disk" 2>/dev/null; done
exit $code
"""


def run_in_namespaces(command: Sequence[str]) -> int:
    """Return the exit code of a command that stops when its standard input is closed.

    The command has its own session, so it can clean up even if our process group gets SIGKILL.
    """
    unshare = ["unshare", "--net", "--pid", "--fork", "--mount-proc"]
    process = subprocess.Popen(
        [*unshare, "sh", "-c", _INIT, "sh", *command],
        cwd=ROOT,
        stdin=subprocess.PIPE,
        start_new_session=True,
    )
    try:
        return process.wait()
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    finally:
        process.communicate()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    parser.add_argument("--masters", type=int, choices=(3, 5), default=3)
    parser.add_argument("--build", help=AGAINST)
    parser.add_argument("--first-round", type=int, default=1, help="skip the rounds before it")
    parser.add_argument("--logs", type=Path, help="the directory for the logs of a failed run")
    options = parser.parse_args()
    if options.first_round < 1:
        parser.error("--first-round must be at least 1")
    if os.geteuid() != 0 or not all(map(shutil.which, PROGRAMS)):
        print(f"SKIPPED: the consistency check needs root, and {', '.join(PROGRAMS)}.")
        return 0
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    logs = options.logs or ROOT / "build" / "consistency" / f"{options.seed}-{os.getpid()}"
    with checkouts(options.build) as directories:
        settings = Settings(
            checkout=os.path.abspath(directories[-1]),
            logs=os.path.abspath(logs),
            masters=options.masters,
            minutes=options.minutes,
            seed=options.seed,
            first_round=options.first_round,
        )
        encoded = msgspec.json.encode(settings).decode()
        return run_in_namespaces([sys.executable, "-u", "-m", "tests.consistency.rounds", encoded])


if __name__ == "__main__":
    sys.exit(main())
