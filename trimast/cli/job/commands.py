"""`trimast job ...`: commands for one job."""

import json
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import TypeVar

import click

from protos.trimast.v1 import jobs_pb2
from trimast.cli.completion import complete_job
from trimast.cli.connection import masters_options, resolve_masters
from trimast.cli.errors import Failed, cli_errors, run_async
from trimast.cli.job.forward import forward
from trimast.cli.job.http_client import HttpJobClient
from trimast.cli.job.progress import JobWatch
from trimast.cli.lazy_group import LazyGroup
from trimast.cli.leader import job_client
from trimast.cli.output import json_option, message_to_dict
from trimast.jobs.client import JobClient
from trimast.jobs.errors import JobFailed
from trimast.jobs.outputs import collect_outputs, fetch_files, validate_untruncated
from trimast.model.jobs.choices import COUNT_MAX
from trimast.model.strings import printable
from trimast.net.http_peer import HttpPeer

_Result = TypeVar("_Result")


@click.group(
    cls=LazyGroup,
    commands_by_title={
        "Commands": {
            "list": ("job.listing:jobs", "List jobs, like `trimast jobs`."),
            "submit": ("job.submit:submit", "Submit a job, like `trimast submit`."),
            "explain": ("job.explain:explain_job", "Explain why a job is waiting."),
        }
    },
    shortcuts={"ls": ("job.listing:jobs", "")},
    hints={
        **dict.fromkeys(("status", "inspect", "info", "describe"), "trimast job show"),
        **dict.fromkeys(("stop", "kill"), "trimast job cancel"),
        **dict.fromkeys(("rm", "delete", "purge"), "trimast job forget"),
        "run": "trimast submit",
        "requeue": "trimast job retry",
    },
)
def job() -> None:
    """Inspect or control one job. NAME can be `last`."""


def _call_client(
    master: str | None,
    directory: Path | None,
    timeout_s: float,
    request: Callable[[JobClient], Awaitable[_Result]],
) -> _Result:
    masters = resolve_masters(master, directory, timeout_s)

    async def run() -> _Result:
        async with job_client(masters) as client:
            return await request(client)

    return run_async(run)


@job.command()
@click.argument("name", shell_complete=complete_job)
@masters_options
@click.option("--addresses", is_flag=True, help="Print only HOST:PORT of each healthy instance.")
@json_option
def show(
    name: str,
    master: str | None,
    directory: Path | None,
    timeout_s: float,
    addresses: bool,
    as_json: bool,
) -> None:
    """Show a job's progress, active instances and failures."""
    shown = _call_client(master, directory, timeout_s, lambda client: client.show(name))
    if addresses:
        print("".join(f"{address}\n" for address in shown.addresses), end="")
        return
    if as_json:
        print(json.dumps(message_to_dict(shown), indent=2))
        return
    _print(shown)


@job.command()
@click.argument("name", shell_complete=complete_job)
@masters_options
def wait(name: str, master: str | None, directory: Path | None, timeout_s: float) -> None:
    """Wait for a job to finish, and exit with its exit code."""
    masters = resolve_masters(master, directory, timeout_s)
    with cli_errors(), HttpJobClient(masters) as client:
        sys.exit(JobWatch(masters, client, name).wait())


@job.command()
@click.argument("name", shell_complete=complete_job)
@masters_options
@click.option("--stderr", "is_stderr", is_flag=True, help="Print stderr instead of stdout.")
@click.option(
    "--out",
    type=click.Path(path_type=Path, file_okay=False),
    help="Write the output to files in this directory.",
)
def logs(
    name: str,
    master: str | None,
    directory: Path | None,
    timeout_s: float,
    is_stderr: bool,
    out: Path | None,
) -> None:
    """Print the output of all instances, ordered by instance number.

    NAME.3 selects one instance. The error output of failed instances follows on stderr.
    """
    job_name, number = _parse_instance(name)
    shown, agents = _call_client(
        master, directory, timeout_s, partial(_locate, name=job_name, number=number)
    )
    row, failures = shown.job, shown.failures
    found = row.name
    numbers = None if number is None else {number}
    outputs = collect_outputs(agents, row, "stderr" if is_stderr else "stdout", numbers)
    if outputs.refused and not outputs.numbers:
        raise Failed(outputs.refused)
    if number is not None and number not in outputs.by_number and not outputs.missing:
        raise Failed(f"no agent has output of {found}.{number}; see: trimast job show {found}")
    for address, reason in outputs.missing.items():
        click.echo(f"trimast: cannot get output from the agent at {address}: {reason}", err=True)
    for at, data in outputs.by_number.items():
        if out is None:
            sys.stdout.buffer.write(data)
        else:
            out.mkdir(parents=True, exist_ok=True)
            (out / f"{found}.{at}").write_bytes(data)
    if row.failed and not is_stderr and out is None:
        failed = {each.number for each in failures} & (numbers or {*outputs.numbers})
        for data in collect_outputs(agents, row, "stderr", failed).by_number.values():
            sys.stderr.buffer.write(data)
    if outputs.missing:
        raise Failed("the output is incomplete")
    if error := validate_untruncated(found, outputs.dropped):
        raise Failed(error)


