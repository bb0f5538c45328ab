"""Waits for a job, and shows its output or its progress meanwhile."""

import re
import sys
import time
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

import click

from trimast.cli.connection import Masters
from trimast.cli.errors import Failed
from trimast.cli.job.repeated_output import DIFFERS, RepeatedOutput
from trimast.cli.job.task_input import TaskInput
from trimast.cli.job.task_streams import InputFailed, TaskStreams, write_all
from trimast.cli.output import print_message
from trimast.jobs.api import JobApi
from trimast.jobs.errors import JobFailed, ResultsMissing, list_caveats
from trimast.jobs.failure_causes import FailureCause, classify_row, find_remedy
from trimast.jobs.report import (
    advise_retry,
    describe_failures,
    describe_time_left,
    describe_version_failures,
)
from trimast.model.strings import printable
from trimast.net.client.responses import Calls, JobDetails, JobRow
from trimast.output.agent_client import ConnectionPool
lazy from trimast.jobs.environments.build_log import read_build_log
lazy from trimast.jobs.locations import locate
lazy from trimast.jobs.outputs import collect, reader_for

EXPLAIN_AFTER_S: Final = 3.0
"""Time without a running instance after which the reason is printed."""
INTERVAL_S: Final = 0.5
"""How often the progress of an array is shown, and a closed output is noticed."""
FAILURES_SHOWN: Final = 5


