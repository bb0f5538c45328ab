"""`trimast task ...`: commands for one task."""

import sys
import time
from contextlib import closing
from typing import Final

import click

from trimast.cli.completion import complete_task
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, cli_errors
from trimast.cli.lazy_group import LazyGroup
from trimast.cli.task.files import files
from trimast.cli.task.lookup import (
    NotStarted,
    find_launches,
    format_framework_ids,
    framework_option,
    has_ended,
    locate_task,
    wait_for_start,
)
from trimast.cli.task.readers import find_reader
from trimast.jobs.locations import TRUNCATED
from trimast.model.task_lifecycle import TERMINAL_STATES
from trimast.net.client.api_client import quote_name
from trimast.net.client.responses import TaskRow
from trimast.output.agent_client import ConnectionPool
from trimast.output.errors import AgentUnreachable, ReadError
from trimast.output.protocol import Launch
from trimast.output.tail import Tail

FOLLOW_POLL_S: Final = 0.25
STATE_POLL_S: Final = 1.0
GRACE_MAX_S: Final = 30 * 24 * 60 * 60


@click.group(
    cls=LazyGroup,
    commands_by_title={
        "Commands": {
            "list": ("task.listing:tasks", "List tasks."),
            "attach": ("task.exec:attach", "Connect to the terminal of a running task."),
            "exec": ("task.exec:execute", "Run a command in a running task."),
        }
    },
    hints={
        "stop": "trimast task kill",
        "status": "trimast tasks",
        "cp": "trimast task files",
        "port-forward": "trimast job forward",
    },
)
def task() -> None:
    """Inspect or control one task."""


task.add_command(files)


@task.command("logs")
@click.argument("task_id", shell_complete=complete_task)
@masters_options
@framework_option
@click.option("--stderr", "is_stderr", is_flag=True, help="Print stderr instead of stdout.")
@click.option("-f", "--follow", is_flag=True, help="Keep printing new output until the task exits.")
@click.option(
    "--tail",
    "lines",
    type=click.IntRange(min=0),
    metavar="LINES",
    help="Start with the last LINES lines of the existing output.",
)
def logs(
    task_id: str,
    target: Target,
    framework_id: str,
    is_stderr: bool,
    follow: bool,
    lines: int | None,
) -> None:
    """Print the output of a task.

    With --follow, wait for a job instance that has not started yet. What the agent no longer has
    is read from the other holder, or from the job's result store.
    """
    masters = resolve_masters(target, waits=True)
    name = "stderr" if is_stderr else "stdout"
    with cli_errors(), closing(ConnectionPool()) as pool:
        try:
            launch, output = _open_output(masters, task_id, framework_id, name, pool, waits=follow)
            if lines is not None:
                output.skip_to_last(lines)
            _print_output(masters, launch, output, follow=follow)
        except KeyboardInterrupt:
            sys.exit(130)
    if lines is None and output.missed_bytes:
        raise Failed(f"the output is incomplete: {TRUNCATED}. To print only its end, add --tail")


@task.command("kill")
@click.argument("task_id", shell_complete=complete_task)
@masters_options
@framework_option
@click.option(
    "--grace",
    "grace_s",
    type=click.FloatRange(0, GRACE_MAX_S),
    metavar="SECONDS",
    help="Time from SIGTERM to SIGKILL.  [default: the task's own]",
)
def kill(task_id: str, target: Target, framework_id: str, grace_s: float | None) -> None:
    """Kill a task, without waiting for it to exit."""
    masters = resolve_masters(target)
    row = _find_active_task(masters, task_id, framework_id)
    grace_ms = None if grace_s is None else round(grace_s * 1000)
    body = {"grace_ms": grace_ms}

    with cli_errors(), masters.api() as api:
        api.write("POST", f"{_path(row)}/kill", body)
    click.echo(f"asked {task_id} to stop", err=True)


def _path(row: TaskRow) -> str:
    return f"/v1/tasks/{quote_name(row['framework_id'])}/{quote_name(row['id'])}"


