"""`trimast master`, `agent`, `inspect`, `restore`, `recover`: these exec `python -m MODULE`.

Subcommands such as `trimast master add` send requests to running masters; see
`trimast/cli/cluster/members.py`.
"""

import os
import sys
from typing import NoReturn

import click

from trimast.cli.lazy_group import check_arguments
from trimast.process.modules import child_environment, module_command

MASTER_SUBCOMMANDS = frozenset({"add", "remove", "replace", "list", "transfer"})
AGENT_SUBCOMMANDS = frozenset({"drain", "activate", "remove", "trust"})
PASS_THROUGH = {"ignore_unknown_options": True, "help_option_names": []}


def _complete_master(ctx: click.Context, _parameter: click.Parameter, typed: str) -> list[str]:
    words = () if ctx.params.get("arguments") else MASTER_SUBCOMMANDS
    return sorted(word for word in words if word.startswith(typed))


def _complete_agent(ctx: click.Context, parameter: click.Parameter, typed: str) -> list[str]:
    given = ctx.params.get("arguments") or ()
    if not given:
        return sorted(word for word in AGENT_SUBCOMMANDS if word.startswith(typed))
    if given[0] not in AGENT_SUBCOMMANDS or len(given) > 1:
        return []
    from trimast.cli.completion import complete_agent

    return complete_agent(ctx, parameter, typed)


@click.command(context_settings=PASS_THROUGH, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED, shell_complete=_complete_master)
def master(arguments: tuple[str, ...]) -> None:
    """Run a master."""
    if arguments and arguments[0] in MASTER_SUBCOMMANDS:
        from trimast.cli.cluster.members import members

        check_arguments(members)
        members.main(args=list(arguments), prog_name="trimast master", standalone_mode=False)
        return
    exec_module("master", arguments)


@click.command(context_settings=PASS_THROUGH, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED, shell_complete=_complete_agent)
def agent(arguments: tuple[str, ...]) -> None:
    """Run an agent."""
    if arguments and arguments[0] in AGENT_SUBCOMMANDS:
        from trimast.cli.cluster.agents import agent_commands

        check_arguments(agent_commands)
        agent_commands.main(args=list(arguments), prog_name="trimast agent", standalone_mode=False)
        return
    exec_module("agent", arguments)


@click.command(context_settings=PASS_THROUGH, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def inspect(arguments: tuple[str, ...]) -> None:
    """Show the contents of a data directory or a backup."""
    exec_module("master.recovery", ("inspect", *arguments))


@click.command(context_settings=PASS_THROUGH, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def restore(arguments: tuple[str, ...]) -> None:
    """Restore a cluster that has no certificates."""
    exec_module("master.recovery", ("restore", *arguments))


@click.command(context_settings=PASS_THROUGH, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def recover(arguments: tuple[str, ...]) -> None:
    """Recover from one master after losing quorum."""
    exec_module("master.recovery", ("recover", *arguments))


def exec_module(module: str, arguments: tuple[str, ...]) -> NoReturn:
    command = [*module_command(module), *arguments]
    os.execve(sys.executable, command, child_environment(os.environ))