@job.command()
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
    shown, agents = _call_client(master, directory, timeout_s, partial(_locate, name=name))
    found = shown.job
    try:
        fetched = fetch_files(agents, found, pattern, target or Path(found.name))
    except JobFailed as error:
        raise Failed(str(error)) from None
    except OSError as error:
        raise Failed(f"{error.filename}: {error.strerror}") from None
    click.echo(f"copied {len(fetched)} files to {target or found.name}", err=True)


async def _locate(
    client: JobClient, name: str, number: int | None = None
) -> tuple[jobs_pb2.ShowJobReply, list[HttpPeer]]:
    """Return the job or one of its instances, and the agents that may have its files."""
    shown = await client.show(name, number)
    return shown, await (client.agents() if number is None else client.agents_of(shown))


@job.command()
@click.argument("instance", metavar="NAME.NUMBER")
@masters_options
def move(instance: str, master: str | None, directory: Path | None, timeout_s: float) -> None:
    """Restart one instance on another agent."""
    name, number = _parse_instance(instance)
    if number is None:
        raise click.BadParameter(f"{instance!r} should look like web.3")
    _call_client(master, directory, timeout_s, lambda client: client.move(name, [number]))
    click.echo(f"{instance} is moving to another agent", err=True)


def _parse_instance(text: str) -> tuple[str, int | None]:
    """Parse NAME or NAME.NUMBER into the job name and the instance number, if any."""
    name, dot, number = text.rpartition(".")
    is_number = number.isdecimal() and len(number) <= len(str(COUNT_MAX))
    return (name, int(number)) if dot and is_number else (text, None)


def _add_action(order: str, help_text: str, confirmation: str) -> None:
    @job.command(order, help=help_text)
    @click.argument("name", shell_complete=complete_job)
    @masters_options
    def command(name: str, master: str | None, directory: Path | None, timeout_s: float) -> None:
        job_name = _call_client(
            master, directory, timeout_s, lambda client: client.order(name, order)
        )
        click.echo(f"{job_name} {confirmation}", err=True)


job.add_command(forward)
_add_action("cancel", "Stop all instances of a job.", "is being cancelled")
_add_action("hold", "Stop starting new instances. Running instances continue.", "is held")
_add_action("release", "Resume starting the instances of a held job.", "is released")
_add_action("retry", "Retry failed and cancelled instances.", "is being retried")
_add_action(
    "restart",
    "Restart all running instances. A service gets a rolling restart.",
    "is being restarted",
)
_add_action("forget", "Remove a finished job from the job list.", "is removed")


def _print(shown: jobs_pb2.ShowJobReply) -> None:
    row = shown.job
    print(printable(f"{row.name}  {row.state}{f' ({row.reason})' if row.reason else ''}"))
    away = f"{row.unreachable} unreachable, " if row.unreachable else ""
    instances = "1 instance" if row.count == 1 else f"{row.count} instances"
    print(
        f"  {instances}: {row.done} done, {row.running} running, {away}"
        f"{row.waiting} waiting, {row.failed} failed"
    )
    if row.version > 1:
        run = "instance runs" if row.outdated == 1 else "instances run"
        old = f"; {row.outdated} {run} another version" if row.outdated else ""
        print(f"  version {row.version}{old}")
    for instance in shown.instances:
        ports = f"  ports {' '.join(map(str, instance.ports))}" if instance.ports else ""
        gpus = f"  gpus {instance.gpus}" if instance.gpus else ""
        has_reason = instance.message and instance.state in {"unhealthy", "waiting"}
        reason = f": {printable(instance.message)}" if has_reason else ""
        where = f"{instance.agent_id}{ports}{gpus}"
        print(f"  {instance.task_id}  {instance.state}{reason}  {where}")
    for failure in shown.failures:
        reason = printable(failure.message)
        print(f"  {failure.task_id}  failed on {failure.agent_id}: {reason}")


cancel = job.commands["cancel"]
