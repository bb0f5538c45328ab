"""`trimast explain`: explains why a job is waiting, or why a framework gets no offers."""

from pathlib import Path

import click

from protos.trimast.v1 import cluster_pb2
from trimast.cli.completion import complete_job
from trimast.cli.connection import masters_options, resolve_masters
from trimast.cli.errors import run_async
from trimast.cli.leader import connect_to_leader, job_client
from trimast.model.strings import printable


@click.group()
def explain() -> None:
    """Explain why something is waiting."""


@explain.command("job")
@click.argument("name", shell_complete=complete_job)
@masters_options
def explain_job(name: str, master: str | None, directory: Path | None, timeout_s: float) -> None:
    """Explain why instances of a job are waiting."""
    masters = resolve_masters(master, directory, timeout_s)

    async def send() -> list[str]:
        async with job_client(masters) as client:
            return list(await client.explain(name))

    print("\n".join(map(printable, run_async(send))))


@explain.command("framework")
@click.argument("framework_id")
@masters_options
def explain_framework(
    framework_id: str, master: str | None, directory: Path | None, timeout_s: float
) -> None:
    """Explain why a framework gets no offers, or which it will get."""
    masters = resolve_masters(master, directory, timeout_s)
    request = cluster_pb2.ExplainFrameworkRequest(framework_id=framework_id)

    async def send() -> list[str]:
        async with connect_to_leader(masters) as leader:
            reply = await leader.ExplainFramework(request, timeout=masters.timeout_s)
            return list(reply.lines)

    print("\n".join(map(printable, run_async(send))))
