"""`trimast start` and `trimast stop`: control the master and the agent of this machine."""

from pathlib import Path
from typing import Final

import click

from trimast.auth.identity_directory import masters_in, write_masters
from trimast.cli.errors import Failed, InvalidUsage
from trimast.cli.machines import startup
from trimast.cli.machines.directories import Machine, choose_endpoint, directory_option, machine
from trimast.cli.machines.quorum_check import check_quorum_survives
from trimast.local.processes import keepers_under, launchers_under, tasks_left_under
from trimast.model.addresses import is_host, is_wildcard, join_host_port, split_host_port

KINDS: Final = ("master", "agent")

_kind_argument = click.argument("kind", required=False, metavar="[master|agent]")


@click.command()
@_kind_argument
@directory_option
@click.option(
    "--peers",
    metavar="m1=HOST,m2=HOST,..",
    help="New addresses of the masters, if all have moved. A running master is restarted.",
)
def start(kind: str | None, directory: Path | None, peers: str | None) -> None:
    """Start the master and the agent that `trimast init` or `trimast join` has set up here.

    This uses systemd if the units are installed. `trimast status` shows when the processes are back
    in service. The command fails if the masters reject the agent.
    """
    if peers is not None:
        if kind not in {None, "master"}:
            raise InvalidUsage("--peers is for masters; on an agent, run `trimast join` again")
        [master] = _find_machines("master", directory)
        _move_masters(master, peers)
    for server in _find_machines(kind, directory):
        if startup.is_running(server):
            message = f"the {server.kind} is running already"
        else:
            startup.start(server, until="pid")
            message = f"started the {server.kind}"
        if server.kind == "agent" and not startup.wait_for_registration(server):
            message += ", but no leader has accepted it yet; see: trimast status"
        click.echo(message)


@click.command()
@_kind_argument
@directory_option
@click.option("--force", is_flag=True, help="Stop the master even if that breaks the quorum.")
def stop(kind: str | None, directory: Path | None, force: bool) -> None:
    """Stop the master and the agent of this machine. Tasks keep running.

    A master first hands its vote to a spare, if there is one, and transfers its leadership. If the
    quorum needs the master, nothing is stopped. To move the tasks away, see `trimast agent drain`.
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


def _move_masters(master: Machine, peers: str) -> None:
    """Stop the master, and store the hosts at which it finds itself and the others next time."""
    members = masters_in(master.identity)
    settings = master.read_settings()
    stored = master.read_endpoint()
    new_endpoint = None
    for peer in peers.split(","):
        name, _, host = peer.strip().partition("=")
        if name not in members or not is_host(host):
            raise InvalidUsage(
                f"--peers: {peer!r} should be ID=HOST, with one of the ids {', '.join(members)}"
            )
        for protocol, address in members[name].items():
            _, port = split_host_port(address)
            members[name][protocol] = join_host_port(host, port)
        if name == settings["id"] and (stored is None or stored.advertised != host):
            is_on_all_addresses = stored is not None and is_wildcard(stored.bound)
            bind = settings["host"] if is_on_all_addresses else None
            new_endpoint = choose_endpoint(host, bind)
    startup.stop(master)
    write_masters(master.identity, members)
    if new_endpoint is not None:
        master.write_master_settings(settings["cluster"], settings["id"], new_endpoint)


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
