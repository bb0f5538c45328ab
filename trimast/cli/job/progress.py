"""Waits for a job, and shows its output or its progress meanwhile."""

import sys
import time
from typing import Final

import click

from trimast.cli.connection import Masters
from trimast.cli.errors import Failed
from trimast.cli.job.http_client import HttpJobClient
from trimast.cli.output import Row
from trimast.cli.task.agent_http import AgentUnreachable
from trimast.cli.task.output import TaskOutput
from trimast.jobs.errors import find_remedy
from trimast.jobs.poll import long_poll_waits_s
from trimast.model.ids import JOBS
from trimast.model.strings import printable, printable_lines

EXPLAIN_AFTER_S: Final = 3.0
"""Time without a running instance after which the reason is printed."""


class JobWatch:
    """Prints the output of a single-instance job, or a line for each change of any other job.

    Args:
        cancels: cancel the job if the wait is interrupted or stdout is closed.
        is_quiet: print nothing.

    Attributes:
        ended: the job and its instances, once the job has finished.
    """

    def __init__(
        self,
        masters: Masters,
        client: HttpJobClient,
        name: str,
        *,
        cancels: bool = False,
        is_quiet: bool = False,
    ) -> None:
        self._masters = masters
        self._client = client
        self._name = name
        self._cancels = cancels
        self._is_quiet = is_quiet
        self.ended: Row = {}
        self._outputs: dict[str, list[TaskOutput]] = {}
        self._shown = ""
        self._last_explanation: list[str] = []

    def wait(self) -> int:
        """Wait for the job to finish, and return its exit code."""
        try:
            self.ended = self._wait()
        except (KeyboardInterrupt, BrokenPipeError):
            # The reader has closed the pipe, as after `| head -1`.
            if self._cancels:
                self._client.cancel(self._name, "interrupted")
            raise
        except Exception:
            click.echo(f"trimast: {self._name} continues; see: trimast jobs", err=True)
            raise
        return _exit_code(self.ended)

    def _wait(self) -> Row:
        waits_s, explained_s = long_poll_waits_s(), time.monotonic()
        while True:
            shown = self._client.show(self._name, next(waits_s))
            self._name = shown["job"]["name"]  # `last` may be another job later.
            self._on_progress(shown)
            if shown["job"]["ended_at_ms"] is not None:
                return shown
            if time.monotonic() - explained_s >= EXPLAIN_AFTER_S:
                self._explain(shown["job"])
                explained_s = time.monotonic()

    def _on_progress(self, shown: Row) -> None:
        job = shown["job"]
        if self._is_quiet:
            return
        if job["count"] > 1 or job["is_service"]:
            self._show_counts(job)
            return
        ended = shown["successes"][-1:] or shown["failures"]
        for row in (*shown["instances"], *ended):
            if row["agent_http"]:
                self._copy(row, is_last=job["ended_at_ms"] is not None)
        if job["ended_at_ms"] is None:
            return
        for failure in shown["failures"]:
            message, exit_code = failure["message"], failure["exit_code"] or 0
            if message and exit_code <= 1:
                click.echo(f"trimast: {printable_lines(message)}", err=True)
            remedy = find_remedy(message, exit_code)
            if remedy and not self._masters.is_local:
                click.echo(f"trimast: {remedy}", err=True)

    def _copy(self, row: Row, *, is_last: bool) -> None:
        """Print what the task has written since the last call."""
        task_id = row["task_id"]
        if task_id not in self._outputs:
            agent = self._masters.agent_at(row["agent_http"])
            self._outputs[task_id] = [
                TaskOutput(agent, JOBS, task_id, name) for name in ("stdout", "stderr")
            ]
        for output, to in zip(self._outputs[task_id], (sys.stdout, sys.stderr), strict=True):
            try:
                while data := output.read():
                    to.buffer.write(data)
                    to.flush()
            except AgentUnreachable as error:
                if is_last:
                    click.echo(f"trimast: the output may be incomplete: {error}", err=True)
                return
            except Failed:
                return  # The task has not started yet.

    def _show_counts(self, job: Row) -> None:
        counts = f"{job['done']} of {job['count']} done, {job['running']} running"
        if job["unreachable"]:
            counts += f", {job['unreachable']} unreachable"
        if job["failed"]:
            counts += f", {job['failed']} failed"
        if counts != self._shown:
            self._shown = counts
            click.echo(f"{job['name']}: {counts}", err=True)

    def _explain(self, job: Row) -> None:
        """Print why the job is waiting, if the reason has changed."""
        if not _is_waiting(job):
            return
        lines = list(self._client.explain(self._name))
        if lines != self._last_explanation and _is_waiting(self._client.show(self._name)["job"]):
            self._last_explanation = lines
            click.echo("\n".join(map(printable, lines)), err=True)


def _is_waiting(job: Row) -> bool:
    return not job["running"] and job["ended_at_ms"] is None


def _exit_code(ended: Row) -> int:
    """Return 0 if the job succeeded, or else the exit code of its first retained failure."""
    if ended["job"]["state"] == "done":
        return 0
    return next((row["exit_code"] for row in ended["failures"] if row["exit_code"]), 1)