class JobWatch:
    """Prints the output of a single-instance job, or a line for each change of any other job.

    Args:
        cancels: Cancel the job if the wait is interrupted or stdout is closed.
        is_quiet: Print nothing but the reasons why tasks were stopped.
        task_input: What to send to the task of a single-instance job.
        pool: See `TaskStreams`.
        pinned_name: The result of `pin_name`, if another job may take the name meanwhile.
        has_nodes: The job has `nodes`, so that its first instance stands for all.

    Attributes:
        ended: The job and its instances, once the job has finished.
    """

    def __init__(
        self,
        masters: Masters,
        client: JobApi,
        name: str,
        *,
        cancels: bool = False,
        is_quiet: bool = False,
        task_input: TaskInput | None = None,
        pool: ConnectionPool | None = None,
        pinned_name: str = "",
        has_nodes: bool = False,
    ) -> None:
        self._has_nodes = has_nodes
        self._pinned_name = pinned_name or name
        self._pool = pool
        self._masters = masters
        self._client = client
        self._name = name
        self._cancels = cancels
        self._is_quiet = is_quiet
        self.ended: JobDetails | None = None
        self._input = task_input
        self._streams: TaskStreams | None = None
        """Those of the attempt that is running."""
        self._repeated = None if sys.stdout.isatty() else RepeatedOutput()
        self._followed: set[str] = set()
        self._shown_tasks: set[str] = set()
        self._printed: set[str] = set()
        self._is_incomplete = False
        self._is_unreachable = False
        self._shown = ""
        self._last_explanation: list[str] = []

    def wait(self) -> int:
        """Wait for the job to finish, and return its exit code."""
        try:
            self.ended = self._wait()
        except KeyboardInterrupt, BrokenPipeError:
            # The reader has closed the pipe, as after `| head -1`.
            if self._cancels:
                self._client.cancel(self._pinned_name, "interrupted")
            raise
        except InputFailed as error:
            self._client.cancel(self._pinned_name, "its input could not be forwarded")
            raise Failed(f"{self._name} was cancelled: {error}") from None
        except Exception:
            click.echo(f"trimast: {self._name} continues; see: trimast jobs", err=True)
            raise
        self._report_result(self.ended)
        return _exit_code(self.ended) or int(self._is_incomplete)

    def wait_for_rollout(self, version: int | None = None) -> int:
        """Wait until the rollout of a service is over, and return 0 or else 1."""
        explained_s = time.monotonic()
        job: JobRow | None = None
        try:
            for shown in self._client.follow_rollout(self._pinned_name, version):
                job = shown["job"]
                self._show_counts(job, None)
                self._show_waits(shown)
                if time.monotonic() - explained_s >= EXPLAIN_AFTER_S:
                    self._explain_rollout(shown)
                    explained_s = time.monotonic()
        except JobFailed as error:
            print_message(str(error))
            history = self._client.versions(self._pinned_name)["versions"]
            tried = next((row for row in history if row["version"] == version), history[0])
            for line in describe_version_failures(tried):
                print_message(line)
            self._print_build_log()
            return 1
        assert job is not None
        click.echo(f"{job['name']}: version {job['version']} is rolled out", err=True)
        return 0

    def _explain_rollout(self, shown: JobDetails) -> None:
        """Print why no instance is starting or being replaced, if the reason has changed."""
        job = shown["job"]
        is_busy = any(
            instance["state"] in ("staging", "starting", "stopping")
            for instance in shown["instances"]
        )
        if (job["waiting"] or job["outdated"]) and not is_busy:
            lines = self._client.list_obstacles(self._pinned_name)
            explanation = _remove_ages(lines)
            has_changed = explanation != self._last_explanation
            if has_changed and lines:
                self._last_explanation = explanation
                click.echo("\n".join(map(printable, lines)), err=True)

    def _wait(self) -> JobDetails:
        try:
            return self._follow()
        finally:
            if self._streams is not None:
                self._streams.stop()

    def _follow(self) -> JobDetails:
        explained_s = time.monotonic()
        shown: JobDetails | None = None
        for shown in self._client.follow(self._pinned_name, None, INTERVAL_S):
            self._on_progress(shown)
            if time.monotonic() - explained_s >= EXPLAIN_AFTER_S:
                self._explain(shown["job"])
                explained_s = time.monotonic()
        assert shown is not None
        return shown

    def _on_progress(self, shown: JobDetails) -> None:
        job = shown["job"]
        self._show_waits(shown)
        if (job["count"] > 1 and not self._has_nodes) or job["is_service"]:
            if not self._is_quiet:
                self._show_counts(job, job["calls"])
            for reason in (row["restart_reason"] for row in shown["instances"]):
                if reason and not job["is_service"] and len(self._printed) < FAILURES_SHOWN:
                    self._print_once(f"restarting an instance of {self._name}: {reason}")
            if self._cancels and job["ended_at_ms"] is not None and not self._is_quiet:
                self._print_stored_output()
            return
        has_ended = job["ended_at_ms"] is not None
        rows = (*shown["instances"], *shown["successes"][::-1], *shown["failures"][::-1])
        row = next((row for row in rows if row["number"] == 0), None)
        is_placed = row is not None and bool(row["agent_http"])
        current = ""
        if row is not None and is_placed:
            current = row["task_id"]
        if self._streams is not None and self._streams.task_id != current:
            self._finish_attempt(is_last=has_ended and not is_placed)
            if not has_ended and row is not None and row["restart_reason"]:
                print_message(f"restarting {self._name}: {row['restart_reason']}")
        if row is not None and is_placed and current not in self._followed:
            self._followed.add(current)
            agent = self._masters.agent_at(row["agent_http"], row.get("agent_key"))
            if self._repeated is not None:
                self._repeated.begin_attempt()
            self._streams = TaskStreams(
                agent,
                current,
                job["index"],
                shows_output=not self._is_quiet,
                pool=self._pool,
                repeated=self._repeated,
            )
            if not has_ended:
                self._streams.start(self._input)
        if has_ended:
            if self._streams is not None:
                self._finish_attempt(is_last=True)
            is_shown = self._is_quiet or (row is not None and row["task_id"] in self._shown_tasks)
            has_output = job["state"] == "done" or (job["failed"] and job["results"])
            if has_output and not is_shown:
                self._print_stored_output()
            self._check_exact()
        if self._streams is None:
            return
        self._streams.check()
        if self._streams.connection_error:
            self._print_once(self._streams.connection_error)
        if job["unreachable"] and not self._is_unreachable:
            print_message(f"the agent of {self._name} is unreachable; waiting for it to return")
        self._is_unreachable = bool(job["unreachable"])

    def _check_exact(self) -> None:
        """Fail unless a pipe or a file has got exactly the output of the last attempt."""
        if self._repeated is None or self._repeated.is_exact or self._is_incomplete:
            return
        write_all(1, self._repeated.flush())
        print_message(
            f"the output of {self._name} is not that of one run: {DIFFERS}. "
            f"This prints that of the last one: trimast logs {self._name}"
        )
        self._is_incomplete = True

    def _show_waits(self, shown: JobDetails) -> None:
        """Print what keeps instances from starting on their agents."""
        for instance in shown["instances"]:
            is_postponed = instance["state"] == "starting" and bool(instance["message"])
            if is_postponed and len(self._printed) < FAILURES_SHOWN:
                self._print_once(f"{self._name}: {instance['message']}")

    def _print_once(self, text: str) -> None:
        if text not in self._printed:
            self._printed.add(text)
            print_message(text)

    def _finish_attempt(self, *, is_last: bool) -> None:
        """Print the rest of the output of the attempt that has terminated."""
        assert self._streams is not None
        streams = self._streams
        self._streams = None
        if self._is_unreachable and not is_last:
            streams.abandon()  # Do not make the next attempt wait for a timeout.
            return
        error = streams.finish()
        if error and is_last and streams.has_found_output:
            error = self._print_rest(streams, error)
        if streams.has_found_output:
            self._shown_tasks.add(streams.task_id)
        if error and (streams.has_found_output or not is_last):
            print_message(error)
            self._is_incomplete = is_last

    def _print_rest(self, streams: TaskStreams, error: str) -> str | None:
        """Print from another copy what the agent has not delivered. Return any error."""
        found = locate(self._client, self._pinned_name)
        location = found.locations[0]
        if not location.is_decided or not streams.task_id.endswith(f".{location.attempt}"):
            return error
        if location.is_stored:
            location = replace(location, agent=None)
        return streams.finish_with(reader_for(found.job, location))

    def _print_stored_output(self) -> None:
        """Print the output of the deciding attempts, which were not followed."""
        found = locate(self._client, self._pinned_name)
        for name, stream in (("stdout", sys.stdout), ("stderr", sys.stderr)):
            contents, gaps = collect(found, name)
            parts: Iterable[bytes] = contents.values()
            if name == "stdout" and self._repeated is not None:
                self._repeated.begin_attempt()
                parts = map(self._repeated.select_new, parts)
            stream.buffer.writelines(parts)
            stream.flush()
            try:
                gaps.report(found.job, is_partial=False, option="")
            except ResultsMissing as error:
                print_message(str(error))
                self._is_incomplete = True
                return

    def _report_result(self, shown: JobDetails) -> None:
        """Print why the job has failed, unless its only command has simply exited."""
        job = shown["job"]
        failures = shown["failures"]
        if job["state"] == "done":
            for caveat in list_caveats(job):
                print_message(str(caveat))
            return
        # The other nodes are cancelled when the command fails, which needs no mention.
        has_command_failed = self._has_nodes and any(row["number"] == 0 for row in failures)
        is_single = job["count"] == 1 or has_command_failed
        if not is_single and job["failed"]:
            report = self._client.report(self._pinned_name)
            for line in describe_failures(self._name, report, with_retried=False):
                print_message(line)
        remedies: dict[str, None] = {}
        for failure in failures[:FAILURES_SHOWN]:
            message = failure["message"]
            if is_single and message and failure["reason"] != "exited":
                print_message(message)
            if remedy := find_remedy(failure, is_local=self._masters.is_local):
                remedies[remedy] = None
        if any(classify_row(failure) is FailureCause.BUILD for failure in failures):
            self._print_build_log()
        for remedy in remedies:
            print_message(remedy)
        if has_command_failed:
            return
        if job["cancelled"] and not job["reason"]:
            print_message(f"{job['cancelled']} of {job['count']} instances were cancelled")
        if job["reason"] and all(job["reason"] != failure["message"] for failure in failures):
            outcome = "was cancelled" if job["state"] == "cancelled" else "has failed"
            print_message(f"{self._name} {outcome}: {job['reason']}")
        # Like ssh, `trimast run` adds nothing to the output of a single command.
        is_single_run = self._cancels and job["count"] == 1
        if not is_single_run and (advice := advise_retry(job)):
            print_message(advice)

    def _print_build_log(self) -> None:
        if log := read_build_log(self._client, self._pinned_name):
            print_message(f"the output of the failed build:\n{log}")

    def _show_counts(self, job: JobRow, calls: Calls | None) -> None:
        progress = calls or job
        total = progress["count"]
        failed = progress["failed"]
        if job["is_service"]:
            counts = f"{job['healthy']} of {total} healthy"
        elif calls:
            counts = f"{calls['done']} of {total} calls done"
        else:
            counts = f"{job['done']} of {total} done"
        if calls:
            counts += f", {job['running']} instances running"
        else:
            counts += f", {job['running']} running"
        if job["outdated"]:
            counts += f", {job['outdated']} with another version"
        if job["unreachable"]:
            counts += f", {job['unreachable']} unreachable"
        if failed:
            counts += f", {failed} failed"
        if counts == self._shown:
            return
        self._shown = counts
        line = f"{job['name']}: {counts}"
        has_estimate = progress["done"] and job["ended_at_ms"] is None
        if has_estimate:
            time_left = describe_time_left(self._client.report(self._pinned_name)["timing"])
            if time_left:
                line += f", {time_left}"
        click.echo(line, err=True)

    def _explain(self, job: JobRow) -> None:
        """Print why the job is waiting, if the reason has changed."""
        if not _is_waiting(job):
            return
        lines = list(self._client.explain(self._pinned_name))
        if _remove_ages(lines) != self._last_explanation and _is_waiting(
            self._client.show(self._pinned_name)["job"]
        ):
            self._last_explanation = _remove_ages(lines)
            click.echo("\n".join(map(printable, lines)), err=True)


def _remove_ages(lines: list[str]) -> list[str]:
    """Return an explanation without the ages of pool requests, which change every second."""
    return [re.sub(r"requested [0-9]+ s ago", "requested", line) for line in lines]


def _is_waiting(job: JobRow) -> bool:
    return not job["running"] and job["ended_at_ms"] is None


def _exit_code(ended: JobDetails) -> int:
    """Return 0 if the job succeeded, or else the exit code of its first retained failure."""
    if ended["job"]["state"] == "done":
        return 0
    return next((row["exit_code"] for row in ended["failures"] if row["exit_code"]), 1)
