"""Commands that list frameworks and their offers, and tear a framework down."""

import click

from trimast.cli.connection import Target, masters_options, open_api
from trimast.cli.lazy_group import LazyGroup
from trimast.cli.output import completed_option, format_empty_listing, json_option, print_rows
from trimast.net.client.api_client import ApiClient, quote_name
from trimast.net.client.responses import FrameworkRow, OfferRow

COLUMNS = ("id", "state", "name", "user", "tasks", "used", "failover_timeout_ms")


@click.command()
@masters_options
@completed_option
@json_option
def frameworks(target: Target, completed: bool, as_json: bool) -> None:
    """List frameworks."""
    with open_api(target) as api:
        rows: list[FrameworkRow] = list(api.list("/v1/frameworks", completed=completed))
    print_rows(
        rows,
        COLUMNS,
        as_json=as_json,
        empty_message=format_empty_listing("frameworks", completed=completed),
    )


@click.group(
    cls=LazyGroup,
    commands_by_title={
        "Commands": {"explain": ("job.explain:explain_framework", "Explain why it gets no offers.")}
    },
)
def framework() -> None:
    """Manage one framework."""


@framework.command("teardown")
@click.argument("framework_id")
@masters_options
def teardown(framework_id: str, target: Target) -> None:
    """Remove a framework and kill its tasks. The framework cannot subscribe again."""
    with open_api(target) as api:
        tear_down(api, framework_id)
    click.echo(f"{framework_id} has been removed", err=True)


def tear_down(api: ApiClient, framework_id: str) -> None:
    path = f"/v1/frameworks/{quote_name(framework_id)}"

    api.write("DELETE", path)


OFFER_COLUMNS = ("id", "state", "framework_id", "agent_id", "resources")


@click.command()
@masters_options
@json_option
def offers(target: Target, as_json: bool) -> None:
    """List offers that have been neither accepted nor declined."""
    with open_api(target) as api:
        rows: list[OfferRow] = list(api.list("/v1/offers"))
    print_rows(rows, OFFER_COLUMNS, as_json=as_json, empty_message="no outstanding offers")
