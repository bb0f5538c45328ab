"""The groups `trimast master` and `trimast agent`, and the commands that exec a server's module."""

import os
import sys
from typing import Final, NoReturn

import click

from trimast.cli.lazy_group import LazyGroup
from trimast.process.modules import child_environment, module_command

PASS_THROUGH: Final = {"ignore_unknown_options": True, "help_option_names": []}


class ServerGroup(LazyGroup):
    """A group in which settings imply `run`, as in `trimast agent --masters HOST:PORT`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        is_setting = args and args[0].startswith("-") and args[0] not in ctx.help_option_names
        if is_setting:
            args = ["run", *args]
        return super().parse_args(ctx, args)


master: Final = ServerGroup(
    "master",
    help="List and change the set of masters, or run a master.",
    commands_by_title={
        "Commands": {
            "list": ("cluster.members:list_members", "List the members of the quorum."),
            "add": ("cluster.members:add", "Add running masters to the quorum."),
            "remove": ("cluster.members:remove", "Remove masters from the quorum."),
            "replace": ("cluster.members:replace", "Replace one master with another."),
            "autopilot": ("cluster.autopilot:autopilot", "Replace failed masters automatically."),
            "transfer": ("cluster.transfer_leader:transfer_leader", "Move the leadership."),
            "run": ("servers:run_master", "Run a master in the foreground; see its --help."),
        }
    },
    hints={"status": "trimast masters", "members": "trimast master list"},
)
agent: Final = ServerGroup(
    "agent",
    help="List, drain and remove agents, or run an agent.",
    commands_by_title={
        "Commands": {
            "list": ("cluster.agents:agents", "List agents, like `trimast agents`."),
            "drain": ("cluster.agents:drain", "Move the work away from an agent."),
            "activate": ("cluster.agents:activate", "Let a drained agent take work again."),
            "set": ("cluster.agents:set_rules", "Keep an agent for some roles or for GPU work."),
            "remove": ("cluster.agents:remove", "Remove an agent that will not return."),
            "release-brake": (
                "cluster.agents:release_brake",
                "Confirm that the missing agents are lost.",
            ),
            "trust": ("cluster.agents:trust", "Allow the resources that an agent claims."),
            "unpack": ("cluster.agents:unpack", "Copy results from an agent's disk."),
            "reset": ("machines.control:reset", "Let this machine forget which agent it is."),
            "run": ("servers:run_agent", "Run an agent in the foreground; see its --help."),
        }
    },
    hints={
        **dict.fromkeys(("status", "show", "ls"), "trimast agents"),
        **dict.fromkeys(("undrain", "resume", "uncordon", "enable"), "trimast agent activate"),
    },
)


@click.command(context_settings=PASS_THROUGH, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def run_master(arguments: tuple[str, ...]) -> None:
    """Run a master in the foreground."""
    exec_module("trimast.master", arguments)


@click.command(context_settings=PASS_THROUGH, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def run_agent(arguments: tuple[str, ...]) -> None:
    """Run an agent in the foreground."""
    exec_module("trimast.agent", arguments)


@click.command(context_settings=PASS_THROUGH, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def inspect(arguments: tuple[str, ...]) -> None:
    """Show the contents of a data directory or a backup."""
    exec_module("trimast.master.recovery", ("inspect", *arguments))


@click.command(context_settings=PASS_THROUGH, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def restore(arguments: tuple[str, ...]) -> None:
    """Restore a cluster that has no certificates."""
    exec_module("trimast.master.recovery", ("restore", *arguments))


@click.command(context_settings=PASS_THROUGH, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def recover(arguments: tuple[str, ...]) -> None:
    """Recover from one master after losing quorum."""
    exec_module("trimast.master.recovery", ("recover", *arguments))


def exec_module(module: str, arguments: tuple[str, ...]) -> NoReturn:
    command = [*module_command(module), *arguments]
    os.execve(sys.executable, command, child_environment(os.environ))
