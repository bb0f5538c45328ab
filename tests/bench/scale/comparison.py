"""Compares the cost of a failover with that of another build.

python -m tests.bench.scale.comparison --against BUILD [--agents 2500] [--times 3]

Each build runs its own `python -m tests.bench.scale failover`, with ten tasks for each agent. The
figures are medians. CPU time includes the 5 s for which the recovered cluster is watched.
"""

import argparse
import json
import subprocess
import sys
from statistics import median
from typing import Any

from tests.bench.other_build import AGAINST, checkouts


def measure(checkout: str, agents: int, times: int) -> dict[str, float]:
    sizes = (f"--agents={agents}", f"--tasks={10 * agents}", f"--times={times}")
    command = [sys.executable, "-m", "tests.bench.scale", "failover", *sizes]
    lines = subprocess.check_output(command, cwd=checkout).splitlines()
    results = [json.loads(line) for line in lines]
    rounds = [summarize(each, agents) for each in results if each.get("recovered")]
    if len(rounds) < times:
        sys.exit(f"{checkout} did not recover: {results[-1]}")
    return {name: median(each[name] for each in rounds) for name in rounds[0]}


def summarize(result: dict[str, Any], agents: int) -> dict[str, float]:
    masters = result["memory_mib"]
    leader = masters[max(masters, key=result["cpu_s"].get)]
    return {
        "all agents back, s": result["agents_back_s"],
        "masters' CPU per agent, ms": 1000 * sum(map(result["cpu_s"].get, masters)) / agents,
        "leader's peak per agent, KiB": 1024 * leader["peak"] / agents,
        "leader's growth per agent, KiB": 1024 * (leader["peak"] - leader["before"]) / agents,
    }


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--against", metavar="BUILD", required=True, help=AGAINST)
    parser.add_argument("--agents", type=int, default=2_500)
    parser.add_argument("--times", type=int, default=3)
    options = parser.parse_args()
    with checkouts(options.against) as builds:
        own, other = (measure(each, options.agents, options.times) for each in builds)
    for name, value in own.items():
        print(f"{name:32} {value:8.2f}  other {other[name]:8.2f}  {value / other[name]:.2f} x")


if __name__ == "__main__":
    main()
