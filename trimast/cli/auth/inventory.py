"""Reads and prints all that a user owns, for `trimast revoke` and `trimast handover`."""

from collections.abc import Iterator, Mapping
from typing import Final

import click

from trimast.cli.connection import Masters
from trimast.model.strings import printable
from trimast.net.client.api_client import quote_name
from trimast.net.client.responses import Possession

POSSESSIONS_PATH: Final = "/v1/users/{user}/possessions"
SHOWN_MAX: Final = 20

Inventory = Mapping[str, list[str]]
"""The names of all that a user owns, by kind. A newer master may report further kinds."""


def read_inventory(masters: Masters, user: str) -> Inventory:
    """Return all that a user owns. Raises ClusterError."""
    inventory: dict[str, list[str]] = {}
    with masters.api() as api:
        possessions: Iterator[Possession] = api.list(POSSESSIONS_PATH.format(user=quote_name(user)))
        for possession in possessions:
            inventory.setdefault(possession["kind"], []).append(possession["name"])
    return inventory


def format_kind(kind: str) -> str:
    return f"{kind.replace('_', ' ')}s"


def print_inventory(outcome: str, user: str, inventory: Inventory) -> None:
    """Print a line for each kind to standard error, such as "left secrets of ann: KEY"."""
    for kind, names in inventory.items():
        if not names:
            continue
        shown = ", ".join(names[:SHOWN_MAX])
        if len(names) > SHOWN_MAX:
            shown += f" and {len(names) - SHOWN_MAX} more"
        click.echo(printable(f"{outcome} {format_kind(kind)} of {user}: {shown}"), err=True)
