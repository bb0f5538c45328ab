"""`trimast framework ...`: commands for one framework."""

from pathlib import Path

import click
import grpc.aio

from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from trimast.cli.asking_leader import send_to_leader
from trimast.cli.connecting import Masters, masters_options, resolve_masters
from trimast.cli.failing import Failed, run_async
from trimast.edge.next_leader import Outcome


@click.group()
def framework() -> None:
    """Manage one framework."""


@framework.command("teardown")
@click.argument("framework_id")
@masters_options
def teardown(framework_id: str, master: str | None, folder: Path | None, timeout_s: float) -> None:
    """Remove a framework and kill its tasks. The framework cannot subscribe again."""
    masters = resolve_masters(master, folder, timeout_s)
    run_async(lambda: tear_down(masters, framework_id))
    click.echo(f"{framework_id} has been removed", err=True)


async def tear_down(masters: Masters, framework_id: str) -> None:
    request = cluster_pb2.TeardownRequest(framework_id=framework_id)

    async def find_outcome(channel: grpc.aio.Channel) -> cluster_pb2.TeardownReply | Outcome:
        listing = cluster_pb2_grpc.ClusterStub(channel).ListFrameworks(
            cluster_pb2.ListFrameworksRequest()
        )
        left = {row.id async for portion in listing for row in portion.frameworks}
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
