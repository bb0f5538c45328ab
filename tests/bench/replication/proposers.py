"""Creates load within the leader's process: each outcome is followed by the next proposal."""

import asyncio
import time
from typing import Final

from trimast.replication.replicated_log import Committed, ProposalOutcome, ReplicatedLog

_PAUSE_S: Final = 0.005


class Proposer:
    """Keeps `outstanding` proposals open until `seconds` have passed or `count` were made.

    Args:
        seconds: later outcomes do not count.
        count: the maximum number of proposals; None for no limit.
    """

    def __init__(
        self,
        log: ReplicatedLog,
        *,
        outstanding: int,
        seconds: float,
        size_bytes: int,
        count: int | None = None,
    ) -> None:
        self._log = log
        self._outstanding = outstanding
        self._seconds = seconds
        self._command = b"x" * size_bytes
        self._left = count
        self._open = 0
        self._ends_s = 0.0
        self._done = asyncio.get_running_loop().create_future()
        self.latencies_s: list[float] = []
        self.failed = 0
        self.took_s = 0.0

    async def run(self) -> None:
        began_s = time.perf_counter()
        self._ends_s = began_s + self._seconds
        for _ in range(self._outstanding):
            self._propose()
        await self._done
        self.took_s = min(time.perf_counter() - began_s, self._seconds)

    def _propose(self) -> None:
        if self._left is not None:
            if self._left == 0:
                self._finish_if_all_resolved()
                return
            self._left -= 1
        self._open += 1
        began_s = time.perf_counter()

        def on_outcome(outcome: ProposalOutcome) -> None:
            now_s = time.perf_counter()
            self._open -= 1
            if not isinstance(outcome, Committed):
                self.failed += 1
                asyncio.get_running_loop().call_later(_PAUSE_S, self._go_on)
                return
            if now_s <= self._ends_s:
                self.latencies_s.append(now_s - began_s)
            self._go_on()

        self._log.propose(self._command, on_outcome)

    def _go_on(self) -> None:
        if time.perf_counter() < self._ends_s:
            self._propose()
        else:
            self._finish_if_all_resolved()

    def _finish_if_all_resolved(self) -> None:
        if self._open == 0 and not self._done.done():
            self._done.set_result(None)
