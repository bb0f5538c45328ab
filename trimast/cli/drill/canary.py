"""Runs the canary jobs of a drill that kills agents. The masters run those of all other drills."""

import asyncio
import secrets
import time
from functools import partial
from typing import Final

import click

from trimast.cli.errors import Failed
from trimast.jobs.api import JobApi, has_finished
from trimast.model.canary import (
    LONG_SCRIPT,
    SHORT_SCRIPT,
    Damage,
    Records,
    count_started,
    describe_canary,
    judge_long,
    judge_short,
    merge_records,
)
from trimast.net.client.responses import JobRow
from trimast.net.errors import ClusterError, NotFound
from trimast.output.canary import read_canary
from trimast.output.protocol import Attempts

POLL_S: Final = 0.2
START_TIMEOUT_S: Final = 60.0
ALIVE_WITHIN_S: Final = 20.0
STOP_TIMEOUT_S: Final = 10.0


class Canary:
    """A job that runs throughout a drill, and in each round a job that starts during the fault.

    Its methods raise Failed if the jobs cannot run, or if their records cannot be read.

    Args:
        count: The number of instances of each job.
        time_limit_s: Stops the instances even if this process is killed.
    """

    def __init__(self, client: JobApi, count: int, role: str | None, time_limit_s: int) -> None:
        self.name: Final = f"drill-{secrets.token_hex(4)}"
        self._client = client
        self._count = count
        self._describe = partial(describe_canary, count=count, role=role, time_limit_s=time_limit_s)
        self._first: Records = {}
        self._short = ""
        self._rounds = 0
        self._open: list[str] = []

    async def start(self) -> None:
        """Start the long job, and prove that there is room for a short one."""
        if not await asyncio.to_thread(self._client.agents):
            raise Failed(
                "the canary job needs an agent, and none is reachable; see: trimast agents"
            )
        await self._submit(self.name, LONG_SCRIPT)
        deadline_s = time.monotonic() + START_TIMEOUT_S
        while True:
            job = await self._find(self.name)
            if job["running"] == self._count:
                self._first = await self._read(job)
                if count_started(self._first) == self._count:
                    break
            if job["failed"] or has_finished(job) or time.monotonic() >= deadline_s:
                raise await self._explain_failure(self.name)
            await asyncio.sleep(POLL_S)
        await self.begin_round()
        if await self._verify_short():
            raise await self._explain_failure(self._short)

    async def begin_round(self) -> None:
        """Submit the short job. Cause the fault right afterwards."""
        self._short = f"{self.name}-{self._rounds}"
        self._rounds += 1
        await self._submit(self._short, SHORT_SCRIPT)

    async def verify(self) -> Damage:
        """Return what the round has done to both jobs."""
        before = await self._read(await self._find(self.name))
        short = await self._verify_short()
        deadline_s = time.monotonic() + ALIVE_WITHIN_S
        while True:
            job = await self._find(self.name)
            long = judge_long(self._first, before, await self._read(job), job["running"])
            if not long.lost or job["failed"] or time.monotonic() >= deadline_s:
                return short + long
            await asyncio.sleep(POLL_S)

    async def remove(self, *, keep_records: bool) -> None:
        """Cancel the jobs, and remove them from the list of jobs unless they are evidence."""
        for name in reversed(self._open):
            try:
                if not has_finished(await self._find(name)):
                    await asyncio.to_thread(
                        self._client.control, name, "cancel", "the drill is over"
                    )
                if await self._wait(name, STOP_TIMEOUT_S) and not keep_records:
                    await asyncio.to_thread(self._client.control, name, "forget")
            except ClusterError as error:
                if not isinstance(error, NotFound):
                    click.echo(f"trimast: a canary may remain: trimast job cancel {name}", err=True)

    async def _submit(self, name: str, script: str) -> None:
        self._open.append(name)  # First, since an interrupted request may still take effect.
        fields = {**self._describe(name, script), "clean": True}
        warnings = (await asyncio.to_thread(self._client.submit, fields))["warnings"]
        if warnings:
            raise Failed(f"the canary job cannot run: {'; '.join(warnings)}")

    async def _verify_short(self) -> Damage:
        try:
            job = await self._wait(self._short, START_TIMEOUT_S)
        except NotFound:
            return Damage(lost=self._count)
        if job is None:
            raise await self._explain_failure(self._short)
        attempts = await asyncio.to_thread(self._client.attempts, self._short)
        damage = judge_short(await self._read(job), self._count, job["done"], attempts)
        if not damage:
            await asyncio.to_thread(self._client.control, self._short, "forget")
            self._open.remove(self._short)
        return damage

    async def _wait(self, name: str, timeout_s: float) -> JobRow | None:
        """Return the job once it has finished, or None at the timeout."""
        deadline_s = time.monotonic() + timeout_s
        while not has_finished(job := await self._find(name, wait_s=POLL_S)):
            if time.monotonic() >= deadline_s:
                return None
        return job

    async def _find(self, name: str, wait_s: float = 0.0) -> JobRow:
        """Return a job. Wait only briefly, since an interruption cannot stop the thread."""
        rows = await asyncio.to_thread(self._client.states, [name], wait_s=wait_s)
        return rows[0]

    async def _read(self, job: JobRow) -> Records:
        agents = await asyncio.to_thread(self._client.agents)
        attempts = Attempts(job["name"], job["index"])
        reads = (asyncio.to_thread(read_canary, agent, attempts) for agent in agents)
        try:
            found = await asyncio.gather(*reads)
        except ConnectionError as error:
            raise Failed(f"the canary job cannot be verified: {error}") from error
        return merge_records(entry for of_agent in found for entry in of_agent)

    async def _explain_failure(self, name: str) -> Failed:
        failures = [
            row["message"]
            for row in (await asyncio.to_thread(self._client.show, name))["failures"][-1:]
        ]
        reasons = "\n".join(failures or await asyncio.to_thread(self._client.explain, name))
        return Failed(f"the canary job did not run; see --tasks and --role:\n{reasons}")
