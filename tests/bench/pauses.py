"""Measures pauses of masters with many tasks: snapshots, garbage collection, failover.

python -m tests.bench.pauses [--tasks 1000000] [--count 3000] [--json]

Restores three masters from a registry with that many tasks. Then tasks run on two agents, masters
write snapshots, all tasks are listed, and the leader is killed. For each master it prints the
longest iteration of the event loop without waiting for a core, the largest delay of a timer, and
the growth of its memory. Three masters, two agents and all tasks share the cores, which delays
timers, too.
"""

import argparse
import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final
from unittest.mock import patch

from tests.bench.crowded import FRAMEWORKS, TASKS_AN_AGENT, crowded_registry
from tests.bench.loop_iterations import DIRECTORY_VARIABLE, iterations_of
from tests.bench.tasks import AsFastAsOffered
from tests.harness.master.snapshot_threshold import set_snapshot_threshold
from trimast.framework import SchedulerDriver
from trimast.local import startup
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_down, bring_up, cluster_in, kill_member
from trimast.local.processes import ProcessIdentity, start_detached
from trimast.master.recovery.registry_counts import count
from trimast.master.registry.records import ClusterIdentity
from trimast.master.registry.snapshot import capture
from trimast.master.registry.state import RegistryState
from trimast.master.server.registry_log import CapturedRegistry
from trimast.model.releases import COMMAND_VERSION
from trimast.replication.config import PeerAddress
from trimast.replication.membership import Configuration, Member
from trimast.replication.recovery.backup_file import BackupHeader, backup_parts, write_backup

RESOURCES: Final = "cpus:2;mem:4096;disk:1024"
SNAPSHOT_AFTER_BYTES: Final = 100_000
_START_WITHIN_S: Final = 900.0
_LATE: Final = re.compile(r'^trimast_event_loop_late_seconds_bucket{le="([^"]+)"} (\S+)$', re.M)
_SNAPSHOTS: Final = re.compile(r"^trimast_log_snapshot_duration_seconds_count (\S+)$", re.M)
_LEADING: Final = re.compile(r"^trimast_master_leading (\S+)$", re.M)


@dataclass(frozen=True, slots=True)
class Held:
    """Figures of one master during one phase.

    Attributes:
        iteration_s: the longest iteration of its event loop, without waiting for a core.
        iterations_above_50_ms: number of longer iterations.
        waited_s: the longest wait for a core in an iteration.
        late_s: largest delay of a timer: the upper bound of a histogram's bucket.
        late_above_50_ms: number of timers with a longer delay.
        grew: growth of the peak memory during the phase.
    """

    master: str
    while_: str
    led: bool
    iteration_s: float
    iterations_above_50_ms: int
    waited_s: float
    late_s: float
    late_above_50_ms: int
    snapshots: int
    grew: float


@dataclass(frozen=True, slots=True)
class _Seen:
    late: Mapping[float, float]
    snapshots: int
    leads: bool
    memory_kib: int


_FRESH: Final = _Seen({}, 0, leads=False, memory_kib=0)


