"""The canary jobs of a drill, whose own records on the agents show what has happened to them."""

import asyncio
import secrets
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import click

from trimast.cli.errors import Failed
from trimast.jobs import outputs
from trimast.jobs.api import JobApi, has_finished
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.responses import AttemptRow, JobRow
from trimast.net.errors import ClusterError, NotFound
from trimast.output.agent_client import AgentClient
from trimast.output.errors import AgentUnreachable, ReadError
from trimast.output.protocol import Attempts, FileQuery

POLL_S: Final = 0.2
START_TIMEOUT_S: Final = 60.0
ALIVE_WITHIN_S: Final = 20.0
STOP_TIMEOUT_S: Final = 10.0
RECORD_FILE: Final = "canary"
_START: Final = (
    f'exec >> "$MESOS_SANDBOX/{RECORD_FILE}"; read id < /proc/sys/kernel/random/uuid; echo "$id"'
)
LONG_SCRIPT: Final = f"{_START}; while echo; do sleep 0.5; done"
"""Writes a random line for each start, and then empty lines as long as it runs."""
SHORT_SCRIPT: Final = f"{_START}; sleep 0.2"


@dataclass(frozen=True, slots=True)
class Record:
    """What all agents have of one instance.

    Attributes:
        starts: The random id of each start.
        size: The bytes that it has written.
    """

    starts: tuple[str, ...] = ()
    size: int = 0


Records = Mapping[int, Record]


@dataclass(frozen=True, slots=True)
class Damage:
    """The numbers of instances that a round has affected."""

    lost: int = 0
    duplicated: int = 0
    restarted: int = 0

    def __add__(self, other: Damage) -> Damage:
        return Damage(
            self.lost + other.lost,
            self.duplicated + other.duplicated,
            self.restarted + other.restarted,
        )

    def __bool__(self) -> bool:
        return self != Damage()

    def __str__(self) -> str:
        return f"lost {self.lost}, duplicated {self.duplicated}, restarted {self.restarted}"


def judge_long(first: Records, before: Records, after: Records, running: int) -> Damage:
    """Judge instances that must still run in their first process.

    Args:
        before, after: Two readings after the recovery. A live instance writes between them.
        running: The number of instances that the masters report as running.
    """
    now = {number: after.get(number, Record()) for number in first}
    dead = 0
    duplicated = 0
    restarted = 0
    for number, record in now.items():
        if record.size <= before.get(number, Record()).size:
            dead += 1
        if len(record.starts) > 1:
            duplicated += 1
        elif record.starts and record.starts != first[number].starts:
            restarted += 1
    return Damage(lost=max(dead, len(first) - running), duplicated=duplicated, restarted=restarted)


def judge_short(records: Records, count: int, done: int, attempts: Iterable[AttemptRow]) -> Damage:
    """Judge instances that must have run once each, of which the masters report `done`.

    Args:
        attempts: The job's attempts. One that never had a process does not count as a start.
    """
    runs = Counter(
        attempt["number"] for attempt in attempts if attempt["reason"] != "never_started"
    )
    duplicated = 0
    restarted = 0
    for number, record in records.items():
        if len(record.starts) > 1:
            duplicated += 1
        elif record.starts and runs[number] > 1:
            restarted += 1
    lost = count - min(done, _count_started(records))
    return Damage(lost=lost, duplicated=duplicated, restarted=restarted)


def _count_started(records: Records) -> int:
    return sum(1 for record in records.values() if record.starts)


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
        self._fields: dict[str, Any] = {
            "count": count,
            "cpus": 0.01,
            "memory": 16,
            "strategy": "spread",
            "clean": True,
            "time_limit": f"{time_limit_s}s",
        }
        if role:
            self._fields["role"] = role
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
                if _count_started(self._first) == self._count:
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
        fields = {**self._fields, "name": name, "command": script}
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
        try:
            found = await asyncio.gather(*(asyncio.to_thread(_read, a, job) for a in agents))
        except ConnectionError as error:
            raise Failed(f"the canary job cannot be verified: {error}") from error
        return _merge(entry for of_agent in found for entry in of_agent)

    async def _explain_failure(self, name: str) -> Failed:
        failures = [
            row["message"]
            for row in (await asyncio.to_thread(self._client.show, name))["failures"][-1:]
        ]
        reasons = "\n".join(failures or await asyncio.to_thread(self._client.explain, name))
        return Failed(f"the canary job did not run; see --tasks and --role:\n{reasons}")


def _read(agent: HttpPeer, job: JobRow) -> Sequence[tuple[int, Record]]:
    """Read the records of one agent, since a listing of all agents would hide duplicates."""
    client = AgentClient(agent, timeout_s=outputs.TIMEOUT_S)
    attempts = Attempts(job["name"], job["index"])
    try:
        return [
            (file.number, Record(tuple(b"".join(data).decode().split()), file.size))
            for file, data in client.read_files(attempts, FileQuery(RECORD_FILE))
            if file.path
        ]
    except AgentUnreachable as error:
        raise ConnectionError(str(error)) from None
    except ReadError as error:
        raise ConnectionError(f"the agent at {agent}: {error}") from None


def _merge(found: Iterable[tuple[int, Record]]) -> Records:
    records = defaultdict[int, Record](Record)
    for number, new in found:
        old = records[number]
        records[number] = Record(old.starts + new.starts, old.size + new.size)
    return dict(records)
