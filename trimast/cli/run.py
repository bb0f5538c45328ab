"""`trimast run`: runs a command on the cluster, and waits for it."""

import json
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from trimast.cli.connecting import chosen_masters, masters_options
from trimast.cli.failing import Failed, ended_by_signals, told
from trimast.cli.job_progress import JobWatch
from trimast.cli.quick_jobs import QuickJobs
from trimast.cli.submit import add_job_options, described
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

    With `--count`, it shows the progress of all instances, and returns the first exit code other
    than 0. An instance that ended by a signal counts as 128 + signal. Ctrl-C cancels the job, and
    so does the end of this terminal, or of the program that reads the output.
    """
    fields = described(command, options)
    masters = chosen_masters(master, folder, timeout_s)
    if options["name"]:  # Each run is a job of its own, also under the same name.
        fields["name"] = new_name([options["name"]])
    with told(), ended_by_signals(), QuickJobs(masters) as client:
        try:
            name = client.submit(fields)["name"]
        except KeyboardInterrupt:
            with suppress(Failed), told():  # The masters may not know it yet.
                client.cancel(fields["name"], "interrupted")
            raise
        watch = JobWatch(masters, client, name, cancels=True, is_quiet=as_json)
        exit_code = watch.wait()
        if as_json:
            print(json.dumps(watch.ended))
    click.get_current_context().exit(exit_code)
