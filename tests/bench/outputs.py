"""Times how long it takes to read the outputs of a large job array.

python -m tests.bench.outputs [--against BUILD] [--count 10000] [--rounds 5]
"""

import argparse
from typing import Final

from tests.bench.build_cluster import cluster_of
from tests.bench.other_build import AGAINST, checkouts

_PROGRAM: Final = """
import json, sys, time
from trimast.jobs import submit

count, rounds = map(int, sys.argv[1:])
job = submit(["echo", "{}"], count=count, cpus=0.5)
job.wait()
times_ms = []
for _ in range(rounds):
    began_s = time.perf_counter()
    outputs = job.outputs()
    times_ms.append(1000 * (time.perf_counter() - began_s))
    assert outputs == {number: b"%d\\n" % number for number in range(count)}
print(json.dumps({"outputs": times_ms}))
"""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--count", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    times_ms: list[float] = []
    with checkouts(options.against) as builds:
        for build in builds:
            with cluster_of(build) as cluster:
                times_ms += cluster.run(_PROGRAM, str(options.count), str(options.rounds)).values()
    beside = (f"  other {each:.0f} ms  {times_ms[0] / each:.2f} x" for each in times_ms[1:])
    print(f"outputs of {options.count} instances: {times_ms[0]:.0f} ms{''.join(beside)}")


if __name__ == "__main__":
    main()
