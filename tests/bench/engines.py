"""Times `TrimastCluster` and `trimast.jobs.map` beside Dask's `LocalCluster`.

python -m tests.bench.engines [--rounds 3] [--calls 2000]

The figures are medians.
"""

import argparse
from typing import Final

from tests.bench.build_cluster import cluster_of

_ENGINES: Final = """
import collections, json, sys, time
from distributed import Client, LocalCluster
import trimast.jobs
from trimast.dask import TrimastCluster

rounds, calls = map(int, sys.argv[1:])
times_ms = collections.defaultdict(list)
clusters = {
    "trimast": lambda: TrimastCluster(2, cpus=1, memory=500),
    "local": lambda: LocalCluster(2, threads_per_worker=1, dashboard_address=None),
}

def measure(name, work):
    began_s = time.perf_counter()
    result = work()
    times_ms[name].append(1000 * (time.perf_counter() - began_s))
    return result

def start(create):
    client = Client(create())
    client.wait_for_workers(2, 60)
    return client

expected = list(range(calls))
for _ in range(rounds):
    for name, create in clusters.items():
        client = measure(f"start {name}", lambda: start(create))
        with client.cluster, client:
            for number in range(50):
                measure(f"call {name}", lambda: client.submit(abs, number, pure=False).result())
            if name == "local":
                mapped = measure("map local", lambda: client.gather(client.map(abs, expected)))
                assert mapped == expected
    mapped = measure("map trimast", lambda: trimast.jobs.map(abs, expected, progress=False))
    assert mapped == expected
print(json.dumps(times_ms))
"""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--calls", type=int, default=2000)
    options = parser.parse_args()
    # Further agents would offer the same cores again, which Dask does not get either.
    with cluster_of(agents=1) as cluster:
        times_ms = cluster.run(_ENGINES, str(options.rounds), str(options.calls))
    for title, figure, target in (
        ("one call", "call", 1.3),
        ("two workers ready", "start", 1.5),
        (f"map, {options.calls} calls", "map", 1 / 3),
    ):
        own_ms = times_ms[f"{figure} trimast"]
        rival_ms = times_ms[f"{figure} local"]
        print(
            f"{title:18} {own_ms:.1f} ms  LocalCluster {rival_ms:.1f} ms  "
            f"{own_ms / rival_ms:.3f} x (target: at most {target:.2f} x)"
        )


if __name__ == "__main__":
    main()
