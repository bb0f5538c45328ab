"""Reads the outcomes of the calls of a job while it runs."""

import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from protos.trimast.v1.jobs_pb2 import JobRow
from trimast.jobs.blocking import Connection
from trimast.jobs.calls.packing import result_of, unpack_outcomes
from trimast.jobs.calls.worker import Outcome
from trimast.jobs.errors import ClusterUnreachable, JobFailed
from trimast.jobs.outputs import JobFile, collect_outputs, list_files, read_files

POLL_FIRST_S: Final = 0.05
POLL_MAX_S: Final = 0.5
POLL_PER_AGENT_S: Final = 0.005
"""The minimum polling interval per agent, which limits the request rate in large clusters."""
UNREACHABLE_TIMEOUT_S: Final = 600.0
"""How long the cluster, or an agent with outcomes, may be unreachable."""
STDERR_CHARS: Final = 2_000
RESULTS: Final = "results."
LAST: Final = ".last"


@dataclass(frozen=True, slots=True)
class Call:
    """A finished call.

    Attributes:
        number: the number of its process.
        place: its position among the calls of that process.
        outcome: the outcome or, if the process failed, the error of this and all later calls.
    """

    number: int
    place: int
    outcome: Outcome | JobFailed

    def result(self) -> Any:
        """Return the result, or raise the call's exception or JobFailed."""
        if isinstance(self.outcome, JobFailed):
            raise self.outcome
        return result_of(self.outcome)


class Receiver:
    """Polls the agents for the outcomes of a job's calls.

    Args:
        count: the number of processes.
    """

    def __init__(self, cluster: Connection, job: str, count: int) -> None:
        self._cluster = cluster
        self._job = job
        self._received = dict.fromkeys(range(count), 0)
        self._read: set[JobFile] = set()
        self._agents = 0

    def calls(self) -> Iterator[Call]:
        """Yield each call as soon as it has finished, until all processes have exited.

        Raises:
            ClusterUnreachable: results were unreachable for longer than UNREACHABLE_TIMEOUT_S.
        """
        poll_s, reached_s = POLL_FIRST_S, time.monotonic()
        while self._received:
            found: list[Call] = []
            try:
                problem = self._poll(found)
            except (ClusterUnreachable, ConnectionError) as error:
                problem = str(error)
            yield from found
            if problem is None:
                reached_s = time.monotonic()
            elif time.monotonic() - reached_s > UNREACHABLE_TIMEOUT_S:
                raise ClusterUnreachable(f"the results of {self._job} cannot be read: {problem}")
            if self._received:
                time.sleep(max(poll_s, POLL_PER_AGENT_S * self._agents))
                poll_s = min(POLL_MAX_S, poll_s * 1.2)

    def _poll(self, found: list[Call]) -> str | None:
        """Append new calls to `found`. Return an error if some cannot be read, or else None."""
        # Read the job's state first: if it has finished, all outcomes have been written.
        shown = self._cluster.call(lambda client: client.show(self._job))
        agents = self._cluster.call(lambda client: client.agents())
        self._agents = len(agents)
        listing = list_files(agents, shown.job, f"{RESULTS}*")
        new = [file for file in listing.files if file.number in self._received]
        new = sorted((file for file in new if file not in self._read), key=_first_position)
        for file, data in read_files(new, shown.job):
            found += self._calls_in(file, b"".join(data))
            self._read.add(file)
        for row in shown.failures:
            if row.number in self._received:
                self._fail(shown.job, row.number, row.message, found)
        if not shown.job.HasField("ended_at_ms"):
            return None
        unreachable = self._cluster.call(lambda client: client.agents(unreachable=True))
        if self._received and (listing.missing or unreachable):
            return str(listing.missing or [agent.address for agent in unreachable])
        for number in list(self._received):
            self._fail(shown.job, number, shown.job.why or "its results are gone", found)
        return None

    def _calls_in(self, file: JobFile, data: bytes) -> Iterator[Call]:
        number, begin = file.number, _first_position(file)
        # A restarted process has repeated some calls.
        for outcome in unpack_outcomes(data)[self._received[number] - begin :]:
            yield Call(number, self._received[number], outcome)
            self._received[number] += 1
        if file.path.endswith(LAST):
            del self._received[number]

    def _fail(self, job: JobRow, number: int, why: str, found: list[Call]) -> None:
        """Record the failure of a process that exited without the outcomes of its last calls."""
        shown = self._cluster.call(lambda client: client.show(self._job, number))
        agents = self._cluster.call(lambda client: client.agents_of(shown))
        written = collect_outputs(agents, job, "stderr", {number}).by_number.get(number, b"")
        end = written.decode(errors="replace")[-STDERR_CHARS:].strip()
        error = JobFailed("\n".join(filter(None, (f"{self._job}.{number}: {why}", end))))
        found.append(Call(number, self._received.pop(number), error))


def _first_position(file: JobFile) -> int:
    return int(file.path.removeprefix(RESULTS).removesuffix(LAST))
