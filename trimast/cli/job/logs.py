"""`trimast logs` and `trimast job fetch`: read what the instances of a job have written."""

import sys
from collections.abc import Collection, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click

from trimast.cli.completion import complete_job
from trimast.cli.connection import masters_options, open_jobs
from trimast.cli.errors import Failed, InvalidUsage
from trimast.cli.job.commands import parse_instance
from trimast.cli.output import Row
from trimast.cli.task.agent_http import AgentConnection
from trimast.cli.task.output import TaskOutput
from trimast.jobs.api import JobApi, has_finished, is_over
from trimast.jobs.errors import JobFailed
from trimast.jobs.outputs import (
    JobFile,
    Listing,
    collect_outputs,
    fetch_files,
    list_files,
    validate_complete,
    validate_untruncated,
)
from trimast.model.ids import JOBS
from trimast.model.strings import printable
from trimast.net.http_peer import HttpPeer

FOLLOW_INTERVAL_S: Final = 0.25
LINE_BYTES_MAX: Final = 64 * 1024
"""A longer line may be interrupted by the lines of other instances."""


@click.command()
@click.argument("names", metavar="NAME...", nargs=-1, required=True, shell_complete=complete_job)
@click.option("-f", "--follow", is_flag=True, help="Print new output until the job has finished.")
@click.option("--stderr", "is_stderr", is_flag=True, help="Print only stderr, on stdout.")
@click.option(
    "--out",
    type=click.Path(path_type=Path, file_okay=False),
    help="Write the output to files in this directory.",
)
@masters_options
def logs(
    names: tuple[str, ...],
    follow: bool,
    is_stderr: bool,
    out: Path | None,
    master: str | None,
    directory: Path | None,
    timeout_s: float,
) -> None:
    """Print the output of a job so far, ordered by instance number.

    NAME can be `last`, and NAME.3 selects one instance. The error output goes to stderr. For a job
    array, it is that of the failed instances, unless you pass --follow.
    """
    if follow and out is not None:
        raise InvalidUsage("--follow and --out are mutually exclusive")
    with open_jobs(master, directory, timeout_s) as client:
        for name, number in map(parse_instance, names):
            if follow:
                with closing(_Follower(client, number, is_stderr=is_stderr)) as follower:
                    follower.follow(name)
            else:
                _print_outputs(client, name, number, out, is_stderr=is_stderr)


def _print_outputs(
    client: JobApi, name: str, number: int | None, out: Path | None, *, is_stderr: bool
) -> None:
    shown = client.show(name, number)
    job, numbers = shown["job"], None if number is None else {number}
    is_single = number is not None or job["count"] == 1
    agents = client.agents_of(shown) if is_single else client.agents()
    outputs = collect_outputs(agents, job, "stderr" if is_stderr else "stdout", numbers)
    if outputs.refused and not outputs.numbers:
        raise Failed(outputs.refused)
    for address, reason in outputs.missing.items():
        _print_message(f"cannot get output from the agent at {address}: {reason}")
    for at, data in outputs.by_number.items():
        if out is None:
            sys.stdout.buffer.write(data)
            continue
        try:
            out.mkdir(parents=True, exist_ok=True)
            (out / f"{job['name']}.{at}").write_bytes(data)
        except OSError as error:
            raise Failed(f"{error.filename}: {error.strerror}") from None
    sys.stdout.flush()
    wanted = {*outputs.numbers} if is_single else {row["number"] for row in shown["failures"]}
    if wanted and not is_stderr and out is None:
        sys.stderr.buffer.writelines(
            collect_outputs(agents, job, "stderr", wanted).by_number.values()
        )
    if outputs.missing:
        raise Failed("the output is incomplete")
    done = job["done"] if number is None else len(shown["successes"])
    if problem := validate_complete(outputs, done) or validate_untruncated(name, outputs.dropped):
        raise Failed(problem)
    if not outputs.numbers:
        _report_no_output(shown, number)


def _report_no_output(shown: Row, number: int | None) -> None:
    name = shown["job"]["name"]
    what = name if number is None else f"{name}.{number}"
    if is_over(shown, number):
        raise Failed(f"no agent has output of {what}; see: trimast job show {what}")
    _print_message(f"{what} has not started yet; see: trimast explain {name}")


@dataclass(slots=True)
class _Tail:
    """A file that is being followed.

    Attributes:
        partial: The start of a line whose end has not been read yet.
        error: Why the latest read failed, or "".
    """

    file: JobFile
    output: TaskOutput
    partial: bytes = b""
    error: str = ""


