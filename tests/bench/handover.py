"""Compares the orderly stop of a voter, and the failover after `kill -9`, with another build.

python -m tests.bench.handover [--against BUILD] [--times 2]

Each round has a new cluster from `trimast init`, and the builds take turns. First, its leader is
killed and restarted several times. Then a spare joins, and a voter gets SIGTERM while a client
writes: the leader in even rounds, and otherwise a follower. The clock stops when the spare votes
and a write has been accepted. To prove that, another voter is killed.
"""

import argparse
import os
import signal
import tempfile
import time
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from tests.bench.other_build import AGAINST, checkouts
from tests.bench.spread import Median
from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.cluster.steady_writer import SteadyWriter
from tests.harness.conditions import eventually

KILLS: Final = 10
SETTLE_S: Final = 2.0
POLL_S: Final = 0.02
FAILOVER_RATIO_MAX: Final = 1.1


@dataclass(slots=True)
class Figures:
    """The samples of one build."""

    failovers_s: list[float] = field(default_factory=list)
    handovers_s: list[float] = field(default_factory=list)
    failed_writes: int = 0


def time_failover_s(cluster: JoinedCluster, writer: SteadyWriter) -> float:
    time.sleep(SETTLE_S)
    leader = cluster.leader()
    writer.write()
    killed_s = time.perf_counter()
    cluster.kill(leader)
    writer.write()
    failover_s = time.perf_counter() - killed_s
    cluster.revive(leader)
    cluster.run("health", "--wait", "60", f"{cluster.address(leader)}:5050")
    return failover_s


def time_handover_s(cluster: JoinedCluster, writer: SteadyWriter, *, stops_leader: bool) -> float:
    def has_spare_voted() -> bool:
        return any(member["id"] == "m4" for member in writer.api.get("/v1/masters")["members"])

    voters = list(cluster.machines)
    cluster.set_up("join", cluster.token("master"))
    voters.sort(key=cluster.leader().__eq__, reverse=stops_leader)
    with writer.running():
        time.sleep(SETTLE_S)
        stopped_s = time.perf_counter()
        os.kill(cluster.pid(voters[0]), signal.SIGTERM)
        while not has_spare_voted():
            time.sleep(POLL_S)
        writer.write()
        handover_s = time.perf_counter() - stopped_s
        cluster.kill(voters[1])
        accepted = len(writer.acknowledged)
        assert eventually(lambda: len(writer.acknowledged) > accepted + 1)
    return handover_s


def measure(checkout: str, figures: Figures, *, stops_leader: bool) -> None:
    with (
        tempfile.TemporaryDirectory(prefix="trimast-bench-") as directory,
        closing(JoinedCluster(Path(directory))) as cluster,
    ):
        cluster.variables["PYTHONPATH"] = checkout
        cluster.set_up("init", "--cluster", "prod")
        for _ in range(2):
            cluster.set_up("join", cluster.token("master"))
        writer = SteadyWriter(cluster.directory / "users/admin/prod")
        figures.failovers_s += [time_failover_s(cluster, writer) for _ in range(KILLS)]
        figures.handovers_s.append(time_handover_s(cluster, writer, stops_leader=stops_leader))
        figures.failed_writes += len(writer.errors)


def compare(what: str, ours_s: list[float], theirs_s: list[float]) -> None:
    ours = Median(ours_s)
    theirs = Median(theirs_s)
    ratio = f"ratio {ours / theirs:.3f}"
    print(f"{what}: {ours:.3f} s, and {theirs:.3f} s in the other build; {ratio}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--against", metavar="BUILD", help=AGAINST)
    parser.add_argument("--times", type=int, default=2)
    arguments = parser.parse_args()
    ours = Figures()
    theirs = Figures()
    with checkouts(arguments.against) as directories:
        for number in range(arguments.times):
            for checkout, figures in zip(directories, (ours, theirs), strict=False):
                measure(checkout, figures, stops_leader=number % 2 == 0)
    if arguments.against is None:
        print(f"SIGTERM to a voter: {sorted(round(time_s, 3) for time_s in ours.handovers_s)} s")
        print(f"failed writes: {ours.failed_writes}")
        return
    compare("SIGTERM to a voter", ours.handovers_s, theirs.handovers_s)
    compare("kill -9 of the leader", ours.failovers_s, theirs.failovers_s)
    print(f"the target for kill -9 is a ratio of at most {FAILOVER_RATIO_MAX}")
    print(f"failed writes: {ours.failed_writes}, and {theirs.failed_writes} in the other build")


if __name__ == "__main__":
    main()
