"""`trimast run`: runs a command on the cluster, and waits for it."""

import json
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from trimast.cli.connecting import masters_options, resolve_masters
from trimast.cli.failing import Failed, cli_errors, interrupt_on_signals
from trimast.cli.job_progress import JobWatch
from trimast.cli.quick_jobs import HttpJobClient
from trimast.cli.submit import add_job_options, build_job_fields
from trimast.jobs.description import new_name


@add_job_options(finite_only=True)
@click.command(context_settings={"ignore_unknown_options": False})
@masters_options
@click.option("--json", "as_json", is_flag=True, help="Print the result of the job as JSON.")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED, metavar="-- CMD ...")
def run(
    master: str | None,
    folder: Path | None,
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
    masters = resolve_masters(master, folder, timeout_s)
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
