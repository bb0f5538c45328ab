"""`trimast submit` and `trimast run`: queue a job, and optionally wait for it."""

import json
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO, Final

import click

from trimast.cli.connection import masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, cli_errors, interrupt_on_signals
from trimast.cli.job.http_client import HttpJobClient
from trimast.cli.job.option_table import JOB_OPTIONS
from trimast.cli.job.progress import JobWatch
from trimast.jobs.description import FILE_NAME_HINT, new_name, validate_utf8
from trimast.model.jobs.names import validate_job_name
from trimast.model.strings import printable

_NOT_FOR_RUN: Final = ("service", "update", "cron")
"""Fields of services and cron jobs, which `trimast run` cannot wait for."""
_MAPPINGS: Final = {
    each.parent or each.field for each in JOB_OPTIONS if each.parent or each.kind == "mapping"
}


def add_job_options(*, finite_only: bool = False) -> Callable[[click.Command], click.Command]:
    """Return a decorator that adds the options for the fields of a job; see `build_job_fields`."""

    def decorate(command: click.Command) -> click.Command:
        command.params[:0] = [
            each.to_click()
            for each in JOB_OPTIONS
            if not (finite_only and (each.parent or each.field) in _NOT_FOR_RUN)
        ]
        return command

    return decorate


def build_job_fields(command: Sequence[str], options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a job from its command and options."""
    fields: dict[str, Any] = {}
    for option in JOB_OPTIONS:
        value = options.get(option.parameter)
        if value == "":
            raise InvalidUsage(f"{option.flag} is empty: give it a value, or omit the option")
        if value not in (None, ()):
            target = fields.setdefault(option.parent, {}) if option.parent else fields
            target[option.field] = option.to_field_value(value)
    if error := validate_job_name(fields.get("name", "job")):
        raise click.BadParameter(error, param_hint="--name")
    return {"name": new_name(command), "command": list(command), **fields}


@add_job_options()
@click.command()
@click.option(
    "--each-line",
    type=click.File("rb"),
    metavar="FILE",
    help="Run one instance per line of FILE, substituting the line for {}.",
)
@click.option("--wait", "waits", is_flag=True, help="Wait for the job and return its exit code.")
@masters_options
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED, metavar="-- CMD ...")
def submit(
    master: str | None,
    directory: Path | None,
    timeout_s: float,
    each_line: BinaryIO | None,
    waits: bool,
    command: tuple[str, ...],
    **options: Any,
) -> None:
    """Submit a job and print its name, without waiting for it.

    The masters start the job when resources are available, and keep it running after this command
    exits. Instead of a command, you can pass a job file such as job.toml; see docs/jobs.md.
    """
    if len(command) == 1 and command[0].endswith(".toml"):
        with cli_errors():
            fields = _from_file(Path(command[0]), options)
    else:
        fields = build_job_fields(command, options)
    if each_line is not None:
        fields["items"] = _read_lines(each_line)
    if waits and "cron" in fields:
        raise InvalidUsage("a cron job never finishes: submit it without --wait")
    masters = resolve_masters(master, directory, timeout_s)
    with cli_errors(), HttpJobClient(masters) as client:
        name = _submit(client, fields)
        if not waits:
            print(name)
            return
        from trimast.cli.job.progress import JobWatch

        sys.exit(JobWatch(masters, client, name).wait())


def _read_lines(file: BinaryIO) -> list[str]:
    """Read lines as UTF-8 regardless of the locale, so that tasks get the same bytes.

    Only LF and CR LF terminate a line.
    """
    data = file.read()
    if not data:
        raise InvalidUsage(f"{file.name} has no lines, so there is nothing to do")
    stripped = (line.removesuffix(b"\r") for line in data.removesuffix(b"\n").split(b"\n"))
    lines = [line.decode(errors="surrogateescape") for line in stripped]
    for number, line in enumerate(lines, 1):
        if error := validate_utf8(line):
            raise InvalidUsage(f"line {number} of {file.name}: {error}; {FILE_NAME_HINT}")
    return lines


def _submit(client: HttpJobClient, fields: Mapping[str, Any]) -> str:
    submission = client.submit(fields)
    name: str = submission["name"]
    if submission["has_ended"]:
        click.echo(
            f"trimast: {name} was already submitted and has finished. To run it again, "
            f"choose another --name, or first run: trimast job forget {name}",
            err=True,
        )
    elif submission["warnings"]:
        lines = "\n  ".join(map(printable, submission["warnings"]))
        click.echo(f"trimast: {name}: {lines}", err=True)
    return name


def _from_file(path: Path, options: Mapping[str, Any]) -> dict[str, Any]:
    """Load a job file. Command line options override it, key by key within tables."""
    import tomllib

    try:
        fields = tomllib.loads(path.read_text(encoding="utf-8"))
    except (OSError, ValueError) as error:
        raise InvalidUsage(f"{path} cannot be read: {error}") from None
    command = fields.get("command") or [path.stem]
    overrides = build_job_fields([path.stem], options)
    overrides.pop("command")
    if not options.get("name"):
        overrides["name"] = fields["name"] if "name" in fields else new_name(command)
    if isinstance(fields.get("cron"), str):
        fields["cron"] = {"schedule": fields["cron"]}
    if "health" in overrides and isinstance(fields.get("health"), dict):
        fields["health"].pop("command", None)  # A check is either a command or a request.
    for table in _MAPPINGS:
        if isinstance(fields.get(table), dict) and table in overrides:
            overrides[table] = {**fields[table], **overrides[table]}
    return {**fields, **overrides}


@add_job_options(finite_only=True)
@click.command(context_settings={"ignore_unknown_options": False})
@masters_options
@click.option("--json", "as_json", is_flag=True, help="Print the result of the job as JSON.")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED, metavar="-- CMD ...")
def run(
    master: str | None,
    directory: Path | None,
    timeout_s: float,
    as_json: bool,
    command: tuple[str, ...],
    **options: Any,
) -> None:
    """Run a command on the cluster, print its output, and return its exit code.

    With `--count`, show the progress of all instances and return the first nonzero exit code. An
    instance killed by a signal counts as 128 + signal. The job is cancelled on Ctrl-C, or when the
    terminal or the output pipe closes.
    """
    fields = build_job_fields(command, options)
    masters = resolve_masters(master, directory, timeout_s)
    if options["name"]:  # Each run is a separate job, even under the same name.
        fields["name"] = new_name([options["name"]])
    with cli_errors(), interrupt_on_signals(), HttpJobClient(masters) as client:
        try:
            name = client.submit(fields)["name"]
        except KeyboardInterrupt:
            with suppress(Failed), cli_errors():  # The masters may not have the job yet.
                client.cancel(fields["name"], "interrupted")
            raise
        watch = JobWatch(masters, client, name, cancels=True, is_quiet=as_json)
        exit_code = watch.wait()
        if as_json:
            print(json.dumps(watch.ended))
    click.get_current_context().exit(exit_code)
