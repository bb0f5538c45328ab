"""Translates the options of Slurm and Docker to those of `trimast submit` and `trimast run`."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import click

_ALIASES: Final = {
    "--name": ("--job-name", "-J"),
    "--cpus": ("--cpus-per-task", "-c"),
    "--memory": ("--mem", "-m"),
    "--gpus": ("--gpu", "-G", "--gpus-per-task", "--gpus-per-node"),
    "--array": ("-a",),
    "--output": ("-o",),
    "--cwd": ("--chdir", "-D", "--workdir"),
    "--env": ("-e",),
    "--constraint": ("-C",),
    "--label": ("-l",),
    "--volume": ("-v",),
    "--wait": ("-W",),
    "--tty": ("-it", "-ti", "--pty"),
}
_OWN_NAMES: Final = {alias: name for name, aliases in _ALIASES.items() for alias in aliases}
_DEFAULTS: Final = frozenset({"-i", "--interactive", "--rm", "--parsable", "--unbuffered"})
"""Flags that request what Trimast does anyway."""
_CONVERTED: Final = frozenset({"--time", "-t", "--gres", "--dependency", "--wrap"})
"""Options whose values differ from ours; see `_convert`."""
_REMEDIES: Final = {
    ("-n", "--ntasks", "--replicas"): "use --count N for N instances, with --gang for MPI",
    ("-N", "--nodes"): "use --count N --max-per-agent 1, with --gang to start them together",
    ("--ntasks-per-node",): "use --max-per-agent N",
    ("--mem-per-cpu", "--mem-per-gpu"): "use --memory, which is per instance",
    ("-p", "--partition"): "use --constraint ATTRIBUTE=VALUE to choose agents, or --publish PORT",
    ("--port",): "use --publish [HOST:]CONTAINER, or --ports N for allocated ports in $PORT",
    ("--entrypoint",): "put the program after --; to keep the entrypoint, use --arg ARGUMENT",
    ("-A", "--account", "-q", "--qos"): "use --role ROLE",
    ("-w", "--nodelist"): "use --constraint ATTRIBUTE=VALUE to choose agents, or --cwd DIRECTORY",
    ("-x",): "use --constraint ATTRIBUTE!=VALUE",
    ("-d", "--detach"): "`trimast submit` does not wait; for dependencies, use --after JOB",
    ("--export", "--env-file"): "use --env NAME[=VALUE] for each variable",
    ("--restart", "--requeue"): "use --retries N, or `trimast submit --service`",
    ("--signal", "--stop-signal", "--stop-timeout"): "use --kill-signal NAME and --kill-grace 2m",
    ("--memory-reservation",): "use --memory for the request, and --memory-limit for the limit",
    ("--nice",): "use --priority N, where a higher number is scheduled first",
    ("--begin",): "use `trimast submit --cron SCHEDULE`",
    ("--each-line",): "use `trimast submit --wait --each-line FILE`",
    ("--tty",): "use `trimast run --tty`",
}
_DEPENDENCY_SUFFIXES: Final = {"afterok": "", "afterany": ":any"}


class NoEquivalent(ValueError):
    """An option of another program cannot be translated. The message gives the remedy."""


class JobCommand(click.Command):
    """A command that accepts the spellings of Slurm and Docker, or names the option to use."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not ctx.resilient_parsing:
            try:
                args = list(translate(args, list_options(self), ctx.allow_interspersed_args))
            except NoEquivalent as error:
                raise click.UsageError(str(error), ctx) from None
        return super().parse_args(ctx, args)


def list_options(command: click.Command) -> dict[str, bool]:
    """Return the names of a command's options, each with whether it takes a value."""
    options = (parameter for parameter in command.params if isinstance(parameter, click.Option))
    return {name: not option.is_flag for option in options for name in option.opts}


def translate(
    arguments: Sequence[str], options: Mapping[str, bool], is_interspersed: bool = False
) -> Iterator[str]:
    """Yield the arguments with our own options. Unknown options are left for click to report.

    Args:
        options: See `list_options`.
        is_interspersed: Options may follow the command, unless `--` precedes it.

    Raises:
        NoEquivalent
    """
    left = list(arguments)
    wrapped = list[str]()
    has_command = False
    while left and left[0] != "--" and (is_interspersed or left[0].startswith("-")):
        argument = left.pop(0)
        if not argument.startswith("-"):
            has_command = True
            yield argument
            continue
        name, values = _split(argument)
        is_known = name in options or name in _OWN_NAMES or name in _CONVERTED | _DEFAULTS
        if has_command and not (name.startswith("--") and (is_known or name == "--help")):
            raise NoEquivalent(f"{argument} follows the command: put -- before the command")
        is_number = "".join(values or left[:1])[:1].isdecimal()
        if name == "-t" and not is_number:
            name = "--tty"
        name = _OWN_NAMES.get(name, name)
        if (options.get(name) or name in _CONVERTED) and not values and left:
            values = [left.pop(0)]
        if name == "--wrap" and values:
            wrapped = ["--", "sh", "-c", values[0]]
        elif name in _CONVERTED:
            yield from _convert(name, "".join(values))
        elif name in options and not (name == "-n" and is_number):
            yield "=".join([name, *values])
        elif name not in _DEFAULTS:
            _check_remedies(name)
            yield argument
    if wrapped and (left or has_command):
        raise NoEquivalent("--wrap cannot be combined with a command")
    yield from wrapped or left


def _split(argument: str) -> tuple[str, list[str]]:
    """Return the name of an option, and its attached value, as in `-c4` or `--mem=1G`."""
    if argument.startswith("--"):
        name, *values = argument.split("=", 1)
        return name, values
    if len(argument) <= 2 or argument in _OWN_NAMES:
        return argument, []
    return argument[:2], [argument[2:].removeprefix("=")]


def _check_remedies(name: str) -> None:
    for names, remedy in _REMEDIES.items():
        if name in names:
            raise NoEquivalent(f"{name} is not an option here: {remedy}")


def _convert(name: str, value: str) -> list[str]:
    if not value:
        raise NoEquivalent(f"{name} needs a value")
    if name == "--gres":
        if found := re.fullmatch("gpu(?::([0-9]+))?", value):
            return [f"--gpus={found[1] or 1}"]
        raise NoEquivalent(
            f"--gres {value} is not supported: use --gpus N, with --constraint ATTRIBUTE=VALUE to "
            "choose a model, or --resources NAME:N"
        )
    if name == "--dependency":
        conditions = [condition.split(":") for condition in value.split(",")]
        if not all(kind in _DEPENDENCY_SUFFIXES and jobs for kind, *jobs in conditions):
            raise NoEquivalent(f"--dependency {value} is not supported: use --after JOB[:any]")
        return [
            f"--after={job}{_DEPENDENCY_SUFFIXES[kind]}"
            for kind, *jobs in conditions
            for job in jobs
        ]
    if value.lower() in {"0", "infinite", "unlimited"}:
        return []
    if value.isdecimal():
        value += "m"  # Slurm counts minutes.
    return [f"--time-limit={value}"]
