"""Runs the demonstration: start the cluster, submit a job, kill the leader, check the result."""

import asyncio
import shlex
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

from protos.trimast.v1 import jobs_pb2
from trimast.cli.demonstrating.library import Package, count_locally, packages_of_standard_library
from trimast.cli.demonstrating.tally import Tally, read_tally
from trimast.cli.local_cluster.failing_over import Failover, fail_over
from trimast.cli.local_cluster.leader import leader_of
from trimast.cli.local_cluster.lifecycle import bring_up
from trimast.examples import count_words
from trimast.jobs.client import JobClient

NAME: Final = "word-count"
AGENT_RESOURCES: Final = "cpus:1;mem:1024;disk:1024"
"""Enough for two tasks at a time on each agent, since all share one machine."""
WAIT_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class Result:
    tasks: int
    failed: int
    tally: Tally
    expected_words: int
    failover: Failover
    counted_in_s: float

    @property
    def is_right(self) -> bool:
        return (
            not self.failed
            and self.tally.words == self.expected_words
            and self.tally.ran_exactly_once == self.tasks == len(self.tally.begun)
        )


async def run_demo(folder: Path, console: Console) -> Result:
    """Run the demo and return its result. The caller must stop the cluster."""
    console.print("starting [b]3 masters[/b] and [b]3 agents[/b] ...")
    cluster = await bring_up(folder, masters=3, agents=3, resources=AGENT_RESOURCES)
    leader = await leader_of(cluster, WAIT_S)
    console.print(f"ready; [b]{leader.id}[/b] leads: http://{leader.http}/metrics")
    packages = packages_of_standard_library()
    ledger = folder / "words.ledger"
    began_s = time.monotonic()
    async with JobClient(cluster.master_addresses, WAIT_S) as client:
        await client.submit(word_count(packages, ledger))
    # No client is connected from here on; the masters do the rest.
    console.print(
        f"submitted a job that counts the words of Python's standard library: "
        f"{len(packages)} packages, one task for each"
    )
    with _progress(console) as progress:
        bar = progress.add_task("counting", total=len(packages))

        def show(shown: jobs_pb2.ShowJobReply) -> None:
            job = shown.job
            progress.update(
                bar, completed=job.done, description=f"counting ({job.running} running)"
            )

        async with asyncio.timeout(WAIT_S), JobClient(cluster.master_addresses, WAIT_S) as client:
            while (shown := await client.show(NAME)).job.done < len(packages) // 2:
                show(shown)
                await asyncio.sleep(0.02)
            running = (await client.show(NAME)).job.running
            console.print(f"[b red]kill -9 {leader.id}[/b red], the leader, with {running} running")
            failover = await fail_over(cluster, leader)
            console.print(f"[b green]{failover.leader} leads[/b green]")
            ended = await client.wait(NAME, show)
    counted_in_s = time.monotonic() - began_s
    expected = await asyncio.to_thread(count_locally, packages)
    tally, failed = read_tally(ledger), ended.job.failed
    return Result(len(packages), failed, tally, expected, failover, counted_in_s)


def _progress(console: Console) -> Progress:
    return Progress(
        TextColumn("{task.description}"),
        BarColumn(),
        MofNCompleteColumn(),
        TimeElapsedColumn(),
        console=console,
    )


def word_count(packages: Sequence[Package], ledger: Path) -> dict[str, Any]:
    """Return the job description. Its instances append their results to the ledger."""
    # -I -S: the script needs only the standard library, and starts faster.
    program = [sys.executable, "-I", "-S", str(Path(count_words.__file__))]
    directory, name = '"${TRIMAST_ITEM#* }"', '"${TRIMAST_ITEM%% *}"'
    return {
        "name": NAME,
        "command": f"exec {shlex.join(program)} {directory} {shlex.quote(str(ledger))} {name}",
        "items": [f"{package.name} {package.directory}" for package in packages],
        "cpus": 0.5,
        "memory": 32,
    }
