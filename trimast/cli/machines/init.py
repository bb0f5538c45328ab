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
from trimast.cli.cluster.backup import replace_recovery_key
from trimast.cli.connection import TIMEOUT_DEFAULT_S, Masters
from trimast.cli.errors import InvalidUsage, run_async
from trimast.cli.machines.directories import (
    address_option,
    addresses_at,
    detect_address,
    directory_option,
    machine,
)
from trimast.cli.machines.restore import print_next_steps, restore_master, restore_options
from trimast.cli.machines.startup import start, start_command
from trimast.cli.machines.token_input import format_token_command
from trimast.model.access import Level
from trimast.model.identity import IdentityKind, is_name

FIRST_MASTER: Final = "m1"
POLL_S: Final = 0.05


@click.command()
@click.option("--cluster", help="Name of the cluster.  [default: trimast, or that of the backup]")
@address_option
@directory_option
@ca_options
@restore_options
def init(
    cluster: str | None,
    address: str | None,
    directory: Path | None,
    ca_cert: Path | None,
    ca_key: Path | None,
    backup: Path | None,
    key_file: str | None,
) -> None:
    """Create a cluster with this machine as its first master, and you as its administrator.

    It prints the commands with which other machines join, and the recovery key for backups.
    """
    if (ca_cert or ca_key) if backup else key_file:
        raise InvalidUsage("--key-file needs --restore, and --restore uses the CA in the backup")
    expected, cluster, restored = cluster, "trimast" if cluster is None else cluster, None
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
    if backup is not None:
        restored = restore_master(
            backup, key_file, here, FIRST_MASTER, addresses, user=own_name(), cluster=expected
        )
        cluster = restored.cluster
    else:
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
    if restored is not None:
        run_async(lambda: print_next_steps(masters, restored))
        return
    click.echo(
        f"Created the cluster {cluster}, with master {FIRST_MASTER} at {host}. You are its "
        "administrator."
    )
    run_async(lambda: _print_joins(masters))
    click.echo()
    replace_recovery_key(masters)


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
