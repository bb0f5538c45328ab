"""`trimast role ...`: shows and changes the share of each role."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import click

from trimast.cli.asking_leader import job_client
from trimast.cli.completion import complete_role
from trimast.cli.connecting import Masters, masters_options, resolve_masters
from trimast.cli.failing import run_async
from trimast.cli.listing import Row, json_option, print_rows
from trimast.model.framework import ROLE_SETTINGS
from trimast.model.quantities import NO_QUANTITIES
from trimast.model.resources import NOTHING

COLUMNS: Final = (
    *("name", "weight", "limit", "guarantee", "used", "offered", "reserved", "frameworks"),
    *("waiting_jobs", "set_by"),
)
_EMPTY: Final = (str(NO_QUANTITIES), str(NOTHING))
_AMOUNTS: Final = "cpus:8;mem:16GB"


@click.group()
def role() -> None:
    """Manage the weights and quotas of roles, which divide the cluster between teams.

    Every framework and job belongs to a role. Roles are hierarchical: the settings of eng also
    apply to eng/ml.
    """


@role.command("list")
@masters_options
@json_option
def list_roles(master: str | None, folder: Path | None, timeout_s: float, as_json: bool) -> None:
    """List roles with their settings and current usage.

    The numbers of a role include those of its descendants.
    """
    masters = resolve_masters(master, folder, timeout_s)
    rows = run_async(lambda: _role_rows(masters))
    columns: Sequence[str] = COLUMNS
    if not as_json:
        rows = [_format_tree_row(row) for row in rows]
        columns = [name for name in COLUMNS if any(row[name] for row in rows)]
    print_rows(rows, columns, as_json=as_json, empty_message="no role is set up or in use")


@role.command("set")
@click.argument("name", shell_complete=complete_role)
@click.option("--weight", help="Relative share: weight 2 gets twice as much as weight 1.")
@click.option("--limit", metavar=_AMOUNTS, help="Quota limit: maximum usage. `none` removes it.")
@click.option(
    "--guarantee", metavar=_AMOUNTS, help="Quota guarantee: reserved capacity. `none` removes it."
)
@click.option(
    "--force",
    is_flag=True,
    help="Apply even if usage exceeds the limit, or guarantees exceed capacity.",
)
@masters_options
def set_role(
    name: str,
    weight: str | None,
    limit: str | None,
    guarantee: str | None,
    force: bool,
    master: str | None,
    folder: Path | None,
    timeout_s: float,
) -> None:
    """Set the weight or quota of a role. Omitted settings are unchanged."""
    masters = resolve_masters(master, folder, timeout_s)
    _change(masters, name, {"weight": weight, "limit": limit, "guarantee": guarantee}, force)


@role.command()
@click.argument("name", shell_complete=complete_role)
@masters_options
def remove(name: str, master: str | None, folder: Path | None, timeout_s: float) -> None:
    """Remove all settings of a role. Its frameworks and jobs keep running."""
    _change(resolve_masters(master, folder, timeout_s), name, ROLE_SETTINGS, force=False)
    click.echo(f"{name} has no settings", err=True)


def _format_tree_row(row: Row) -> Row:
    """Indent a row by depth, and blank out empty values so that columns can be omitted."""
    shown = {name: "" if value in _EMPTY else value for name, value in row.items()}
    indent = "  " * row["name"].count("/")
    return {**shown, "name": indent + row["name"], "weight": f"{row['weight']:g}"}


async def _role_rows(masters: Masters) -> list[Row]:
    async with job_client(masters) as client:
        roles = await client.roles()
    return [{name: getattr(row, name) for name in COLUMNS} for row in roles]


def _change(masters: Masters, name: str, settings: Mapping[str, str | None], force: bool) -> None:
    async def ask() -> None:
        async with job_client(masters) as client:
            await client.set_role(name, force=force, **settings)

    run_async(ask)
