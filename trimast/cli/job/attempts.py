"""`trimast job attempts`: lists the finished attempts of a job."""

import json
from typing import Final

import click

from trimast.cli.completion import complete_job
from trimast.cli.connection import Target, masters_options, open_jobs
from trimast.cli.job.commands import parse_instance
from trimast.cli.output import Row, json_option, print_message, print_rows
from trimast.jobs.report import validate_all_attempts
from trimast.model.units import format_elapsed, format_mib
from trimast.net.client.responses import AttemptRow

COLUMNS: Final = (
    "task",
    "version",
    "item",
    "decides",
    "stored",
    "reason",
    "exit",
    "agent",
    "took",
    "cpu",
    "memory",
    "resumed",
    "checkpoint",
    "error",
)


@click.command()
@click.argument("name", shell_complete=complete_job)
@json_option
@masters_options
def attempts(name: str, as_json: bool, target: Target) -> None:
    """List where and how long each attempt ran, what it used, and why it ended.

    NAME.3 selects one instance. The attempt that decides an instance is its result.
    """
    columns = list(COLUMNS)
    with open_jobs(target) as client:
        job_name, number = parse_instance(name)
        found = client.attempts(job_name, number)
        if not as_json and not client.show(job_name)["job"]["results"]:
            columns.remove("stored")
    if warning := validate_all_attempts(found):
        print_message(warning)
    if as_json:
        print(json.dumps(found, indent=2))
        return
    print_rows(
        [_row(attempt) for attempt in found],
        columns,
        as_json=False,
        empty_message=f"no attempt has finished yet; see: trimast job show {name}",
        optional_columns=("item", "resumed", "checkpoint", "error"),
    )


def _row(attempt: AttemptRow) -> Row:
    peak = attempt["peak_memory_bytes"]
    cpu_ms = attempt["cpu_ms"]
    exit_status: int | str | None = attempt["exit_code"]
    if attempt["signal"] is not None:
        exit_status = f"signal {attempt['signal']}"
    return {
        "task": attempt["task_id"],
        "version": attempt.get("version"),
        "item": attempt.get("item", ""),
        "decides": attempt["is_deciding"],
        "stored": attempt["is_stored"],
        "reason": attempt["reason"],
        "exit": exit_status,
        "agent": attempt["agent_id"],
        "took": format_elapsed(attempt["ended_at_ms"] - attempt["started_at_ms"]),
        "cpu": None if cpu_ms is None else format_elapsed(cpu_ms),
        "memory": None if peak is None else format_mib(peak),
        "resumed": _describe_resumption(attempt),
        "checkpoint": "kept" if attempt["has_checkpoint"] else "",
        "error": _describe_error(attempt),
    }


def _describe_error(attempt: AttemptRow) -> str:
    """Return the last line of stderr, or the message if the program cannot know the cause."""
    if attempt["reason"] in ("never_started", "upload_failed", "output_missing", "file_omitted"):
        return attempt["message"]
    if attempt["reason"] in ("lost", "out_of_disk"):
        # The line can be a warning of the agent about the attempt's checkpoint.
        return "; ".join(filter(None, (attempt["message"], attempt["last_error_line"])))
    return attempt["last_error_line"]


def _describe_resumption(attempt: AttemptRow) -> str:
    source = attempt.get("resumed_from")
    note = attempt.get("resume_note")
    if source is None:
        return f"no: {note}" if note else ""
    if note:
        return f"from attempt {source}: {note}"
    return f"from attempt {source}"
