"""The jobs that every system gets, and the measurements that do not depend on the system."""

import os
import random
import shlex
import statistics
import time
import timeit
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Final

from tests.bench.processes import rss_mib

CLIENTS: Final = 16
AGENTS: Final = 2
AGENT_CPUS: Final = 4
TIMEOUT_S: Final = 300
STARTS_MAX_S: Final = 8.0
IDLE_S: Final = 2.0
POLL_S: Final = 0.002


class Figure(StrEnum):
    SUBMISSIONS = "submissions per second"
    SUBMISSION_CPU = "leader's CPU per submission, ms"
    STARTS = "starts per second"
    START_CPU = "leader's CPU per start, ms"
    TOTAL_CPU = "CPU of all daemons and the task per start, ms"
    FAILOVER = "kill -9 until 20 more starts, ms"
    BLOCKING_QUERY = "one of 250 blocking queries, ms"
    SCRAPE = "scrape, ms"
    STATUS = "status command, ms"
    LISTING = "complete listing, ms"
    IDLE_CPU = "leader's CPU while all wait, ms/s"
    MEMORY = "leader's memory, MiB"


Figures = dict[Figure, float]


@dataclass(frozen=True, slots=True)
class QueuedJob:
    name: str
    cpus: int
    memory_mib: int


def draw_jobs(count: int) -> list[QueuedJob]:
    """Return the same jobs in every run, with 1 to 3 CPUs and one of 32 sizes of memory."""
    generator = random.Random(0)
    return [
        QueuedJob(f"job-{number}", generator.randint(1, 3), 32 * generator.randint(1, 32))
        for number in range(count)
    ]


class StartCounter:
    """Counts starts without querying the scheduler: each job appends one byte to a file."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / "starts"
        self._path.touch()
        self._path.chmod(0o666)  # Tasks have other users.
        self.command = f"echo >> {shlex.quote(str(self._path))}"

    @property
    def count(self) -> int:
        return self._path.stat().st_size

    def poll(self, count: int, timeout_s: float) -> bool:
        """Return whether the total reaches `count` within the timeout."""
        deadline_s = time.monotonic() + timeout_s
        while self.count < count and time.monotonic() < deadline_s:
            time.sleep(POLL_S)
        return self.count >= count

    def wait_for(self, count: int) -> None:
        if not self.poll(count, TIMEOUT_S):
            raise TimeoutError(f"only {self.count} of {count} jobs have started")


@dataclass(slots=True)
class Cost:
    elapsed_s: float = 0.0
    cpu_ms: float = 0.0


@contextmanager
def measure_cost(pid: int) -> Iterator[Cost]:
    """Measure the duration of a block, and the CPU time that a process uses meanwhile."""
    cost = Cost()
    cpu_before_s = _read_cpu_s(pid)
    began_s = time.perf_counter()
    yield cost
    cost.elapsed_s = time.perf_counter() - began_s
    cost.cpu_ms = 1000 * (_read_cpu_s(pid) - cpu_before_s)


def _read_cpu_s(pid: int) -> float:
    """Include the threads that have exited, because Slurm starts one for each request."""
    after_name = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2]
    user, system = map(int, after_name.split()[11:13])
    return (user + system) / os.sysconf("SC_CLK_TCK")


def measure_submissions(pid: int, count: int, submit_all: Callable[[], object]) -> Figures:
    """Fill the queue, and then measure the scheduler while all jobs wait."""
    with measure_cost(pid) as submitting:
        submit_all()
    with measure_cost(pid) as waiting:
        time.sleep(IDLE_S)
    return {
        Figure.SUBMISSIONS: count / submitting.elapsed_s,
        Figure.SUBMISSION_CPU: submitting.cpu_ms / count,
        Figure.IDLE_CPU: waiting.cpu_ms / waiting.elapsed_s,
        Figure.MEMORY: rss_mib(pid),
    }


def measure_starts(pid: int, starts: StartCounter, queued: int) -> Figures:
    """Measure from the next start, for at most a tenth of the queue, so that it stays deep."""
    starts.wait_for(starts.count + 1)
    before = starts.count
    with measure_cost(pid) as cost:
        starts.poll(before + queued // 10, STARTS_MAX_S)
        starts.wait_for(before + 1)
    started = starts.count - before
    return {Figure.STARTS: started / cost.elapsed_s, Figure.START_CPU: cost.cpu_ms / started}


def time_ms(action: Callable[[], object], times: int = 3) -> float:
    """Return the median duration of an action."""
    return 1000 * statistics.median(timeit.repeat(action, number=1, repeat=times))
