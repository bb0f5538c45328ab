"""The filters with which `jobs`, `cancel`, `job hold` and `job release` select jobs."""

from collections.abc import Mapping
from typing import Any, Final

import click

from trimast.cli.errors import InvalidUsage
from trimast.net.client.api_client import ApiClient
from trimast.net.client.responses import CallerPermissions

STATES: Final = ("waiting", "running", "done", "failed", "cancelled")


def add_filters(command: click.Command) -> click.Command:
    """Put the filters before the other options of a command."""
    states = click.Choice(STATES, case_sensitive=False)
    command.params[:0] = [
        click.Option(
            ["--name"], metavar="PATTERN", help="Only jobs with this name, such as 'sweep*'."
        ),
        click.Option(["--state"], type=states, help="Only such jobs."),
        click.Option(["-u", "--owner", "--user"], metavar="USER", help="Only jobs of this user."),
        click.Option(["--mine"], is_flag=True, help="Only your own jobs."),
        click.Option(
            ["--label"], multiple=True, metavar="KEY[=VALUE]", help="Only jobs with this label."
        ),
    ]
    return command


def filters_to_query(api: ApiClient, filters: Mapping[str, Any]) -> dict[str, Any]:
    """Return the query parameters of `GET /v1/jobs` for the values of the filters."""
    query = dict(filters)
    if query.pop("mine"):
        if query["owner"]:
            raise InvalidUsage("--mine and --owner exclude each other; pass only one of them")
        caller: CallerPermissions = api.get("/v1/permissions")
        query["owner"] = caller["user"]
    return query
