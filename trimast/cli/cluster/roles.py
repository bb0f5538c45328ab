"""`trimast role`: the shares of roles."""

from collections.abc import Sequence
from typing import Final

import click

from trimast.cli.completion import complete_role
from trimast.cli.connection import Target, masters_options, open_api
from trimast.cli.output import Row, json_option, print_rows
from trimast.model.resource_syntax import NO_QUANTITIES
from trimast.model.resources import NOTHING
from trimast.net.client.api_client import ApiClient, quote_name
from trimast.net.client.responses import Access, Role
from trimast.net.errors import ClusterError

COLUMNS: Final = (
    *("name", "weight", "limit", "guarantee", "used", "offered", "reserved", "frameworks"),
    *("waiting_jobs", "default", "job_max", "user_limit", "set_by"),
)
_EMPTY: Final = (str(NO_QUANTITIES), str(NOTHING))
_AMOUNTS: Final = "cpus:8;mem:16GB"
_QUOTA_GUESSES: Final = ("--cpu", "--cpus", "--mem", "--memory", "--gpus", "--disk", "--quota")


@click.group()
def role() -> None:
    """Manage the weights and quotas of roles, which divide the cluster between teams.

    Every framework and job belongs to a role. Roles are hierarchical: the settings of eng also
    apply to eng/ml.
    """


@role.command("list")
@masters_options
@json_option
def list_roles(target: Target, as_json: bool) -> None:
    """List roles with their settings and current usage.

    The numbers of a role include those of its descendants.
    """
    with open_api(target) as api:
        found: list[Role] = list(api.list("/v1/roles"))
    rows: Sequence[Row] = found
    columns: Sequence[str] = COLUMNS
    if not as_json:
        rows = [_format_tree_row(row) for row in found]
        columns = [name for name in COLUMNS if any(row.get(name) for row in rows)]
    print_rows(rows, columns, as_json=as_json, empty_message="no role is set up or in use")


class _SetCommand(click.Command):
    """A command that names `--limit` to users who pass a resource as an option."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if error.option_name not in _QUOTA_GUESSES:
                raise
            message = f"{error.option_name} is not an option here: use --limit '{_AMOUNTS}'"
            raise click.UsageError(message, ctx) from None


@role.command("set", cls=_SetCommand)
@click.argument("name", shell_complete=complete_role)
@click.option("--weight", help="Relative share: weight 2 gets twice as much as weight 1.")
@click.option("--limit", metavar=_AMOUNTS, help="Quota limit: maximum usage. `none` removes it.")
@click.option(
    "--guarantee", metavar=_AMOUNTS, help="Quota guarantee: reserved capacity. `none` removes it."
)
@click.option("--default", metavar="cpus:1;mem:2G;time:4h", help="For jobs that do not name them.")
@click.option("--job-max", metavar="gpus:4;time:3d", help="The most that one job may request.")
@click.option("--user-limit", metavar=_AMOUNTS, help="The most that each user may use at a time.")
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
    target: Target,
    **rules: str | None,
) -> None:
    """Set the weight, quota or rules of a role. Omitted settings are unchanged.

    Each option replaces its whole list, so repeat the resources that should stay, and `none`
    removes it. With the NAME /, the rules apply to the whole cluster.
    """
    given = {"weight": weight, "limit": limit, "guarantee": guarantee, "force": force, **rules}
    with open_api(target) as api:
        settings = {key: value for key, value in given.items() if value is not None}
        api.write("PUT", f"/v1/roles/{quote_name(name)}", settings)
        _note_user_name(api, name)


def _note_user_name(api: ApiClient, name: str) -> None:
    """Point out that a role has the name of a user who is restricted to other roles."""
    try:
        access: Access = api.get("/v1/access")
    except ClusterError:
        return  # The settings are in effect, so the command must not fail.
    grant = access["grants"].get(name)
    if grant is None or not grant["roles"]:
        return
    top_level_roles = {granted.partition("/")[0] for granted in grant["roles"]}
    if name not in top_level_roles:
        roles = ", ".join(grant["roles"])
        click.echo(f"note: this sets the role {name}, but the user {name} uses {roles}", err=True)


@role.command()
@click.argument("name", shell_complete=complete_role)
@masters_options
def remove(name: str, target: Target) -> None:
    """Remove all settings of a role. Its frameworks and jobs keep running."""
    with open_api(target) as api:
        api.write("DELETE", f"/v1/roles/{quote_name(name)}")
    click.echo(f"{name} has no settings", err=True)


def _format_tree_row(row: Role) -> Row:
    """Indent a row by depth, and blank out empty values so that columns can be omitted."""
    blanks = {name: "" for name, value in row.items() if value in _EMPTY}
    indent = "  " * row["name"].strip("/").count("/")
    return {**row, **blanks, "name": indent + row["name"], "weight": f"{row['weight']:g}"}