class Watched:
    """Differences of the masters' metrics between two moments."""

    def __init__(self, cluster: ClusterFile, iterations: Path) -> None:
        self._iterations = iterations
        self._began_s = 0.0
        self._pids = {m.id: m.process.pid for m in cluster.masters if m.process is not None}
        self._urls = {m.id: f"http://{m.http}/metrics" for m in cluster.masters}
        self._before: dict[str, _Seen] = {}

    def begin(self) -> None:
        self._began_s = time.time()
        for master_id, pid in self._pids.items():
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # Reset the peak memory.
            self._before[master_id] = self._see(master_id, "VmRSS")

    def forget(self, master_id: str) -> None:
        del self._pids[master_id]

    def have_snapshots(self) -> bool:
        """Whether each master has completed a snapshot since `begin`."""
        return all(
            self._see(master_id, "VmHWM").snapshots > before.snapshots
            for master_id, before in self._before.items()
        )

    def end(self, while_: str) -> list[Held]:
        """The figures since `begin`, or since the masters have started."""
        return [self._held(master_id, while_) for master_id in self._pids]

    def _held(self, master_id: str, while_: str) -> Held:
        after = self._see(master_id, "VmHWM")
        before = self._before.get(master_id, _FRESH)
        new = {le: number - before.late.get(le, 0.0) for le, number in after.late.items()}
        total = max(new.values())
        iterations = [
            iteration
            for iteration in iterations_of(self._iterations, self._pids[master_id])
            if iteration.ended_s >= self._began_s
        ]
        return Held(
            master_id,
            while_,
            before.leads or after.leads,
            iteration_s=max((iteration.took_s for iteration in iterations), default=0.0),
            iterations_above_50_ms=sum(iteration.took_s > 0.05 for iteration in iterations),
            waited_s=max((iteration.waited_s for iteration in iterations), default=0.0),
            late_s=min(le for le, number in new.items() if number == total),
            late_above_50_ms=round(total - new[0.05]),
            snapshots=after.snapshots - before.snapshots,
            grew=after.memory_kib / before.memory_kib - 1 if before.memory_kib else 0.0,
        )

    def _see(self, master_id: str, memory: str) -> _Seen:
        with urllib.request.urlopen(self._urls[master_id], timeout=60) as response:
            text = response.read().decode()
        status = Path(f"/proc/{self._pids[master_id]}/status").read_text()
        found = re.search(rf"^{memory}:\s+(\d+) kB$", status, re.M)
        leading, snapshots = _LEADING.search(text), _SNAPSHOTS.search(text)
        assert found is not None
        assert leading is not None
        return _Seen(
            {float(le): float(number) for le, number in _LATE.findall(text)},
            0 if snapshots is None else round(float(snapshots[1])),
            float(leading[1]) == 1,
            int(found[1]),
        )


def write_crowded(
    path: Path,
    tasks: int,
    cluster_id: str,
    tasks_an_agent: int = TASKS_AN_AGENT,
    frameworks: int = FRAMEWORKS,
) -> None:
    registry = crowded_registry(tasks, tasks_an_agent, frameworks)
    write_registry(path, registry, cluster_id, index=tasks + 10)


def write_registry(path: Path, registry: RegistryState, cluster_id: str, *, index: int) -> None:
    """Write a backup of a registry, as of this log index."""
    # Without these two, masters and agents would take the cluster for older than release 1.2.
    registry.rules_version = COMMAND_VERSION
    registry.identity = ClusterIdentity(uuid.uuid4().hex)
    state = capture(registry)
    nobody = Configuration(1, {"m1": Member("disk", PeerAddress("127.0.0.1", 1))})
    header = BackupHeader(cluster_id, nobody, index, 1, 0, "m1", count(state).as_fields())
    parts = backup_parts(header, CapturedRegistry(state).chunks())
    write_backup(path, parts, overwrite=False, on_progress=lambda size_bytes: None)


def restore_all(cluster: ClusterFile, backup: Path) -> None:
    peers = ",".join(f"{m.id}={m.raft}/{m.grpc}/{m.http}" for m in cluster.masters)
    restoring, started_at = [], str(int(time.time()))
    for master in cluster.masters:
        shutil.rmtree(cluster.directory / master.id)
        command = [sys.executable, "-m", "trimast.cli", "restore", str(backup), "--peers", peers]
        command += ["--data-dir", str(cluster.directory / master.id), "--id", master.id]
        command += ["--started-at", started_at]
        restoring.append(subprocess.Popen(command, stdout=subprocess.DEVNULL))
    assert [each.wait() for each in restoring] == [0] * len(restoring)


async def run_tasks(cluster: ClusterFile, number: int) -> None:
    scheduler = AsFastAsOffered(number)
    await SchedulerDriver(scheduler, "bench", cluster.master_addresses).run()


