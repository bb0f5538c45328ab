"""`trimast drill ...`: kills processes of a local cluster and measures the recovery."""

import asyncio
import dataclasses
import json
import shutil
import sys
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from trimast.cli.errors import Failed, InvalidUsage, run_async
from trimast.cli.local.commands import local_cluster_errors
from trimast.cli.local.drill_runner import (
    AgentTrial,
    Drill,
    DrillFailed,
    Trial,
    agent_summary_of,
    summary_of,
)
from trimast.local.cluster_file import ClusterFile, load
from trimast.local.lifecycle import bring_down, bring_up, cluster_in, default_directory

TASKS_DEFAULT = 6
TrialT = TypeVar("TrialT", Trial, AgentTrial)
TEMPORARY_CLUSTER_RESOURCES = "cpus:4;mem:2048;disk:1024"


@click.group()
def drill() -> None:
    """Kill processes of a local cluster and measure the recovery."""


directory_option = click.option(
    "--dir",
    "directory",
    type=click.Path(path_type=Path, file_okay=False),
    help="Directory of a running local cluster.  [default: the default cluster if it is "
    "running, else a temporary one]",
)
times_option = click.option("--times", type=click.IntRange(1, 10_000), default=5, show_default=True)
tasks_option = click.option(
    "--tasks",
    type=click.IntRange(1, 1_000),
    default=TASKS_DEFAULT,
    show_default=True,
    help="Number of long-running tasks that must survive.",
)
json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")


@drill.command("kill-leader")
@directory_option
@times_option
@tasks_option
@json_option
def kill_leader(directory: Path | None, times: int, tasks: int, as_json: bool) -> None:
    """Kill the leading master (kill -9) repeatedly.

    Measures the time from each kill until a new leader is elected, until it commits a write, and
    until a framework gets an offer. Counts lost, duplicated and restarted tasks, using the tasks'
    own records and the process list. Exits with 1 if there are any.
    """
    with local_cluster_errors():
        trials = run_async(
            lambda: _with_cluster(directory, times, tasks, Drill.trial, _line, masters_min=3)
        )
    _report(trials, summary_of(trials), _print_summary, as_json=as_json)


@drill.command("kill-agent")
@directory_option
@times_option
@tasks_option
@click.option(
    "--with-launcher",
    is_flag=True,
    help="Also kill the agent's launcher, the parent process of its tasks.",
)
@json_option
def kill_agent(
    directory: Path | None, times: int, tasks: int, with_launcher: bool, as_json: bool
) -> None:
    """Kill a random agent (kill -9) and restart it, repeatedly.

    Measures the time until the agent has reregistered, and counts lost, duplicated and restarted
    tasks like kill-leader.
    """

    def trial(drill: Drill) -> Awaitable[AgentTrial]:
        return drill.agent_trial(with_launcher=with_launcher)

    with local_cluster_errors():
        trials = run_async(
            lambda: _with_cluster(directory, times, tasks, trial, _agent_line, masters_min=1)
        )
    _report(trials, agent_summary_of(trials), _print_agent_summary, as_json=as_json)


def _report(
    trials: list[TrialT],
    summary: dict[str, Any],
    print_summary: Callable[[list[TrialT], dict[str, Any]], None],
    *,
    as_json: bool,
) -> None:
    if as_json:
        document: dict[str, Any] = {
            "trials": [dataclasses.asdict(trial) for trial in trials],
            "summary": summary,
        }
        print(json.dumps(document, indent=2))
    else:
        print_summary(trials, summary)
    lost, duplicated, restarted = summary["lost"], summary["doubled"], summary["restarted"]
    if lost or duplicated or restarted:
        raise Failed(
            f"tasks were affected: {lost} lost, {duplicated} duplicated, {restarted} restarted"
        )


async def _with_cluster(
    directory: Path | None,
    times: int,
    tasks: int,
    trial: Callable[[Drill], Awaitable[TrialT]],
    line: Callable[[int, TrialT], str],
    *,
    masters_min: int,
) -> list[TrialT]:
    known = load((directory or default_directory()).absolute())
    if directory is not None or (known is not None and known.alive):
        return await _drill(
            _require_running(directory or default_directory(), masters_min),
            times,
            tasks,
            trial,
            line,
        )
    own = Path(tempfile.mkdtemp(prefix="trimast-drill-"))
    try:
        click.echo(f"no local cluster is running; started one in {own}", err=True)
        cluster = await bring_up(own, resources=TEMPORARY_CLUSTER_RESOURCES)
        return await _drill(cluster, times, tasks, trial, line)
    finally:
        await asyncio.to_thread(bring_down, own)
        await asyncio.to_thread(shutil.rmtree, own, True)


def _require_running(directory: Path, masters_min: int) -> ClusterFile:
    with local_cluster_errors():
        cluster = cluster_in(directory)
    dead = [member.id for member in cluster.members if member not in cluster.alive]
    if not cluster.alive:
        raise InvalidUsage(f"the cluster in {directory} is stopped; start it: trimast up")
    if dead:
        raise InvalidUsage(f"{', '.join(dead)} not running; start them: trimast revive")
    if len(cluster.masters) < masters_min:
        raise InvalidUsage("this drill needs at least 3 masters")
    return cluster


async def _drill(
    cluster: ClusterFile,
    times: int,
    tasks: int,
    trial: Callable[[Drill], Awaitable[TrialT]],
    line: Callable[[int, TrialT], str],
) -> list[TrialT]:
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

    trials: list[TrialT] = []
    console = Console(file=sys.stderr)
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn())
    try:
        with Progress(*columns, console=console, transient=True) as progress:
            bar = progress.add_task("starting tasks", total=times)

            def show(text: str) -> None:
                progress.update(bar, description=text)

            async with Drill(cluster, tasks, show=show) as drill:
                while len(trials) < times:
                    trials.append(await trial(drill))
                    progress.advance(bar)
                    console.print(line(len(trials), trials[-1]))
    except DrillFailed as error:
        raise Failed(f"after {len(trials)} trials: {error}") from error
    return trials


def _line(number: int, trial: Trial) -> str:
    affected = trial.tasks_lost + trial.tasks_doubled + trial.tasks_restarted
    return (
        f"{number:4}  leader {trial.kill_to_leader_s:.3f} s  write {trial.kill_to_commit_s:.3f} s"
        f"  offer {trial.kill_to_offer_s:.3f} s  tasks affected {affected}"
    )


def _print_summary(trials: list[Trial], summary: dict[str, Any]) -> None:
    print(f"{len(trials)} leaders killed")
    for what in ("commit", "offer"):
        p50_s, p99_s = summary[f"{what}_p50_s"], summary[f"{what}_p99_s"]
        print(f"  kill to first {what:6}  p50 {p50_s:.3f} s   p99 {p99_s:.3f} s")
    _print_affected(summary)


def _agent_line(number: int, trial: AgentTrial) -> str:
    affected = trial.tasks_lost + trial.tasks_doubled + trial.tasks_restarted
    return f"{number:4}  back {trial.kill_to_back_s:.3f} s  tasks affected {affected}"


def _print_agent_summary(trials: list[AgentTrial], summary: dict[str, Any]) -> None:
    print(f"{len(trials)} agents killed")
    p50_s, p99_s = summary["back_p50_s"], summary["back_p99_s"]
    print(f"  kill to serving again  p50 {p50_s:.3f} s   p99 {p99_s:.3f} s")
    _print_affected(summary)


def _print_affected(summary: dict[str, Any]) -> None:
    print(f"  tasks lost {summary['lost']}, duplicated {summary['doubled']}", end="")
    print(f", restarted {summary['restarted']}")
