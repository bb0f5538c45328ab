"""Prints the output of instances, also while it is being written."""

import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from io import BytesIO
from typing import Final, TextIO

import click

from trimast.cli.job.repeated_output import DIFFERS, RepeatedOutput
from trimast.cli.output import print_message
from trimast.jobs import outputs
from trimast.jobs.api import JobApi, is_over
from trimast.jobs.errors import list_caveats
from trimast.jobs.locations import TRUNCATED, Gaps, JobLocations, Location, locate
from trimast.model.jobs.items import JobItems, label_instance
from trimast.model.jobs.patterns import BOTH_STREAMS
from trimast.model.strings import printable
from trimast.net.client.api_client import ABSENT_AGENT_STATES
from trimast.net.client.responses import AgentRow, JobDetails, JobRow
from trimast.output.agent_client import ConnectionPool
from trimast.output.errors import ReadError
from trimast.output.protocol import FileHeader
from trimast.output.tail import Tail

FAILURES_SHOWN: Final = 3
FOLLOW_INTERVAL_S: Final = 0.25
LINE_BYTES_MAX: Final = 64 * 1024
"""A longer line may be interrupted by the lines of other instances."""


@dataclass(slots=True)
class Printer:
    """Prints output below the item of its instance. Headings go to stderr, to keep stdout exact.

    On a terminal, each line of a service begins with its instance.
    """

    name: str
    items: JobItems
    is_service: bool = False
    _number: int | None = None
    _open_lines: dict[TextIO, int] = field(default_factory=dict)

    def write(self, stream: TextIO, number: int, data: bytes) -> None:
        if not data:
            return
        is_for_a_person = stream is sys.stderr or stream.isatty()
        has_heading = self.items.parameters or (self.items.items and is_for_a_person)
        if self.is_service and stream.isatty():
            data = self._add_prefixes(stream, number, data)
        elif has_heading and number != self._number:
            label = label_instance(self.name, number, self.items.describe(number))
            click.echo(f"==> {printable(label)} <==", err=True)
            self._number = number
        stream.buffer.write(data)
        stream.flush()

    def _add_prefixes(self, stream: TextIO, number: int, data: bytes) -> bytes:
        prefix = f"{self.name}.{number} | ".encode()
        prefixed = b"".join(prefix + line for line in BytesIO(data))
        unfinished = self._open_lines.pop(stream, None)
        if not data.endswith(b"\n"):
            self._open_lines[stream] = number
        if unfinished == number:
            return prefixed.removeprefix(prefix)
        return prefixed if unfinished is None else b"\n" + prefixed


@dataclass(slots=True)
class _FollowedFile:
    """A file that is being followed.

    Attributes:
        partial: The start of a line whose end has not been read yet.
        error: Why the latest read failed, or "".
        repeated: What all attempts have written to it, or None if repetitions are printed.
    """

    file: FileHeader
    agent_id: str
    output: Tail
    partial: bytes = b""
    error: str = ""
    repeated: RepeatedOutput | None = None


