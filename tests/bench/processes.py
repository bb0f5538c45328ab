"""Reads CPU time and memory of each process of a cluster from the kernel."""

import json
import os
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from trimast.local.cluster_file import ClusterFile
from trimast.local.processes import launchers_under

MiB = 2**20


@dataclass(frozen=True, slots=True)
class Spent:
    """The CPU time that the processes of a cluster have used.

    Attributes:
        cpu_s: total by kind of process: leader, followers, agents, launchers, tasks and framework.
    """

    cpu_s: dict[str, float]

    def since(self, before: "Spent") -> dict[str, float]:
        return {kind: now_s - before.cpu_s[kind] for kind, now_s in self.cpu_s.items()}


def spent(cluster: ClusterFile) -> Spent:
    """The CPU time so far."""
    leader, followers = _masters(cluster)
    launchers = [mark.pid for mark in launchers_under(cluster.directory)]
    return Spent(
        {
            "leader": sum(map(cpu_s, leader)),
            "followers": sum(map(cpu_s, followers)),
            "agents": sum(map(cpu_s, agents_of(cluster))),
            "launchers": sum(map(cpu_s, launchers)),
            "tasks": sum(map(_of_children_s, launchers)),
            "framework": cpu_s(os.getpid()),
        }
    )


def agents_of(cluster: ClusterFile) -> list[int]:
    return [agent.process.pid for agent in cluster.agents if agent.process is not None]


def cpu_s(pid: int) -> float:
    """CPU time of all threads of the process, in nanosecond resolution."""
    return sum(_of_threads_s(pid))


def rss_mib(pid: int) -> float:
    with open(f"/proc/{pid}/statm", encoding="ascii") as file:
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE") / MiB


def isolation_of(cluster: ClusterFile) -> str:
    """The kind of isolation on the first agent."""
    with urllib.request.urlopen(f"http://{cluster.agents[0].http}/state", timeout=5) as response:
        return str(json.load(response)["isolation"]["kind"])


def _of_threads_s(pid: int) -> Iterator[float]:
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(OSError):  # The process has just exited.
            yield int((thread / "schedstat").read_text().split()[0]) / 1e9


def _of_children_s(pid: int) -> float:
    """CPU time of its reaped children."""
    stat = Path(f"/proc/{pid}/stat").read_text()
    user, system = map(int, stat[stat.rindex(")") + 2 :].split()[13:15])
    return (user + system) / os.sysconf("SC_CLK_TCK")


def _masters(cluster: ClusterFile) -> tuple[list[int], list[int]]:
    leader: list[int] = []
    followers: list[int] = []
    for master in cluster.masters:
        if master.process is None:
            continue
        with urllib.request.urlopen(f"http://{master.http}/metrics", timeout=5) as response:
            leads = b"\ntrimast_master_leading 1" in response.read()
        (leader if leads else followers).append(master.process.pid)
    return leader, followers


def softirq_s() -> float:
    """The time that this machine's cores have spent on soft interrupts, such as TCP's timers."""
    ticks = int(Path("/proc/stat").read_text().split()[7])
    return ticks / os.sysconf("SC_CLK_TCK")
