"""Measures `trimast.jobs`, and the CPU time of the commands that list the cluster.

python -m tests.bench.clients [--against BUILD] [--jobs 1000] [--times 10] [--json]

Each build runs on a cluster of its own, with three masters and three agents.
"""

import argparse
import json
from typing import Final

from tests.bench.build_cluster import cluster_of
from tests.bench.commands import Commands
from tests.bench.other_build import AGAINST, checkouts

_LIBRARY: Final = """
import json, sys, time, warnings
import trimast.jobs as library

warnings.simplefilter("ignore", library.NeverStarts)
library.submit("true").wait()
began_s = time.perf_counter()
# The jobs fit nowhere, so that running them does not compete with the client.
jobs = [library.submit("true", name=f"job{n}", cpus=9999) for n in range(int(sys.argv[1]))]
submitted_s = time.perf_counter()
if hasattr(library, "states"):
    states = list(library.states(jobs).values())
else:
    states = [job.progress.state for job in jobs]
assert states == ["waiting"] * len(jobs)
times_s = {"submit": submitted_s - began_s, "states": time.perf_counter() - submitted_s}
print(json.dumps({name: round(1000 * each, 1) for name, each in times_s.items()}))
"""
"""Runs in either build. One without `states` has to ask for each job."""


def measure(checkout: str, jobs: int, times: int) -> dict[str, float]:
    """Return the CPU time of each command, and the elapsed time of the calls, in ms."""
    with cluster_of(checkout) as cluster:
        commands = Commands(cluster.variables, cluster.scratch / "bytecode")
        commands.call(checkout, "submit", "--count", "3", "--", "sleep", "3600")
        figures = {
            f"trimast {each}": commands.compare([each], [checkout], times)[0]
            for each in ("agents", "tasks", "masters")
        }
        return figures | cluster.run(_LIBRARY, str(jobs))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--against", help=AGAINST)
    parser.add_argument("--jobs", type=int, default=1_000)
    parser.add_argument("--times", type=int, default=10)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with checkouts(options.against) as builds:
        own, *others = (measure(each, options.jobs, options.times) for each in builds)
    if options.json:
        print(json.dumps([own, *others]))
        return
    for name, own_ms in own.items():
        beside = (f"  other {each[name]:.1f} ms  {own_ms / each[name]:.3f} x" for each in others)
        print(f"{name:16} {own_ms:.1f} ms{''.join(beside)}")


if __name__ == "__main__":
    main()
