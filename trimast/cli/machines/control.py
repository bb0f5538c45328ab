"""`trimast start` and `trimast stop`: control the master and the agent of this machine."""

from pathlib import Path
from typing import Final

import click

from trimast.cli.errors import Failed, InvalidUsage
from trimast.cli.machines import startup
from trimast.cli.machines.directories import Machine, directory_option, machine
from trimast.cli.machines.quorum_check import check_quorum_survives
from trimast.local.processes import keepers_under, launchers_under, tasks_left_under

KINDS: Final = ("master", "agent")

_kind_argument = click.argument("kind", required=False, metavar="[master|agent]")


@click.command()
@_kind_argument
@directory_option
def start(kind: str | None, directory: Path | None) -> None:
    """Start the master and the agent that `trimast init` or `trimast join` has set up here.

    This uses systemd if the units are installed. `trimast status` shows when the processes are back
    in service.
    """
    for server in _find_machines(kind, directory):
        if startup.is_running(server):
            click.echo(f"the {server.kind} is running already")
        else:
            startup.start(server, until="pid")
            click.echo(f"started the {server.kind}")


@click.command()
@_kind_argument
@directory_option
@click.option("--force", is_flag=True, help="Stop the master even if that breaks the quorum.")
def stop(kind: str | None, directory: Path | None, force: bool) -> None:
    """Stop the master and the agent of this machine. Tasks keep running.

    A leader transfers its leadership first. If the quorum needs the master, nothing is stopped. To
    move the tasks away, see `trimast agent drain`.
    """
    servers = _find_machines(kind, directory)
    for server in servers:
        if server.kind == "master" and not force and startup.is_running(server):
            check_quorum_survives(server)
    for server in reversed(servers):
        was_running = startup.is_running(server)
        startup.stop(server)
        if was_running:
            click.echo(f"stopped the {server.kind}")
        else:
            click.echo(f"the {server.kind} is not running")


@click.command()
@directory_option
def reset(directory: Path | None) -> None:
    """Let this machine forget which agent it is, for example before you make an image of it.

    Its key is deleted, and its sandboxes and volumes are set aside. `trimast join` then makes it a
    new agent. The agent must be stopped, and must have no tasks.
    """
    [agent] = _find_machines("agent", directory)
    if startup.is_running(agent) or any(launchers_under(agent.data)):
        raise Failed("the agent or its tasks still run; drain it, and then run: trimast stop agent")
    # Tasks outlive a killed launcher, and its keeper stays until the last of them exits.
    remaining = [*tasks_left_under(agent.data), *keepers_under(agent.data)]
    if remaining:
        raise Failed(
            f"process {remaining[0].pid} of this agent's tasks still runs; start the agent and "
            "drain it, or reboot this machine"
        )
    startup.reset_agent(agent)
    click.echo(
        "this machine is no longer an agent; remove its former id with `trimast agent remove`"
    )


def _find_machines(kind: str | None, directory: Path | None) -> list[Machine]:
    if kind not in (None, *KINDS):
        raise InvalidUsage(
            f"{kind!r} is neither `master` nor `agent`. To stop a job: trimast cancel {kind}; to "
            "start one: trimast submit"
        )
    wanted = [machine(directory, candidate) for candidate in KINDS if kind in (None, candidate)]
    found = [server for server in wanted if server.settings.exists()]
    if not found:
        raise InvalidUsage(
            f"no {kind or 'master or agent'} is set up in {wanted[0].directory.parent}. Run this "
            "as the user of `trimast init` or `trimast join`, with the same --dir. For a local "
            "cluster, see `trimast up` and `trimast down`"
        )
    return found
