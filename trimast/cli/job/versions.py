"""`trimast job versions`, `trimast job rollback` and `trimast job pull`."""

import json
import sys

import click

from trimast.cli.completion import complete_job
from trimast.cli.connection import Target, masters_options, open_jobs, resolve_masters
from trimast.cli.errors import InvalidUsage, cli_errors
from trimast.cli.job.progress import JobWatch
from trimast.cli.job.provenance import describe_commit
from trimast.cli.output import Row, json_option, print_rows
from trimast.model.strings import printable
from trimast.model.units import format_timestamp
from trimast.net.client.responses import VersionRow

_wait_option = click.option("--wait", "waits", is_flag=True, help="Wait until the rollout is over.")


@click.command()
@click.argument("name", shell_complete=complete_job)
@masters_options
@json_option
def versions(name: str, target: Target, as_json: bool) -> None:
    """List the versions of a job or a service.

    With --json, each has its definition and its last failures.
    """
    with open_jobs(target) as client:
        history = client.versions(name)["versions"]
    if as_json:
        print(json.dumps(history, indent=2))
        return
    rows = [_summarize(version) for version in history]
    columns = ["version", "state", "submitted", "commit"]
    if history[0]["fields"].get("service"):  # The failures of a batch job are in its attempts.
        columns += ["failures", "last_failure"]
    print_rows(rows, columns, as_json=False, empty_message="no versions")


def _summarize(version: VersionRow) -> Row:
    submitted_at_ms = version["submitted_at_ms"]
    last_failure = version["error"]
    if version["failures"] and not last_failure:
        failure = version["failures"][-1]
        last_failure = f"{format_timestamp(failure['ended_at_ms'])}: {failure['message']}"
    return {
        "version": version["version"],
        "state": version["state"],
        "submitted": submitted_at_ms and format_timestamp(submitted_at_ms),
        "commit": describe_commit(version["fields"]),
        "failures": version["failure_count"],
        "last_failure": last_failure,
    }


@click.command()
@click.argument("name", shell_complete=complete_job)
@click.option(
    "--to",
    "version",
    type=click.IntRange(1),
    metavar="VERSION",
    help="The version to return to. By default, the last one that was rolled out before.",
)
@_wait_option
@masters_options
def rollback(name: str, version: int | None, waits: bool, target: Target) -> None:
    """Return a service to an earlier version.

    This submits that version again, with the current count.
    """
    masters = resolve_masters(target, waits=waits)
    with cli_errors(), masters.jobs() as client:
        history = client.versions(name)
        name = history["name"]
        version = version or history["rollback_target"]
        if version is None:
            advice = f"see: trimast job versions {name}"
            raise InvalidUsage(f"{name} has no earlier version that was rolled out; {advice}")
        result = client.roll_back(name, version)
        verb = "returns to" if result["is_changed"] else "already has"
        click.echo(f"{name} {verb} version {version}, as version {result['version']}", err=True)
        for warning in result["warnings"]:
            click.echo(f"trimast: {printable(warning)}", err=True)
        if waits:
            sys.exit(JobWatch(masters, client, name).wait_for_rollout(result["version"]))


@click.command()
@click.argument("name", shell_complete=complete_job)
@_wait_option
@masters_options
def pull(name: str, waits: bool, target: Target) -> None:
    """Roll out the newest image of a service's tag.

    This is an update like any other. If it fails, the service returns to its former image.
    """
    masters = resolve_masters(target, waits=waits)
    with cli_errors(), masters.jobs() as client:
        result = client.pull_image(name)
        name = result["name"]
        click.echo(f"{name} pulls its image again, as version {result['version']}", err=True)
        for note in result.get("notes", ()):
            click.echo(f"note: {printable(note)}", err=True)
        if waits:
            sys.exit(JobWatch(masters, client, name).wait_for_rollout(result["version"]))
