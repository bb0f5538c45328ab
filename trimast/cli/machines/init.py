"""`trimast init`: creates a cluster on its first machine."""

import asyncio
import getpass
import os
from pathlib import Path
from typing import Final

import click

from trimast.cli.access.requests import new_token, show_access
from trimast.cli.connecting import TIMEOUT_DEFAULT_S, Masters
from trimast.cli.failing import InvalidUsage, run_async
from trimast.cli.machines.folders import (
    address_option,
    addresses_at,
    folder_option,
    machine,
    own_address,
)
from trimast.cli.machines.given_token import safe_use
from trimast.cli.machines.starting import how_to_start, start
from trimast.edge.tls.files import CERTIFICATE_FILE
from trimast.edge.tls.founding import found
from trimast.edge.tls.known_clusters import clusters_folder
from trimast.model.access import Level
from trimast.model.identity import IdentityKind, is_name

FIRST_MASTER: Final = "m1"
POLL_S: Final = 0.05


@click.command()
@click.option("--cluster", default="trimast", show_default=True, help="Name of the cluster.")
@address_option
@folder_option
def init(cluster: str, address: str | None, folder: Path | None) -> None:
    """Create a cluster with this machine as its first master, and you as its administrator.

    It prints the commands with which other machines join.
    """
    if not is_name(cluster):
        raise InvalidUsage(f"{cluster!r} is no valid name: use letters, digits, '.', '_' and '-'")
    here = machine(folder, "master")
    if (here.identity / CERTIFICATE_FILE).exists():
        raise InvalidUsage(f"this machine has a master already; start it: {how_to_start(here)}")
    host = address or own_address()
    where = addresses_at(host)
    # Fails before this user gets an identity of a cluster that does not exist.
    here.identity.mkdir(mode=0o700, parents=True, exist_ok=True)
    found(
        cluster,
        {FIRST_MASTER: (here.identity, where)},
        {own_name(): (clusters_folder() / cluster, Level.ADMIN)},
    )
    here.write_master_settings(cluster, FIRST_MASTER, {FIRST_MASTER: where})
    start(here)
    masters = Masters((where["grpc"],), TIMEOUT_DEFAULT_S)
    run_async(lambda: _wait_until_founded(masters))
    click.echo(f"{FIRST_MASTER} leads the cluster {cluster} at {host}. You administer it.")
    run_async(lambda: _print_joins(masters))


def own_name() -> str:
    """The user's name, or one made of the uid: in containers, many users have no name."""
    try:
        return getpass.getuser()
    except (KeyError, OSError):  # OSError since Python 3.13.
        return f"uid-{os.geteuid()}"


async def _wait_until_founded(masters: Masters) -> None:
    async with asyncio.timeout(masters.timeout_s):
        while True:
            if (await show_access(masters)).authorities_pem:
                return
            await asyncio.sleep(POLL_S)


async def _print_joins(masters: Masters) -> None:
    for_masters = await new_token(masters, IdentityKind.MASTER, uses=4)
    for_agents = await new_token(masters, IdentityKind.AGENT, uses=1000)
    print(f"""
On two more machines, so that the cluster survives the loss of a master:
    {safe_use(for_masters, "join")}
On each machine that is to run tasks:
    {safe_use(for_agents, "join")}

These tokens work for 24 hours. Create new ones with `trimast token`, also for other people.""")