@task.command("pause")
@click.argument("task_id", shell_complete=complete_task)
@masters_options
@framework_option
def pause(task_id: str, target: Target, framework_id: str) -> None:
    """Pause a running task. It keeps its resources until it is resumed or killed."""
    _pause(resolve_masters(target), task_id, framework_id, paused=True)


@task.command("resume")
@click.argument("task_id", shell_complete=complete_task)
@masters_options
@framework_option
def resume(task_id: str, target: Target, framework_id: str) -> None:
    """Resume a paused task."""
    _pause(resolve_masters(target), task_id, framework_id, paused=False)


def _pause(masters: Masters, task_id: str, framework_id: str, *, paused: bool) -> None:
    row = _find_active_task(masters, task_id, framework_id)
    action = "pause" if paused else "resume"
    with cli_errors(), masters.api() as api:
        api.write("POST", f"{_path(row)}/{action}")
    click.echo(f"asked {task_id} to {action}", err=True)


def _find_active_task(masters: Masters, task_id: str, framework_id: str) -> TaskRow:
    """Return the active launch of a task, or of a job instance such as `sweep.3`."""
    try:
        launches = find_launches(masters, task_id, framework_id)
    except Failed:
        newest, _ = locate_task(masters, task_id, framework_id)
        launches = find_launches(masters, newest["id"], newest["framework_id"])
    alive = [row for row in launches if row["state"] not in TERMINAL_STATES]
    if not alive:
        raise Failed(f"{task_id} has already terminated: {launches[0]['state']}")
    if len(alive) > 1:
        raise InvalidUsage(
            f"several frameworks have a task {task_id}; choose one with --framework "
            f"{format_framework_ids(alive)}"
        )
    return alive[0]


def _open_output(
    masters: Masters,
    task_id: str,
    framework_id: str,
    name: str,
    pool: ConnectionPool,
    *,
    waits: bool,
) -> tuple[Launch, Tail]:
    """Return the task and a reader of its output.

    Args:
        name: stdout or stderr.
        waits: Wait for a pending task to start.

    Raises:
        Failed: The task is unknown.
        ReadError: There is no output.
    """
    while True:
        try:
            launch, reader = find_reader(masters, task_id, framework_id, pool)
        except NotStarted as instance:
            if not waits:
                raise
            wait_for_start(masters, instance)
            continue
        output = Tail(reader, name)
        try:
            output.written_bytes()
            return launch, output
        except AgentUnreachable:
            raise
        except ReadError as error:  # The agent may still be preparing the sandbox.
            if (
                error.is_refused
                or not waits
                or has_ended(masters, launch.task_id, launch.framework_id)
            ):
                raise
        time.sleep(FOLLOW_POLL_S)


def _print_output(masters: Masters, launch: Launch, output: Tail, *, follow: bool) -> None:
    """Print the existing output, or with `follow` all until the task exits. Raises ReadError."""
    try:
        # Determine the end first, because a task may write faster than this can print.
        _copy(output, until=output.written_bytes())
        is_over = not follow or output.reader.store is not None
        looked_s = time.monotonic()
        while not is_over:
            time.sleep(FOLLOW_POLL_S)
            if time.monotonic() - looked_s >= STATE_POLL_S:
                is_over = has_ended(masters, launch.task_id, launch.framework_id)
                looked_s = time.monotonic()
            # Read after checking the state, so that a finished task's last output is included.
            _copy(output)
    except ReadError:
        if output.reader.store is not None:
            raise
        # The task may have been stored meanwhile.
        _, output.reader = find_reader(masters, launch.task_id, launch.framework_id)
        if output.reader.store is None:
            raise
        _copy(output)


def _copy(output: Tail, *, until: int | None = None) -> None:
    """Print the available output.

    Args:
        until: Position to print at least; stops soon after it.
    """
    missed = output.missed_bytes
    while (until is None or output.position < until) and (piece := output.read()):
        if output.missed_bytes > missed:
            lost = output.missed_bytes - missed
            missed = output.missed_bytes
            _note_rotated(lost)
        sys.stdout.buffer.write(piece)
    sys.stdout.buffer.flush()


def _note_rotated(lost_bytes: int) -> None:
    click.echo(f"trimast: {lost_bytes} bytes were rotated away before they were read", err=True)
