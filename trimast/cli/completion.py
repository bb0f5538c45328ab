"""`trimast completion`: shell completion of commands, and of names in the cluster."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Final

import click
from click.shell_completion import get_completion_class

from trimast.cli.connection import Masters, resolve_masters
from trimast.cli.leader import connect_to_leader

SHELLS: Final = ("bash", "zsh", "fish")
VARIABLE: Final = "_TRIMAST_COMPLETE"
TIMEOUT_S: Final = 0.2
SHOWN_MAX: Final = 100

Completer = Callable[[click.Context, click.Parameter, str], list[str]]
_Ids = Callable[[Masters], AsyncIterator[str]]


@click.command()
@click.argument("shell", type=click.Choice(SHELLS))
def completion(shell: str) -> None:
    """Print a script that completes `trimast` commands in your shell.

    \b
    bash:  echo 'eval "$(trimast completion bash)"' >> ~/.bashrc
    zsh:   echo 'eval "$(trimast completion zsh)"' >> ~/.zshrc
    fish:  trimast completion fish > ~/.config/fish/completions/trimast.fish
    """
    kind = get_completion_class(shell)
    assert kind is not None
    print(kind(click.get_current_context().find_root().command, {}, "trimast", VARIABLE).source())


async def _jobs(masters: Masters) -> AsyncIterator[str]:
    from trimast.jobs.client import JobClient

    async with JobClient(
        masters.addresses, masters.timeout_s, identity=masters.own_identity()
    ) as client:
        for job in reversed(await client.jobs(completed=True)):
            yield job.name
    yield "last"


async def _tasks(masters: Masters) -> AsyncIterator[str]:
    from protos.trimast.v1 import cluster_pb2

    async with connect_to_leader(masters) as leader:
        async for batch in leader.ListTasks(cluster_pb2.ListTasksRequest()):
            for task in batch.tasks:
                yield task.id


async def _agents(masters: Masters) -> AsyncIterator[str]:
    from protos.trimast.v1 import cluster_pb2

    async with connect_to_leader(masters) as leader:
        async for batch in leader.ListAgents(cluster_pb2.ListAgentsRequest()):
            for agent in batch.agents:
                yield agent.id


async def _roles(masters: Masters) -> AsyncIterator[str]:
    from trimast.jobs.client import JobClient

    async with JobClient(
        masters.addresses, masters.timeout_s, identity=masters.own_identity()
    ) as client:
        for role in await client.roles():
            yield role.name


def _completer(ids: _Ids) -> Completer:
    """Return a completer that offers nothing if the cluster fails or responds slowly."""

    def complete(ctx: click.Context, _parameter: click.Parameter, typed: str) -> list[str]:
        found: list[str] = []

        async def send() -> None:
            masters = resolve_masters(
                ctx.params.get("master"), ctx.params.get("directory"), TIMEOUT_S
            )
            async for name in ids(masters):
                if name.startswith(typed):
                    found.append(name)
                if len(found) == SHOWN_MAX:
                    return

        with contextlib.suppress(Exception):
            asyncio.run(asyncio.wait_for(send(), TIMEOUT_S))
        return found

    return complete


complete_job: Final = _completer(_jobs)
complete_task: Final = _completer(_tasks)
complete_agent: Final = _completer(_agents)
complete_role: Final = _completer(_roles)
