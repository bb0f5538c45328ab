"""`trimast pool`: machines that are requested when work waits, and released when they idle."""

import json
from collections import Counter
from typing import Any, Final

import click

from trimast.cli.connection import Target, masters_options, open_api
from trimast.cli.output import Row, json_option, print_rows
from trimast.model.strings import printable
from trimast.model.units import format_duration
from trimast.net.client.api_client import quote_name
from trimast.net.client.responses import PoolChange, PoolRow
from trimast.process.clock import wall_ms

COLUMNS: Final = ("name", "state", "min", "max", "machines", "resources", "hook", "error")
MACHINE_COLUMNS: Final = ("id", "pool", "stage", "since", "detail")


@click.group()
def pool() -> None:
    """Manage pools, which add machines when instances wait and release them when they idle."""


@pool.command("list")
@masters_options
@json_option
def list_pools(target: Target, as_json: bool) -> None:
    """List the pools of machines on demand. With --json, all settings are shown."""
    with open_api(target) as api:
        pools: list[PoolRow] = list(api.list("/v1/pools"))
    if as_json:
        print(json.dumps(pools, indent=2))
        return
    rows: list[Row] = [{**row, "machines": _count_stages(row)} for row in pools]
    print_rows(rows, COLUMNS, as_json=False, empty_message="no pools; see: trimast pool set -h")


def _count_stages(row: PoolRow) -> str:
    stages = Counter(
        machine["stage"] for machine in row["machines"] if machine["stage"] != "released"
    )
    return ", ".join(f"{number} {stage}" for stage, number in stages.items()) or "0"


@pool.command()
@masters_options
@json_option
def machines(target: Target, as_json: bool) -> None:
    """List the machines of all pools, and why each one is in its stage."""
    with open_api(target) as api:
        pools: list[PoolRow] = list(api.list("/v1/pools"))
    rows: list[Row] = []
    for pool_row in pools:
        for machine in pool_row["machines"]:
            since = format_duration(max(0, wall_ms() - machine["since_ms"]))
            rows.append({**machine, "pool": pool_row["name"], "since": since})
    print_rows(rows, MACHINE_COLUMNS, as_json=as_json, empty_message="no pool has machines")


@pool.command("set")
@click.argument("name")
@click.option("--hook", help="local, slurm, or the absolute path of a program on every master.")
@click.option("--resources", metavar="cpus:8;mem:16GB", help="Resources of one machine.")
@click.option("--attributes", metavar="zone:a", help="Attributes of its machines.")
@click.option("--min", type=int, help="Machines to keep even if they are idle.  [default: 0]")
@click.option("--max", type=int, help="Maximum number of machines.")
@click.option("--delay", help="How long instances wait before a request.  [default: 10s]")
@click.option("--idle", help="How long a machine idles before its release.  [default: 5m]")
@click.option("--boot-timeout", help="How long a machine may take to register.  [default: 10m]")
@click.option("--hook-timeout", help="How long a call of the hook may take.  [default: 1m]")
@click.option(
    "--keep-results",
    help="How long the only copy of a finished job's results keeps a machine.  [default: 7d]",
)
@click.option(
    "--env",
    multiple=True,
    metavar="NAME=VALUE",
    help="A variable for the hook; repeatable. These replace all earlier ones.",
)
@masters_options
def set_pool(name: str, env: tuple[str, ...], target: Target, **given: Any) -> None:
    """Create or change a pool, and end its pause. Omitted settings are unchanged.

    A new pool needs --hook, --resources and --max.
    """
    settings = {key: value for key, value in given.items() if value is not None}
    if any("=" not in assignment for assignment in env):
        raise click.BadParameter("must look like SBATCH_PARTITION=batch", param_hint="--env")
    if env:
        settings["env"] = dict(assignment.split("=", 1) for assignment in env)
    with open_api(target) as api:
        change: PoolChange = api.write("PUT", f"/v1/pools/{quote_name(name)}", settings)
    for warning in change["warnings"]:
        click.echo(f"trimast: {printable(warning)}", err=True)


@pool.command()
@click.argument("name")
@masters_options
def resume(name: str, target: Target) -> None:
    """End the pause or backoff of a pool whose hook has failed."""
    with open_api(target) as api:
        api.write("PUT", f"/v1/pools/{quote_name(name)}", {})


@pool.command()
@click.argument("name")
@masters_options
def remove(name: str, target: Target) -> None:
    """Remove a pool. Release its machines first, with --min 0 --max 0."""
    with open_api(target) as api:
        api.write("DELETE", f"/v1/pools/{quote_name(name)}")
