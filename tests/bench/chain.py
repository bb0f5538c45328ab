"""Times a chain of dependent jobs, beside a client that waits for each job and submits the next.

python -m tests.bench.chain [--against BUILD] [--steps 20] [--rounds 5]

Each build runs on a cluster of its own. The figures are medians, in ms per step.
"""

import argparse
from typing import Final

from tests.bench.build_cluster import cluster_of
from tests.bench.other_build import AGAINST, checkouts

_PROGRAM: Final = """
import json, sys, time
from trimast.jobs import submit

steps, rounds = map(int, sys.argv[1:])
times_ms = {"chain": [], "client": []}
for _ in range(rounds):
    last = submit(["true"])
    last.wait()
    began_s = time.perf_counter()
    for _ in range(steps):
        last = submit(["true"], after=[last.name])
    last.wait()
    chained_s = time.perf_counter()
    for _ in range(steps):
        submit(["true"]).wait()
    times_ms["chain"].append(1000 * (chained_s - began_s) / steps)
    times_ms["client"].append(1000 * (time.perf_counter() - chained_s) / steps)
print(json.dumps(times_ms))
"""


def measure(checkout: str, steps: int, rounds: int) -> dict[str, float]:
    with cluster_of(checkout) as cluster:
        return cluster.run(_PROGRAM, str(steps), str(rounds))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--steps", type=int, default=20)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    with checkouts(options.against) as builds:
        own, *others = (measure(each, options.steps, options.rounds) for each in builds)
    for name, own_ms in own.items():
        beside = (f"  other {each[name]:.1f} ms  {own_ms / each[name]:.3f} x" for each in others)
        print(f"{name:8} {own_ms:.1f} ms{''.join(beside)}")
    print(f"chain / client: {own['chain'] / own['client']:.2f} x")


if __name__ == "__main__":
    main()
