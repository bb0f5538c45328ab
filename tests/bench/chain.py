"""Times a chain of dependent jobs, beside a client that waits for each job and submits the next.

python -m tests.bench.chain [--steps 20]

It uses the cluster that the command line would use, so start one first: trimast up.
"""

import argparse
import statistics
import time

from trimast.jobs import submit

ROUNDS = 5


def time_chain(steps: int) -> float:
    last = submit(["true"])
    last.wait()
    began_s = time.perf_counter()
    for _ in range(steps):
        last = submit(["true"], after=[last.name])
    last.wait()
    return time.perf_counter() - began_s


def time_client(steps: int) -> float:
    began_s = time.perf_counter()
    for _ in range(steps):
        submit(["true"]).wait()
    return time.perf_counter() - began_s


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--steps", type=int, default=20)
    steps = parser.parse_args().steps
    rounds = [(time_chain(steps), time_client(steps)) for _ in range(ROUNDS)]
    chain_s, client_s = (statistics.median(each) / steps for each in zip(*rounds, strict=True))
    print(f"per step: chain {chain_s:.3f} s, client {client_s:.3f} s, {chain_s / client_s:.2f} x")


if __name__ == "__main__":
    main()
