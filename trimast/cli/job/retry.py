"""`trimast job retry`: starts failed instances again, optionally as a new version of their job."""

import sys
from typing import Any

import click

from trimast.cli.connection import Target, masters_options, open_jobs
from trimast.cli.errors import InvalidUsage
from trimast.cli.job.commands import ActionCommand, names_argument, require_job
from trimast.cli.job.submit import print_summary
from trimast.jobs.locations import format_instances
from trimast.jobs.retries import Retry, retry_job
from trimast.model.strings import printable
from trimast.net.errors import Conflict, Denied, NotFound


@click.command(cls=ActionCommand)
@names_argument
@click.option(
    "--update",
    is_flag=True,
    help="Send the present code and packages. Run it where the job was submitted.",
)
@click.option("--memory", "--mem", metavar="SIZE", help="Memory of each instance from now on.")
@click.option("--time-limit", metavar="DURATION", help="Time limit of each attempt from now on.")
@click.option(
    "--like",
    type=click.IntRange(0),
    metavar="NUMBER",
    help="Retry only the instances that have failed like the one with this number.",
)
@click.option(
    "--lost",
    is_flag=True,
    help="Also run the done instances whose results are gone or unreachable, and those of inputs.",
)
@click.option(
    "--from-attempt",
    type=click.IntRange(0),
    metavar="NUMBER",
    help="Resume from the checkpoint of this attempt, and delete the later ones.",
)
@click.option("--fresh", is_flag=True, help="Start without a checkpoint, and delete all.")
@masters_options
def retry(names: tuple[str, ...], target: Target, **options: Any) -> None:
    """Retry failed and cancelled instances, under their numbers.

    Without --update, uploaded files stay as they were submitted. Other code, memory or time make a
    new version of the job, which waiting instances get too. Finished results stay.
    """
    if options["like"] is not None and (options["lost"] or names[1:]):
        raise InvalidUsage("--like applies to one job, and cannot be combined with --lost")
    names = tuple(require_job(name, "retry") for name in names)
    exit_code = 0
    with open_jobs(target) as client:
        for name in names:
            try:
                outcome = retry_job(client, name, notify=print_summary, **options)
            except (NotFound, Denied, Conflict, ValueError) as error:
                click.echo(f"trimast: {printable(str(error))}", err=True)
                exit_code = 1
                continue
            for input_name, numbers in reversed(list(outcome.lost_inputs.items())):
                if numbers:
                    line = f"its input {input_name} has lost {format_instances(numbers)}"
                    click.echo(f"{name}: {printable(line)}; that is being retried", err=True)
            title = f"{outcome.result['name']} {_describe(outcome, seeks_lost=options['lost'])}"
            lines = [title, *outcome.changes, *outcome.result.get("warnings", ())]
            click.echo("\n  ".join(map(printable, lines)), err=True)
    sys.exit(exit_code)


def _describe(outcome: Retry, *, seeks_lost: bool) -> str:
    is_changed = outcome.result["is_changed"]
    action = "is being retried"
    if outcome.changes:
        action += f" with version {outcome.result['version']}"
    if seeks_lost:
        lost = format_instances(outcome.lost) if outcome.lost else "no results"
        consequence = f"it {action}" if is_changed else "nothing is retried"
        if not is_changed and any(outcome.lost_inputs.values()):
            consequence = "it continues once its inputs are back"
        return f"has lost {lost}; {consequence}"
    if not is_changed:
        return (
            "has no failed or cancelled instances, so nothing is retried; for lost results, add"
            " --lost"
        )
    if outcome.changes:
        return action
    return f"{action}; any uploaded code and files stay as they were, unless you pass --update"
