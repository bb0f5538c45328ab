"""`trimast submit`: puts a job into the queue of the masters."""

import os
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, BinaryIO, Final

import click

from trimast.cli.connecting import chosen_masters, masters_options
from trimast.cli.failing import WrongUse, told
from trimast.cli.quick_jobs import QuickJobs
from trimast.jobs.description import FOR_FILES, fault_of_text, new_name
from trimast.model.job_choices import COUNT_MAX, PORTS_MAX, Network, Overlap, Placement
from trimast.model.job_names import fault_of_job_name
from trimast.model.printable import printable

_OPTIONS: Final[Mapping[str, tuple[Any, str]]] = {
    "name": (str, "Name of the job.  [default: the program and six characters]"),
    "count": (click.IntRange(1, COUNT_MAX), "Instances; {} is the number of each.  [default: 1]"),
    "at-once": (click.IntRange(1, COUNT_MAX), "Most instances that run at a time.  [default: all]"),
    "cpus": (click.FloatRange(min=0.001), "CPU cores of each instance.  [default: 0.1]"),
    "mem-mib": (click.FloatRange(min=1), "Memory of each instance in MiB.  [default: 32]"),
    "resources": (str, 'Further resources, as in "gpus:1;disk:1000".'),
    "ports": (click.IntRange(0, PORTS_MAX), "Ports of each instance, in PORT, PORT1, ..."),
    "health": (str, "Path that must answer by HTTP on the first port, as in /ready."),
    "image": (str, "Container image to run in."),
    "network": (
        click.Choice([network.value for network in Network]),
        "Network of each instance.  [default: host]",
    ),
    "user": (str, "User that runs the command."),
    "retries": (str, "Retries of a failed instance, or always.  [default: 0; services: always]"),
    "max-failed": (click.IntRange(0, COUNT_MAX), "Cancel the job after more failed instances."),
    "time-limit": (str, "Kill an instance after this time, as in 90s, 5m or 2h."),
    "kill-grace": (str, "Time from SIGTERM to SIGKILL."),
    "lost-after": (str, "Replace instances on an agent that is unreachable for so long, or never."),
    "priority": (click.IntRange(-100, 100), "Higher ones are served first.  [default: 0]"),
    "place": (
        click.Choice([placement.value for placement in Placement]),
        "Which agents to prefer.  [default: pack; services: spread]",
    ),
    "per-agent": (click.IntRange(1, 10_000), "Most instances on one agent."),
    "role": (str, "Role whose share of the cluster is used."),
}
"""By option: type and help. The field of the description has the same name, with `_`."""


_LASTING_OPTIONS: Final[Mapping[str, tuple[Any, str]]] = {
    "update-at-once": (
        click.IntRange(1, 10_000),
        "Most instances that are updated at a time.  [default: 1]",
    ),
    "update-healthy-for": (str, "Time before the next ones are replaced.  [default: 10s]"),
    "cron": (str, "Run the job at these times, as in '30 2 * * mon-fri' or @daily."),
    "cron-zone": (str, "Time zone, such as Europe/Berlin.  [default: UTC]"),
    "cron-overlap": (
        click.Choice([overlap.value for overlap in Overlap]),
        "If the run before has not ended.  [default: skip]",
    ),
    "cron-late-max": (str, "Start a missed run up to so much later.  [default: 1h]"),
}
"""For services and schedules, which `trimast run` cannot wait for."""
_TABLES: Final[Mapping[str, Mapping[str, str]]] = {
    "update": {"update_at_once": "at_once", "update_healthy_for": "healthy_for"},
    "cron": {
        "cron": "at",
        "cron_zone": "zone",
        "cron_overlap": "overlap",
        "cron_late_max": "late_max",
    },
}
"""Options whose fields are in a table of the description."""


def job_options(command: Callable[..., None]) -> Callable[..., None]:
    """Options for the fields of a job; `described` evaluates them."""
    command = _with_options(command, _OPTIONS)
    command = click.option(
        "--env",
        multiple=True,
        type=click.UNPROCESSED,
        metavar="NAME[=VALUE]",
        help="Set a variable. Without a value: pass yours on, as others can read this command.",
    )(command)
    command = click.option(
        "--where", multiple=True, metavar="ATTRIBUTE=VALUE", help="Only on agents with this."
    )(command)
    command = click.option(
        "--after",
        multiple=True,
        metavar="JOB",
        help="Start after this job; JOB:any if it may fail.",
    )(command)
    command = click.option(
        "--together", is_flag=True, default=None, help="Start all instances at the same time."
    )(command)
    command = click.option(
        "--clean", is_flag=True, default=None, help="Run in an empty folder, also on this machine."
    )(command)
    command = click.option(
        "--file",
        "files",
        multiple=True,
        type=click.Path(exists=True),
        help="Send a file or folder along.",
    )(command)
    return click.option("--uri", "uris", multiple=True, help="Download into the sandbox.")(command)


def lasting_options(command: Callable[..., None]) -> Callable[..., None]:
    command = _with_options(command, _LASTING_OPTIONS)
    return click.option(
        "--service", is_flag=True, default=None, help="Restart instances whenever they end."
    )(command)


