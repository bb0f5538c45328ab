"""Measures writes and elections while masters hang or are slow, beside etcd. Needs root.

python -m tests.bench.limping [FAULT ...] [--sizes 3 5] [--against BUILD] [--no-etcd] [--json]

One client writes through a follower. A write is a job for Trimast and a key for etcd, so each
latency is compared with that of the same cluster before the fault. Every new term counts as an
election. All faults together take about an hour.
"""

import argparse
import asyncio
import json
import time
from contextlib import suppress
from dataclasses import asdict, dataclass
from itertools import pairwise, product
from statistics import median
from typing import Final

import aiohttp

from tests.bench.limping.faults import FAULTS, Fault
from tests.bench.limping.quorums import Etcd, Masters, Member, Quorum
from tests.bench.other_build import AGAINST, checkouts
from tests.bench.replication import etcd

BASELINE_S: Final = 4.0
RECOVERY_S: Final = 10.0


@dataclass(frozen=True, slots=True)
class Write:
    """One write, with its times in seconds since the start of its series."""

    sent_s: float
    finished_s: float
    is_committed: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The figures of one cluster under one fault.

    Attributes:
        usual_ms, late_ms: The median latency before the fault, and from 10 s after its start. None
            if no write was committed.
    """

    usual_ms: float | None
    late_ms: float | None
    longest_gap_s: float
    failed_writes: int
    elections: int

    def __str__(self) -> str:
        latency = "no writes"
        if self.usual_ms and self.late_ms:
            latency = f"{self.late_ms:.1f} ms ({self.late_ms / self.usual_ms:.1f} x)"
        return (
            f"from 10 s on {latency}, longest gap {self.longest_gap_s:.2f} s, "
            f"{self.failed_writes} failed, {self.elections} elections"
        )


async def write_for(quorum: Quorum, entry: Member, fault: Fault, duration_s: float) -> list[Write]:
    writes: list[Write] = []
    start_s = time.monotonic()
    while (sent_s := time.monotonic() - start_s) < duration_s:
        is_committed = False
        with suppress(aiohttp.ClientError, TimeoutError):
            await asyncio.wait_for(quorum.write(entry), fault.timeout_s)
            is_committed = True
        writes.append(Write(sent_s, time.monotonic() - start_s, is_committed))
        await asyncio.sleep(fault.pause_s)
    return writes


def median_latency_ms(writes: list[Write]) -> float | None:
    latencies_s = [write.finished_s - write.sent_s for write in writes if write.is_committed]
    return 1000 * median(latencies_s) if latencies_s else None


async def measure(quorum: Quorum, size: int, fault: Fault) -> Result:
    async with quorum.running(size, has_proxy=fault.has_proxy):
        leader, first_term = await quorum.await_leader()
        follower = next(member for member in quorum.members if member is not leader)
        baseline = await write_for(quorum, follower, fault, BASELINE_S)
        with fault.inject(quorum, leader):
            writes = await write_for(quorum, follower, fault, fault.duration_s)
        _, last_term = await quorum.await_leader()
    commits_s = [write.finished_s for write in writes if write.is_committed]
    gaps = pairwise([0.0, *commits_s, writes[-1].finished_s])
    return Result(
        usual_ms=median_latency_ms(baseline),
        late_ms=median_latency_ms([write for write in writes if write.sent_s >= RECOVERY_S]),
        longest_gap_s=max(end_s - start_s for start_s, end_s in gaps),
        failed_writes=len(writes) - len(commits_s),
        elections=last_term - first_term,
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("faults", nargs="*", metavar="FAULT", help=", ".join(FAULTS))
    parser.add_argument("--sizes", type=int, nargs="+", default=[3, 5])
    parser.add_argument("--against", help=AGAINST)
    parser.add_argument("--no-etcd", action="store_true", help="measure only Trimast")
    parser.add_argument("--json", action="store_true", help="print one JSON object per line")
    options = parser.parse_args()
    if unknown := set(options.faults) - set(FAULTS):
        parser.error(f"{min(unknown)} is not a fault; choose from {', '.join(FAULTS)}")
    if not options.no_etcd and not etcd.is_there():
        parser.error("etcd is not installed; run: make bench-setup")
    with checkouts(options.against) as builds:
        quorums: list[Quorum] = [*map(Masters, ["trimast", options.against], builds, strict=False)]
        if not options.no_etcd:
            quorums.append(Etcd())
        for name, size, quorum in product(options.faults or FAULTS, options.sizes, quorums):
            result = asyncio.run(measure(quorum, size, FAULTS[name]))
            line = f"{name:15} {size} x {quorum.title:9} {result}"
            if options.json:
                run = {"fault": name, "size": size, "cluster": quorum.title}
                line = json.dumps(run | asdict(result))
            print(line, flush=True)


if __name__ == "__main__":
    main()