class Follower:
    """Prints the output of all attempts of a job, or of one instance, while it is written."""

    def __init__(
        self, client: JobApi, number: int | None, last_lines: int | None, *, is_stderr: bool
    ) -> None:
        self._last_lines = last_lines
        self._is_tailed = last_lines is not None
        self._client = client
        self._number = number
        self._targets = {"stdout": sys.stdout, "stderr": sys.stderr}
        if is_stderr:
            self._targets = {"stderr": sys.stdout}
        self._tails: dict[tuple[int, str], _FollowedFile] = {}
        self._pool = ConnectionPool()
        self._is_single = True
        self._printer = Printer("", JobItems())

    def close(self) -> None:
        self._pool.close()

    def follow(self, name: str) -> tuple[JobLocations, Gaps]:
        """Return when the job has finished, with the instances whose output is incomplete."""
        is_first = True
        complete = set[int]()
        for shown in self._client.follow(name, self._number, FOLLOW_INTERVAL_S):
            found = locate(self._client, shown["job"]["name"], self._number)
            job = found.job
            self._is_single = self._number is not None or job["count"] == 1
            is_last = is_over(shown, self._number)
            has_started = any(location.attempt is not None for location in found.locations)
            if is_first and not has_started and not is_last:
                print_message(f"{job['name']} is waiting; see: trimast explain {job['name']}")
            if is_first:
                self._printer = Printer(
                    job["name"], self._client.items(job["name"]), is_service=job["is_service"]
                )
            is_first = False
            # An unreachable agent would delay the output of the others.
            asked = [
                replace(location, numbers=[n for n in location.numbers if n not in complete])
                for location in found.locations
                if location.attempt is not None
                and (is_last or location.is_stored or location.agent_state == "active")
            ]
            incomplete = [location for location in asked if location.numbers]
            gaps = self._print_new(JobLocations(job, incomplete))
            self._last_lines = None  # The files that appear later are new as a whole.
            if gaps.is_refused:
                return found, gaps
            decided = {n for location in asked if location.is_decided for n in location.numbers}
            complete |= decided - gaps.by_number.keys()
            if is_last:
                self._finish(shown)
                for (number, _), tail in self._tails.items():
                    if tail.repeated is not None and not tail.repeated.is_exact:
                        gaps.add([number], f"{DIFFERS}; read it again without --follow")
                if not job["is_service"]:
                    gaps.merge(found.undecided)
                return found, gaps
        raise AssertionError("`follow` ends only after the job")

    def _print_new(self, found: JobLocations) -> Gaps:
        files: list[tuple[Location, FileHeader]] = []

        def consume(location: Location, file: FileHeader, _contents: Iterator[bytes]) -> None:
            if file.path in self._targets:
                files.append((location, file))

        gaps = outputs.read_files(found, BOTH_STREAMS, consume, is_listing=True)
        gaps.by_reason.pop(TRUNCATED, None)  # What counts is what the tails have missed.
        for location, file in sorted(files, key=lambda e: (e[1].path != "stdout", e[1].number)):
            tail = self._update(found.job, location, file)
            if tail.error:
                gaps.add([file.number], tail.error)
            if tail.output.missed_bytes:
                gaps.add([file.number], TRUNCATED)
        return gaps

    def _finish(self, shown: JobDetails) -> None:
        name = shown["job"]["name"]
        for tail in self._tails.values():
            rest = b"" if tail.repeated is None else tail.repeated.flush()
            self._write(tail, rest, is_last=True)
        for row in shown["failures"][-FAILURES_SHOWN:]:
            label = label_instance(name, row["number"], row["item"])
            print_message(f"{label} failed: {row['message']}")
        omitted = shown["job"]["failed"] - FAILURES_SHOWN
        if self._number is None and omitted > 0:
            print_message(f"and {omitted} more; see: trimast job show {name}")
        if shown["job"]["state"] == "cancelled":
            print_message(f"{name} was cancelled")
        for caveat in list_caveats(shown["job"]):
            print_message(str(caveat))

    def _update(self, job: JobRow, location: Location, file: FileHeader) -> _FollowedFile:
        """Print what is new in a file, after the rest of any attempt that it replaces."""
        name = job["name"]
        location = replace(location, numbers=[file.number])
        if file.is_stored:  # The agent has just failed to list this file.
            location = replace(location, agent=None)
        reader = outputs.reader_for(job, location, self._pool)
        tail = self._tails.get((file.number, file.path))
        if tail is None:
            tail = _FollowedFile(file, location.agent_id, Tail(reader, file.path))
            is_data = file.path == "stdout" and not job["is_service"] and not sys.stdout.isatty()
            tail.repeated = RepeatedOutput() if is_data and not self._is_tailed else None
            if self._last_lines is not None:
                with suppress(ReadError):  # The first read reports it.
                    tail.output.skip_to_last(self._last_lines)
            self._tails[file.number, file.path] = tail
        elif tail.output.reader.attempts != reader.attempts:
            self._finish_attempt(tail)
            if file.path == next(iter(self._targets)):
                print_message(f"{name}.{file.number} was restarted")
            tail.agent_id = location.agent_id
            tail.output = Tail(reader, file.path, skips_carried=tail.repeated is None)
        tail.output.reader = reader  # The attempt may have been stored since the last update.
        self._copy(tail, file.end)
        if file.is_stored and not tail.error:
            self._write(tail, b"", is_last=True)
        return tail

    def _finish_attempt(self, tail: _FollowedFile) -> None:
        """Print the rest of an attempt that another one has replaced."""
        agents: Iterator[AgentRow] = self._client.api.list("/v1/agents", name=tail.agent_id)
        if any(row["state"] not in ABSENT_AGENT_STATES for row in agents):
            self._copy(tail)
        if tail.repeated is None:
            self._write(tail, b"", is_last=True)
        else:
            tail.repeated.begin_attempt()

    def _copy(self, tail: _FollowedFile, end: float = float("inf")) -> None:
        """Print up to a position, so that a fast writer does not starve the other instances."""
        try:
            while tail.output.position < end and (data := tail.output.read()):
                if tail.repeated is not None:
                    data = tail.repeated.select_new(data, tail.output.carried_bytes)
                self._write(tail, data, is_last=False)
            tail.error = ""
        except ReadError as error:
            tail.error = str(error)

    def _write(self, tail: _FollowedFile, data: bytes, *, is_last: bool) -> None:
        """Print data. Several instances print only whole lines, so that these do not mix."""
        data = tail.partial + data
        tail.partial = b""
        end = data.rfind(b"\n") + 1
        if not (is_last or self._is_single or len(data) - end > LINE_BYTES_MAX):
            tail.partial = data[end:]
            data = data[:end]
        self._printer.write(self._targets[tail.file.path], tail.file.number, data)