class _Follower:
    """Prints the output of all attempts of a job, or of one instance, while it is written."""

    def __init__(self, client: JobApi, number: int | None, *, is_stderr: bool) -> None:
        self._client = client
        self._number = number
        self._targets = {"stdout": sys.stdout, "stderr": sys.stderr}
        if is_stderr:
            self._targets = {"stderr": sys.stdout}
        self._tails: dict[tuple[int, str], _Tail] = {}
        self._connections: dict[str, AgentConnection] = {}
        self._is_single = True

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()

    def follow(self, name: str) -> None:
        """Return when the job has finished. Raise Failed if some output could not be read."""
        numbers = None if self._number is None else {self._number}
        is_first = True
        for shown in self._client.follow(name, self._number, FOLLOW_INTERVAL_S):
            job = shown["job"]
            self._is_single = numbers is not None or job["count"] == 1
            listing = list_files(self._agents(shown), job, "std???", numbers)
            if listing.refused and not listing.numbers:
                raise Failed(listing.refused)
            if is_first and job["state"] == "waiting" and not listing.numbers:
                _print_message(f"{job['name']} is waiting; see: trimast explain {job['name']}")
            is_first = False
            for file in sorted(listing.files, key=lambda each: each.path != "stdout"):
                if file.path in self._targets:
                    self._update(job["name"], file)
            if is_over(shown, self._number):
                self._finish(shown, listing)

    def _finish(self, shown: Row, listing: Listing) -> None:
        job = shown["job"]
        name = job["name"]
        for tail in self._tails.values():
            self._write(tail, b"", is_last=True)
        errors = [*listing.missing.values(), *(tail.error for tail in self._tails.values())]
        if error := next(filter(None, errors), ""):
            raise Failed(f"the output is incomplete: {error}")
        done = job["done"] if self._number is None else len(shown["successes"])
        missed = {n: t.output.missed_bytes for (n, _), t in self._tails.items()}
        dropped = {number: count for number, count in missed.items() if count}
        if problem := validate_complete(listing, done) or validate_untruncated(name, dropped):
            raise Failed(problem)
        for row in shown["failures"][-3:]:
            _print_message(f"{name}.{row['number']} failed: {row['message']}")
        if job["state"] == "cancelled":
            _print_message(f"{name} was cancelled")

    def _agents(self, shown: Row) -> Collection[HttpPeer]:
        """Return the agents to ask. An unreachable one would delay the next attempt's output."""
        job = shown["job"]
        rows: Sequence[Row] = shown["instances"]
        is_new = not (job["running"] or job["done"] or job["failed"] or job["cancelled"])
        if is_new and not any(row["task_id"] for row in rows) and not has_finished(job):
            return ()
        if self._is_single and not job["unreachable"]:
            return self._client.agents_of(shown)
        return self._client.agents()

    def _update(self, name: str, file: JobFile) -> None:
        tail = self._tails.get((file.number, file.path))
        if tail is None or tail.file.fence < file.fence:
            if tail is not None:
                if tail.file.agent.address in {each.address for each in self._client.agents()}:
                    self._copy(tail)
                self._write(tail, b"", is_last=True)
                if file.path == next(iter(self._targets)):
                    _print_message(f"{name}.{file.number} was restarted")
            agent = self._connections.setdefault(file.agent.address, AgentConnection(file.agent))
            task_id = f"{name}.{file.number}.{file.attempt}"
            tail = _Tail(file, TaskOutput(agent, JOBS, task_id, file.path, fence=file.fence))
            self._tails[file.number, file.path] = tail
        if tail.file.fence == file.fence:
            self._copy(tail, file.dropped + file.size)

    def _copy(self, tail: _Tail, end: float = float("inf")) -> None:
        """Print up to a position, so that a fast writer does not starve the other instances."""
        try:
            while tail.output.position < end and (data := tail.output.read()):
                self._write(tail, data, is_last=False)
            tail.error = ""
        except Failed as error:
            tail.error = str(error)

    def _write(self, tail: _Tail, data: bytes, *, is_last: bool) -> None:
        """Print data. Several instances print only whole lines, so that these do not mix."""
        data, tail.partial = tail.partial + data, b""
        end = data.rfind(b"\n") + 1
        if not (is_last or self._is_single or len(data) - end > LINE_BYTES_MAX):
            data, tail.partial = data[:end], data[end:]
        target = self._targets[tail.file.path]
        target.buffer.write(data)
        target.flush()


def _print_message(text: str) -> None:
    click.echo(f"trimast: {printable(text)}", err=True)


@click.command()
@click.argument("name", shell_complete=complete_job)
@click.argument("target", metavar="[DIR]", type=click.Path(path_type=Path), required=False)
@click.option(
    "--file",
    "pattern",
    default="*",
    metavar="PATTERN",
    help="Copy only matching files, such as '*.npy'.",
)
@masters_options
def fetch(
    name: str,
    target: Path | None,
    pattern: str,
    master: str | None,
    directory: Path | None,
    timeout_s: float,
) -> None:
    """Copy the files that instances have written to DIR/NUMBER/.

    DIR is the name of the job by default.
    """
    with open_jobs(master, directory, timeout_s) as client:
        job, agents = client.show(name)["job"], client.agents()
    try:
        fetched = fetch_files(agents, job, pattern, target or Path(job["name"]))
    except JobFailed as error:
        raise Failed(str(error)) from None
    except OSError as error:
        raise Failed(f"{error.filename}: {error.strerror}") from None
    click.echo(f"copied {len(fetched)} files to {target or job['name']}", err=True)
