"""Runs a master that records long iterations of its event loop.

Its arguments are those of `trimast master`. An iteration is the time between two polls of the
selector. It consists of the loop's own work, waiting for the interpreter or a disk, and waiting for
a core, which the kernel counts separately.
"""

import asyncio
import json
import os
import selectors
import threading
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Final
from unittest.mock import patch

from trimast.master.__main__ import main

DIRECTORY_VARIABLE: Final = "BENCH_ITERATIONS"
"""Directory for the records, one file for each process."""
NOTED_FROM_S: Final = 0.01


@dataclass(frozen=True, slots=True)
class Iteration:
    """One long iteration of an event loop.

    Attributes:
        ended_s: wall clock.
        took_s: duration without waiting for a core.
        waited_s: waiting for a core.
    """

    ended_s: float
    took_s: float
    waited_s: float


def iterations_of(directory: Path, pid: int) -> Iterator[Iteration]:
    for line in (directory / str(pid)).read_text().splitlines():
        yield Iteration(**json.loads(line))


class TimedSelector(selectors.EpollSelector):
    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._notes = (directory / str(os.getpid())).open("w", buffering=1)
        account = f"/proc/self/task/{threading.get_native_id()}/schedstat"
        self._account = os.open(account, os.O_RDONLY)
        self._began_s = time.perf_counter()
        self._waited_ns = self._waited()

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        whole_s = time.perf_counter() - self._began_s
        if whole_s >= NOTED_FROM_S:
            waited_s = min((self._waited() - self._waited_ns) / 1e9, whole_s)
            iteration = Iteration(time.time(), whole_s - waited_s, waited_s)
            self._notes.write(json.dumps(asdict(iteration)) + "\n")
        ready = super().select(timeout)
        self._waited_ns = self._waited()
        self._began_s = time.perf_counter()
        return ready

    def _waited(self) -> int:
        """Nanoseconds in which the loop's thread was ready but had no core."""
        return int(os.pread(self._account, 100, 0).split()[1])


def _create_loop() -> asyncio.AbstractEventLoop:
    return asyncio.SelectorEventLoop(TimedSelector(Path(os.environ[DIRECTORY_VARIABLE])))


if __name__ == "__main__":
    with patch("asyncio.run", partial(asyncio.run, loop_factory=_create_loop)):
        main()
