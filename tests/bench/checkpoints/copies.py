"""Compares the speed of a job that saves regularly, between this build and another.

python -m tests.bench.checkpoints.copies BUILD [--mb 500] [--minutes 3] [--rounds 3]

The job computes on one core, and replaces its checkpoint once a minute. Its speed is the number of
steps that it completes. Both agents share this machine, so it also bears the receiver's work.
"""

import argparse
import contextlib
import statistics
import time
from typing import Final

from tests.bench.build_cluster import cluster_of
from tests.bench.other_build import AGAINST, checkouts
from trimast.process.modules import IMPORT_ROOT

_SCRIPT: Final = """
head -c "$1" /dev/urandom >weights
steps=0
for minute in $(seq "$2"); do
    end=$((EPOCHSECONDS + 60))
    cp --reflink=never weights ckpt/new && mv ckpt/new ckpt/weights
    while ((EPOCHSECONDS < end)); do ((steps += 1)); done
done
rm weights ckpt/weights
echo $steps
"""


def count_steps(checkout: str, size_bytes: int, minutes: int) -> int:
    with cluster_of(checkout, masters=1, agents=2) as cluster, contextlib.chdir(cluster.scratch):
        options = ("--name", "fit", "--checkpoint", "ckpt", "--cpus", "1", "--mem", "2048")
        command = ("bash", "-c", _SCRIPT, "bash", str(size_bytes), str(minutes))
        cluster.trimast("submit", *options, "--", *command)
        time.sleep(60 * minutes)
        cluster.trimast("job", "wait", "fit")
        return int(cluster.trimast("logs", "fit"))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("build", help=AGAINST)
    parser.add_argument("--mb", type=int, default=500)
    parser.add_argument("--minutes", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    ratios: list[float] = []
    for _ in range(options.rounds):
        with checkouts(options.build) as [_own, checkout]:
            other = count_steps(checkout, options.mb * 10**6, options.minutes)
        own = count_steps(IMPORT_ROOT, options.mb * 10**6, options.minutes)
        ratios.append(own / other)
        print(f"this build {own:,} steps  the other {other:,} steps", flush=True)
    print(f"median speed: {statistics.median(ratios):.3f} x")


if __name__ == "__main__":
    main()
