"""Reads and prints all that a user owns, for `trimast revoke` and `trimast handover`."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final

import click

from trimast.cli.auth.requests import show_access
from trimast.cli.connection import Masters
from trimast.cli.errors import run_async
from trimast.cli.mesos.reservations import read_reservations
from trimast.model.access import PossessionKind
from trimast.model.identity import IdentityKind
from trimast.model.resource_kind import volumes_in, without_volumes
from trimast.model.strings import printable
from trimast.net.api_client import quote_name
from trimast.net.errors import NotFound
from trimast.net.responses import Possession

POSSESSIONS_PATH: Final = "/v1/users/{user}/possessions"
SHOWN_MAX: Final = 20

Inventory = Mapping[str, list[str]]
"""The names of all that a user owns, by kind. A newer master may report further kinds."""


class InventoryReader:
    """Reads the inventory of one user from a leader of any release.

    Attributes:
        is_complete: Whether the latest inventory has all kinds, which needs release 1.2.
    """

    def __init__(self, masters: Masters, user: str) -> None:
        self._masters = masters
        self._user = user
        self.is_complete = True

    def read(self) -> Inventory:
        """Return the current inventory. Raises ClusterError or Failed."""
        try:
            found = list(self._list_possessions())
            self.is_complete = True
        except NotFound:
            found = [*self._list_access_of_1_1(), *self._list_work_of_1_1()]
            self.is_complete = False
        inventory: dict[str, list[str]] = {}
        for kind, name in found:
            inventory.setdefault(kind, []).append(name)
        return inventory

    def _list_possessions(self) -> Iterator[tuple[str, str]]:
        path = POSSESSIONS_PATH.format(user=quote_name(self._user))
        with self._masters.api() as api:
            possessions: Iterator[Possession] = api.list(path)
            for possession in possessions:
                yield possession["kind"], possession["name"]

    def _list_access_of_1_1(self) -> Iterator[tuple[str, str]]:
        access = show_access(self._masters)
        if grant := access["grants"].get(self._user):
            yield PossessionKind.GRANT, grant["level"]
        identity = (IdentityKind.USER, self._user)
        if any((row["kind"], row["name"]) == identity for row in access["identities"]):
            yield PossessionKind.LOGIN, "all"
        if any((row["kind"], row["name"]) == identity for row in access["tokens"]):
            yield PossessionKind.TOKEN, "all"

    def _list_work_of_1_1(self) -> Iterator[tuple[str, str]]:
        with self._masters.api() as api:
            for job in api.list("/v1/jobs", owner=self._user):
                yield PossessionKind.JOB, job["name"]
            for framework in api.list("/v1/frameworks", owner=self._user):
                yield PossessionKind.FRAMEWORK, framework["id"]
            with suppress(NotFound):  # Release 1.0 has no named volumes.
                for row in api.list("/v1/volumes", user=self._user):
                    yield PossessionKind.VOLUME, f"{row['name']} (instance {row['instance']})"
        for reserved in run_async(lambda: read_reservations(self._masters, self._user)):
            if not without_volumes(reserved.resources).is_empty:
                yield PossessionKind.RESERVATION, f"on {reserved.agent_id}"
            for role, volume in volumes_in(reserved.resources):
                name = f"{volume.persistence_id} for {role} on {reserved.agent_id}"
                yield PossessionKind.PERSISTENT_VOLUME, name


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
