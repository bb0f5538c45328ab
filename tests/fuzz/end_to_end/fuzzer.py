"""Sends requests in batches, and finds out which of them do harm."""

import asyncio
import itertools
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from tests.fuzz.end_to_end.choices import request_of
from tests.fuzz.end_to_end.cleanup import validate_command, validate_work
from tests.fuzz.end_to_end.findings import Findings, Outcome
from tests.fuzz.end_to_end.fuzzed_cluster import LEADER_CHANGED, FuzzedCluster
from tests.fuzz.end_to_end.sender import Response

BATCH: Final = 250
AT_ONCE: Final = 8


class Fuzzer:
    """A fuzzer with its own cluster.

    Args:
        directory: for the cluster; it must not exist.
    """

    def __init__(self, directory: Path, seed: int) -> None:
        self._cluster = FuzzedCluster(directory)
        self._seed = seed
        self._left_out: set[tuple[str, str]] = set()
        """Calls with oddities that have done harm. Without them, a run finds more."""
        self.sent = 0
        self.findings = Findings()

    async def run(self, seconds: float) -> None:
        end_s = time.monotonic() + seconds
        async with self._cluster:
            for batch in itertools.count():
                if time.monotonic() > end_s:
                    break
                await self._try(range(batch * BATCH, (batch + 1) * BATCH))
            if fault := await validate_command(self._cluster):
                self.findings.add(fault, fault)

    async def repeat(self, numbers: Iterable[int]) -> None:
        """Send these requests only, one by one."""
        async with self._cluster:
            for number in numbers:
                await self._try_alone(number)

    async def _try(self, numbers: range) -> None:
        responses = await self._send_at_once(numbers)
        fault = await self._cluster.fault()
        stuck = None if fault else await validate_work(self._cluster)
        tracebacks = self._cluster.logs.new_tracebacks()
        bad = [number for number in responses if responses[number].is_bad]
        if fault or stuck:
            await self._cluster.restart()
        elif not self.findings.has_new(tracebacks):
            responses = {number: responses[number] for number in bad}
        # One of these requests is the cause. Those without a proper response come first.
        for number in sorted(responses, key=lambda each: (each not in bad, each)):
            if await self._try_alone(number, with_work=stuck is not None):
                return
        if self.findings.has_new(tracebacks) or stuck or fault not in {None, LEADER_CHANGED}:
            about = f"after requests {numbers}, but after none of them alone"
            cause = fault or stuck or tracebacks[0].place
            self.findings.add(cause, f"{cause} {about}", tracebacks)

    async def _send_at_once(self, numbers: range) -> dict[int, Response]:
        responses: dict[int, Response] = {}
        waiting = iter(numbers)

        async def work() -> None:
            for number in waiting:
                request = request_of(self._seed, number, self._cluster.framework.known)
                if (request.call, request.change.oddity) not in self._left_out:
                    responses[number] = await self._cluster.send(request)

        await asyncio.gather(*(work() for _ in range(AT_ONCE)))
        self.sent += len(responses)
        return responses

    async def _try_alone(self, number: int, *, with_work: bool = True) -> bool:
        """Returns whether the cluster was broken afterwards, and is a new one now."""
        request = request_of(self._seed, number, self._cluster.framework.known)
        begun_s = self._cluster.leader_cpu_s()
        response = await self._cluster.send(request)
        self.sent += 1
        fault = await self._cluster.fault()
        took_s = self._cluster.leader_cpu_s() - begun_s
        if fault is None and with_work:
            fault = await validate_work(self._cluster)
        tracebacks = self._cluster.logs.new_tracebacks()
        outcome = Outcome(request, response, fault, took_s, tracebacks)
        if outcome.is_harmful:
            self._left_out.add((request.call, request.change.oddity))
            self.findings.add_outcome(outcome, f"--seed {self._seed} --only {number}")
        if fault is not None:
            await self._cluster.restart()
        return fault is not None
