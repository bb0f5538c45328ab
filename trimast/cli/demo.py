"""`trimast demo`: kills the leader of a cluster while a job runs, and verifies the result."""

import asyncio
import shutil
import tempfile
from pathlib import Path

import click

from trimast.cli.failing import Failed, run_async
from trimast.cli.local import local_cluster_errors


@click.command()
@click.option(
    "--keep",
    "folder",
    type=click.Path(path_type=Path, file_okay=False),
    help="Keep data and logs in this directory.  [default: a temporary directory]",
)
def demo(folder: Path | None) -> None:
    """Show a failover in less than a minute.

    Starts three masters and three agents, and submits a job that counts the words of Python's
    standard library, with one task for each package. Kills the leading master halfway, and compares
    the sum with a count made without the cluster. Stops the cluster at the end.
    """
    own = Path(tempfile.mkdtemp(prefix="trimast-demo-")) if folder is None else folder
    try:
        with local_cluster_errors():
            run_async(lambda: _run_demo(own, is_kept=folder is not None))
    finally:
        if folder is None:
            shutil.rmtree(own, ignore_errors=True)


async def _run_demo(folder: Path, *, is_kept: bool) -> None:
    from rich.console import Console

    from trimast.cli.demonstrating.report import print_result
    from trimast.cli.demonstrating.story import run_demo
    from trimast.cli.local_cluster.lifecycle import bring_down

    console = Console(highlight=False)
    try:
        result = await run_demo(folder, console)
    except TimeoutError:
        raise Failed(f"the word count did not finish in time; see {folder / 'logs'}") from None
    finally:
        if (folder / "cluster.json").exists():
            await asyncio.to_thread(bring_down, folder)
    print_result(result, console, logs=folder / "logs" if is_kept else None)
    if not result.is_right:
        raise Failed("the result is wrong")
