"""`trimast init --restore`: makes this machine the first master of a cluster that was lost."""

import json
import os
import subprocess
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from trimast.cli.auth.ca_options import generate_option, read_ca_files
from trimast.cli.auth.requests import FIRST_AGENTS, new_token
from trimast.cli.connection import Masters
from trimast.cli.machines.directories import Machine
from trimast.cli.machines.token_input import STANDARD_INPUT, format_token_command
from trimast.model.identity import IdentityKind
from trimast.process.modules import child_environment, module_command


def restore_options[CommandT: Callable[..., Any]](command: CommandT) -> CommandT:
    """Add `--restore` and the options that belong to it to a command."""
    backup = click.option(
        "--restore",
        "backup",
        type=click.Path(dir_okay=False),
        metavar="FILE|URL",
        help="Restore a cluster whose masters are all lost from this backup, or from the newest "
        "backup in a store such as s3://bucket/backups. --ca-cert or --generate replaces its CA.",
    )
    key = click.option(
        "--key-file",
        metavar="FILE",
        help="File with the recovery key, for --restore.  [default: standard input]",
    )
    fingerprint = click.option(
        "--ca-fingerprint",
        metavar="SHA256",
        help="For --restore: accept a backup that is not authenticated if this is its CA.",
    )
    return backup(key(fingerprint(generate_option(command))))


@dataclass(frozen=True, slots=True)
class RestoredCluster:
    """The result of a restore.

    Attributes:
        user: The administrator as whom this Unix user is logged in.
        description: The time and the contents of the backup.
    """

    cluster: str
    master_id: str
    user: str
    description: str


def restore_master(
    backup: str,
    key_file: str | None,
    here: Machine,
    master_id: str | None,
    addresses: Mapping[str, str],
    *,
    user: str,
    cluster: str | None,
    ca_cert: Path | None,
    ca_key: Path | None,
    generate: bool,
    ca_fingerprint: str | None,
) -> RestoredCluster:
    """Write the data and the identity of the master, and log this user in.

    If the backup cannot be restored, nothing is written and the command exits.

    Args:
        master_id: None for an id that no master in the backup has had.
        user: The preferred name of the administrator.
        cluster: The cluster that the backup must belong to, or None for any.
        ca_cert, ca_key, generate: The authority that replaces that of the backup, if any.
    """
    options = {
        "data-dir": here.data,
        "identity": here.identity,
        "id": master_id,
        "addresses": "/".join(addresses.values()),
        "user": user,
        "cluster": cluster,
        "ca-fingerprint": ca_fingerprint,
        "key-file": key_file or STANDARD_INPUT,
    }
    arguments = [f"--{name}={value}" for name, value in options.items() if value is not None]
    if read_ca_files(ca_cert, ca_key, generate=generate):
        arguments += ["--ca-files", str(ca_cert), str(ca_key)]
    if generate:
        arguments.append("--generate")
    done = subprocess.run(
        [*module_command("trimast.master.recovery"), "first-master", *arguments, "--", backup],
        env=child_environment(os.environ),
        stdout=subprocess.PIPE,
        check=False,
    )
    if done.returncode:
        raise click.exceptions.Exit(max(1, done.returncode))  # It has printed the reason.
    return RestoredCluster(**json.loads(done.stdout))


def print_next_steps(masters: Masters, restored: RestoredCluster) -> None:
    """Print the commands with which masters, agents and users return."""
    for_masters = new_token(masters, IdentityKind.MASTER, uses=2)
    for_agents = new_token(masters, IdentityKind.AGENT, uses=FIRST_AGENTS)
    print(f"""Restored the cluster {restored.cluster} from the {restored.description}.
This machine is its master {restored.master_id}.
You are logged in as its administrator {restored.user}. The recovery key stays the same.

Keep the lost masters from starting: disable their units, or move their directories away. They
cannot learn of this restore, so a majority of them would form a second cluster.
Users, agents and agent tokens that were revoked after the backup are valid again: revoke them.
Check the policy, which a backup may lack, before you release the work: trimast config
Until that release, nothing expires, and no backup goes to backup_store or to agents.

On two more machines, so that the cluster survives the loss of a master:
    {format_token_command(for_masters, "join")}
On each agent that does not return by itself (its tasks keep running):
    {format_token_command(for_agents, "join")}
For each user who knows only the addresses of the lost masters:
    trimast login --address {for_agents.addresses[0]}
These tokens expire in 24 hours. Users who are newer than the backup need `trimast token user`.
If more than {FIRST_AGENTS} agents are newer, create a token for them: trimast token agent --uses N

New jobs run at once. The work of the lost cluster is held: nothing is run again or killed until
you release it. When the agents have returned:
    trimast hold list
    trimast hold release""")