async def bench(directory: Path, tasks: int, number: int) -> list[Held]:
    cluster = await bring_up(directory / "cluster", masters=3, agents=2, resources=RESOURCES)
    await asyncio.to_thread(bring_down, cluster.directory)
    backup = directory / "crowded.backup"
    with Told(f"a registry with {tasks} tasks is made"):
        # In a separate process, so that its memory is freed.
        arguments = f"Path({str(backup)!r}), {tasks}, {cluster.name!r}"
        make = f"from tests.bench.pauses import *; write_crowded({arguments})"
        await asyncio.to_thread(subprocess.run, [sys.executable, "-c", make], check=True)
    with Told("three masters are restored from it"):
        await asyncio.to_thread(restore_all, cluster, backup)
    with Told("they start"):
        cluster = await bring_up(cluster.directory, timeout_s=_START_WITHIN_S)
    watched = Watched(cluster, directory)
    # From the start, because agents are registered with the first leader.
    seen = watched.end("it started")
    await run_tasks(cluster, max(50, number // 10))  # To warm up.
    watched.begin()
    with Told(f"{number} tasks run, and more until snapshots are written"):
        await run_tasks(cluster, number)
        while not watched.have_snapshots():
            await run_tasks(cluster, number // 10)
    seen += watched.end("tasks ran")
    watched.begin()
    with Told("all tasks are listed"):
        await asyncio.to_thread(list_tasks, cluster)
    seen += watched.end("tasks listed")
    watched.begin()
    leader = next(held.master for held in seen[-3:] if held.led)
    with Told(f"the leader, {leader}, is killed, and {number // 10} tasks run"):
        await asyncio.to_thread(kill_member, cluster_in(cluster.directory), leader)
        watched.forget(leader)
        await run_tasks(cluster, number // 10)
    return [*seen, *watched.end("leader killed")]


def list_tasks(cluster: ClusterFile) -> None:
    command = [
        sys.executable,
        "-m",
        "trimast.cli",
        "tasks",
        "--json",
        "--dir",
        str(cluster.directory),
    ]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


def _time_iterations(directory: Path) -> None:
    os.environ[DIRECTORY_VARIABLE] = str(directory)

    def start(module: str, arguments: Sequence[str], log: Path) -> ProcessIdentity:
        return start_detached(
            "tests.bench.loop_iterations" if module == "trimast.master" else module, arguments, log
        )

    patch.object(startup, "start_detached", start).start()


class Told:
    """Prints the current step and its duration to stderr."""

    def __init__(self, what: str) -> None:
        self._what = what
        self._began_s = 0.0

    def __enter__(self) -> None:
        self._began_s = time.monotonic()

    def __exit__(self, *_: object) -> None:
        print(
            f"  {self._what}: {time.monotonic() - self._began_s:.1f} s", file=sys.stderr, flush=True
        )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--tasks", type=int, default=1_000_000)
    parser.add_argument("--count", type=int, default=3_000)
    parser.add_argument("--dir", type=Path, default=Path("/var/tmp"))
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    set_snapshot_threshold(SNAPSHOT_AFTER_BYTES)
    directory = Path(tempfile.mkdtemp(prefix="trimast-bench-", dir=options.dir))
    _time_iterations(directory)
    try:
        found = asyncio.run(bench(directory, options.tasks, options.count))
    finally:
        bring_down(directory / "cluster")
        shutil.rmtree(directory, ignore_errors=True)
    if options.json:
        print(json.dumps([asdict(held) for held in found]))
        return
    print(f"masters with {options.tasks} tasks: how long they were held up")
    for held in found:
        role = "leader" if held.led else "follower"
        print(
            f"  while {held.while_:14} {held.master} {role:8}  "
            f"iterations at most {held.iteration_s:6.3f} s, "
            f"{held.iterations_above_50_ms:3} above 0.05 s; beside that waited for a core at most "
            f"{held.waited_s:5.3f} s; late at most {held.late_s:5.3f} s, {held.late_above_50_ms:3} "
            f"times above 0.05 s;  {held.snapshots:3} snapshots, memory at most {held.grew:+.0%}"
        )


if __name__ == "__main__":
    main()