def _with_options(
    command: Callable[..., None], options: Mapping[str, tuple[Any, str]]
) -> Callable[..., None]:
    for name, (kind, about) in reversed(list(options.items())):
        command = click.option(f"--{name}", type=kind, help=about)(command)
    return command


def described(command: Sequence[str], options: Mapping[str, Any]) -> dict[str, Any]:
    """The description of a job from its command and options."""
    fields = {name: value for name, value in options.items() if value not in (None, (), "")}
    if "env" in fields:
        fields["env"] = dict(_variable(text) for text in fields["env"])
    for name in ("where", "uris", "after", "files"):
        if name in fields:
            fields[name] = list(fields[name])
    if fault := fault_of_job_name(fields.get("name", "job")):
        raise click.BadParameter(fault, param_hint="--name")
    for table, names in _TABLES.items():
        found = {name: fields.pop(option) for option, name in names.items() if option in fields}
        if found:
            fields[table] = found
    if "health" in fields:
        fields["health"] = {"http": fields["health"]}
    if str(fields.get("retries", "")).isdecimal():
        fields["retries"] = int(fields["retries"])
    return {"name": new_name(command), "command": list(command), **fields}


def _variable(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not name:
        raise click.BadParameter(f"{text!r} should look like NAME=VALUE", param_hint="--env")
    if not equals and name not in os.environ:
        raise click.BadParameter(f"{name} has no value here either", param_hint="--env")
    return name, value if equals else os.environ[name]


@click.command()
@job_options
@lasting_options
@click.option(
    "--each-line",
    type=click.File("rb"),
    metavar="FILE",
    help="One instance for each line, with the line in place of {}.",
)
@click.option("--wait", "waits", is_flag=True, help="Wait for the end, and return the exit code.")
@masters_options
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED, metavar="-- CMD ...")
def submit(
    master: str | None,
    folder: Path | None,
    timeout_s: float,
    each_line: BinaryIO | None,
    waits: bool,
    command: tuple[str, ...],
    **options: Any,
) -> None:
    """Submit a job, print its name, and return at once.

    The masters start it when there is room, and keep it running without this command. In place of a
    command, a file such as job.toml can describe the job; see docs/jobs.md.
    """
    if len(command) == 1 and command[0].endswith(".toml"):
        with told():
            fields = _from_file(Path(command[0]), options)
    else:
        fields = described(command, options)
    if each_line is not None:
        fields["items"] = _lines(each_line)
    if waits and "cron" in fields:
        raise WrongUse("a schedule has no end: submit it without --wait")
    masters = chosen_masters(master, folder, timeout_s)
    with told(), QuickJobs(masters) as client:
        name = _submit(client, fields)
        if not waits:
            print(name)
            return
        from trimast.cli.job_progress import JobWatch

        sys.exit(JobWatch(masters, client, name).wait())


def _lines(file: BinaryIO) -> list[str]:
    """In UTF-8, whatever the encoding of this terminal is: the tasks get the same bytes.

    Lines end at LF, or CR LF, and nowhere else.
    """
    data = file.read()
    if not data:
        raise WrongUse(f"{file.name} has no lines, so there is nothing to do")
    ended = (line.removesuffix(b"\r") for line in data.removesuffix(b"\n").split(b"\n"))
    lines = [line.decode(errors="surrogateescape") for line in ended]
    for number, line in enumerate(lines, 1):
        if fault := fault_of_text(line):
            raise WrongUse(f"line {number} of {file.name}: {fault}; {FOR_FILES}")
    return lines


def _submit(client: QuickJobs, fields: Mapping[str, Any]) -> str:
    submission = client.submit(fields)
    name: str = submission["name"]
    if submission["has_ended"]:
        click.echo(
            f"trimast: {name} was submitted before, and has ended. To run it again,"
            f" choose another --name, or first: trimast job forget {name}",
            err=True,
        )
    elif submission["warnings"]:
        lines = "\n  ".join(map(printable, submission["warnings"]))
        click.echo(f"trimast: {name}: {lines}", err=True)
    return name


def _from_file(path: Path, options: Mapping[str, Any]) -> dict[str, Any]:
    """Options on the command line override those of the file, and in tables only the same names."""
    import tomllib

    try:
        fields = tomllib.loads(path.read_text(encoding="utf-8"))
    except (OSError, ValueError) as error:
        raise WrongUse(f"{path} cannot be read: {error}") from None
    command = fields.get("command") or [path.stem]
    over = described([path.stem], options)
    over.pop("command")
    if not options.get("name"):
        over["name"] = fields.get("name") or new_name(command)
    if isinstance(fields.get("cron"), str):
        fields["cron"] = {"at": fields["cron"]}
    if "health" in over and isinstance(fields.get("health"), dict):
        fields["health"].pop("command", None)  # A check is either a command or a request.
    for table in (*_TABLES, "env", "health"):
        if isinstance(fields.get(table), dict) and table in over:
            over[table] = {**fields[table], **over[table]}
    return {**fields, **over}
