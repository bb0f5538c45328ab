"""`trimast init`: creates a cluster on its first machine."""

import asyncio
import getpass
import os
from pathlib import Path
from typing import Final

import click

from trimast.auth.bootstrap import bootstrap_identities
from trimast.auth.identity_directory import CERTIFICATE_FILE
from trimast.auth.known_clusters import clusters_directory
from trimast.cli.auth.ca_options import ca_options, load_ca
from trimast.cli.auth.requests import new_token, show_access
from trimast.cli.connection import TIMEOUT_DEFAULT_S, Masters
from trimast.cli.errors import InvalidUsage, run_async
from trimast.cli.machines.directories import (
    address_option,
    addresses_at,
    detect_address,
    directory_option,
    machine,
)
from trimast.cli.machines.startup import start, start_command
from trimast.cli.machines.token_input import format_token_command
from trimast.model.access import Level
from trimast.model.identity import IdentityKind, is_name

FIRST_MASTER: Final = "m1"
POLL_S: Final = 0.05


@click.command()
@click.option("--cluster", default="trimast", show_default=True, help="Name of the cluster.")
@address_option
@directory_option
@ca_options
def init(
    cluster: str,
    address: str | None,
    directory: Path | None,
    ca_cert: Path | None,
    ca_key: Path | None,
) -> None:
    """Create a cluster with this machine as its first master, and you as its administrator.

    It prints the commands with which other machines join.
    """
    if not is_name(cluster):
        raise InvalidUsage(
            f"{cluster!r} is not a valid name: use letters, digits, '.', '_' and '-'"
        )
    authority = load_ca(cluster, ca_cert, ca_key)
    here = machine(directory, "master")
    if (here.identity / CERTIFICATE_FILE).exists():
        raise InvalidUsage(f"this machine has a master already; start it: {start_command(here)}")
    host = address or detect_address()
    addresses = addresses_at(host)
    # Fail here, before this user gets an identity for a cluster that does not exist.
    here.identity.mkdir(mode=0o700, parents=True, exist_ok=True)
    bootstrap_identities(
        cluster,
        {FIRST_MASTER: (here.identity, addresses)},
        {own_name(): (clusters_directory() / cluster, Level.ADMIN)},
        authority=authority,
    )
    here.write_master_settings(cluster, FIRST_MASTER, {FIRST_MASTER: addresses})
    start(here)
    masters = Masters((addresses["grpc"],), TIMEOUT_DEFAULT_S)
    run_async(lambda: _wait_until_bootstrapped(masters))
    click.echo(
        f"Created the cluster {cluster}, with master {FIRST_MASTER} at {host}. You are its "
        "administrator."
    )
    run_async(lambda: _print_joins(masters))


def own_name() -> str:
    """Return the Unix user's name, or one based on the uid, as containers often have no names."""
    try:
        return getpass.getuser()
    except (KeyError, OSError):  # OSError since Python 3.13.
        return f"uid-{os.geteuid()}"


async def _wait_until_bootstrapped(masters: Masters) -> None:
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
    {format_token_command(for_masters, "join")}
On each machine that should run tasks:
    {format_token_command(for_agents, "join")}

These tokens expire in 24 hours. Use `trimast token` to create more, or to add users.""")
