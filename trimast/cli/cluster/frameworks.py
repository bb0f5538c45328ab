"""Commands that list frameworks and their offers, and tear a framework down."""

from pathlib import Path

import click
import grpc.aio

from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from trimast.cli.connection import Masters, masters_options, resolve_masters
from trimast.cli.errors import Failed, run_async
from trimast.cli.leader import connect_to_leader_or_follower, send_to_leader
from trimast.cli.output import Row, completed_option, format_empty_listing, json_option, print_rows
from trimast.net.failover import Outcome
from trimast.net.grpc_channel import batches

COLUMNS = ("id", "state", "name", "user", "tasks", "used", "failover_timeout_ms")


@click.command()
@masters_options
@completed_option
@json_option
def frameworks(
    master: str | None, directory: Path | None, timeout_s: float, completed: bool, as_json: bool
) -> None:
    """List frameworks."""
    masters = resolve_masters(master, directory, timeout_s)
    rows = run_async(lambda: framework_rows(masters, completed))
    print_rows(
        rows,
        COLUMNS,
        as_json=as_json,
        empty_message=format_empty_listing("frameworks", completed=completed),
    )


async def framework_rows(masters: Masters, completed: bool) -> list[Row]:
    request = cluster_pb2.ListFrameworksRequest(completed=completed, ask_leader=True)
    async with connect_to_leader_or_follower(masters) as leader:
        call = leader.ListFrameworks(request)
        return [
            {name: getattr(row, name) for name in COLUMNS}
            async for batch in batches(call, idle_timeout_s=masters.timeout_s)
            for row in batch.frameworks
        ]


@click.group()
def framework() -> None:
    """Manage one framework."""


@framework.command("teardown")
@click.argument("framework_id")
@masters_options
def teardown(
    framework_id: str, master: str | None, directory: Path | None, timeout_s: float
) -> None:
    """Remove a framework and kill its tasks. The framework cannot subscribe again."""
    masters = resolve_masters(master, directory, timeout_s)
    run_async(lambda: tear_down(masters, framework_id))
    click.echo(f"{framework_id} has been removed", err=True)


async def tear_down(masters: Masters, framework_id: str) -> None:
    request = cluster_pb2.TeardownRequest(framework_id=framework_id)

    async def find_outcome(channel: grpc.aio.Channel) -> cluster_pb2.TeardownReply | Outcome:
        listing = cluster_pb2_grpc.ClusterStub(channel).ListFrameworks(
            cluster_pb2.ListFrameworksRequest()
        )
        left = {row.id async for batch in listing for row in batch.frameworks}
        return Outcome.NOTHING_DONE if framework_id in left else cluster_pb2.TeardownReply()

    try:
        await send_to_leader(
            masters,
            lambda channel: cluster_pb2_grpc.ClusterStub(channel).Teardown(request),
            find_outcome,
        )
    except grpc.aio.AioRpcError as error:
        if error.code() is not grpc.StatusCode.NOT_FOUND:
            raise
        raise Failed(
            f"no framework {framework_id!r} is running; see: trimast frameworks"
        ) from error


OFFER_COLUMNS = ("id", "state", "framework_id", "agent_id", "resources")


@click.command()
@masters_options
@json_option
def offers(master: str | None, directory: Path | None, timeout_s: float, as_json: bool) -> None:
    """List offers that have been neither accepted nor declined."""
    masters = resolve_masters(master, directory, timeout_s)
    rows = run_async(lambda: offer_rows(masters))
    print_rows(rows, OFFER_COLUMNS, as_json=as_json, empty_message="no outstanding offers")


async def offer_rows(masters: Masters) -> list[Row]:
    async with connect_to_leader_or_follower(masters) as leader:
        reply = await leader.ListOffers(
            cluster_pb2.ListOffersRequest(ask_leader=True), timeout=masters.timeout_s
        )
    return [{name: getattr(row, name) for name in OFFER_COLUMNS} for row in reply.offers]
