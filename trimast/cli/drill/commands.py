"""`trimast drill` and `trimast kill-leader`: cause faults, and verify that no work is affected."""

import asyncio
import json
import math
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, Final

import click
from msgspec.structs import asdict

from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.drill.agent_drill import AgentDrill
from trimast.cli.drill.leader_drill import LeaderDrill, fetch_drills
from trimast.cli.drill.rounds import Drill, Round
from trimast.cli.errors import Failed, InvalidUsage, SignalReceived, cli_errors, run_async
from trimast.cli.local.commands import kill_local_leader, local_cluster_errors
from trimast.cli.output import json_option, print_rows
from trimast.local.lifecycle import bring_down, bring_up
from trimast.model.canary import Damage
from trimast.model.drills import DRILLS_PATH, DURATIONS_S, TASKS_DEFAULT, TASKS_MAX, DrillRow
from trimast.model.units import format_timestamp
from trimast.net.drill import DURATION_BOUNDS_S, KINDS, TimedFault

TEMPORARY_CLUSTER_RESOURCES: Final = "cpus:4;mem:2048;disk:1024"
COLUMNS: Final = ("began", "kind", "by", "stage", "target", "committed_ms", "recovery_ms", "detail")


@dataclass(frozen=True, slots=True)
class Options:
    target: Target
    yes: bool
    as_json: bool
    times: int = 1
    tasks: int = TASKS_DEFAULT
    role: str | None = None
    temporary: bool = False


_yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


def _drill_options(command: Callable[..., Any]) -> Callable[..., Any]:
    command = masters_options(json_option(command))
    for option in (
        click.option(
            "--temporary", is_flag=True, help="Drill a new local cluster, and delete it afterwards."
        ),
        _yes_option,
        click.option("--role", help="Role of the canary jobs, for clusters with quotas."),
        click.option(
            "--tasks",
            type=click.IntRange(1, TASKS_MAX),
            default=TASKS_DEFAULT,
            show_default=True,
            help="Number of instances of each canary job.",
        ),
        click.option(
            "--times",
            type=click.IntRange(1, 10_000),
            default=1,
            show_default=True,
            help="Number of rounds. The cluster recovers completely between them.",
        ),
    ):
        command = option(command)
    return command


def _seconds_option[CommandT: Callable[..., object]](
    fault: TimedFault,
) -> Callable[[CommandT], CommandT]:
    return click.option(
        "--seconds",
        type=click.IntRange(*DURATION_BOUNDS_S[fault]),
        default=DURATIONS_S[KINDS[fault]],
        show_default=True,
        help="Duration of the fault. It ends by itself, even if this command is killed.",
    )


@click.group()
def drill() -> None:
    """Cause faults in your cluster, and verify that no work is lost or duplicated."""


@drill.command("kill-leader")
@_drill_options
def drill_kill_leader(**options: Any) -> None:
    """Kill the leading master (kill -9), and wait until its supervisor has restarted it.

    The cluster refuses unless all masters are ready. Exits with 0 only if the canary jobs prove
    that nothing was lost, duplicated or restarted.
    """
    _drill_leader(Options(**options))


@drill.command("freeze-leader")
@_seconds_option(TimedFault.FREEZE)
@_drill_options
def freeze_leader(seconds: int, **options: Any) -> None:
    """Freeze the leading master (SIGSTOP) for some seconds. Otherwise like kill-leader."""
    _drill_leader(Options(**options), TimedFault.FREEZE, seconds)


@drill.command("stall-disk")
@_seconds_option(TimedFault.STALL_DISK)
@_drill_options
def stall_disk(seconds: int, **options: Any) -> None:
    """Let the disk syncs of the leading master hang for some seconds.

    The leader must transfer its leadership by itself. Otherwise like kill-leader.
    """
    _drill_leader(Options(**options), TimedFault.STALL_DISK, seconds)


@drill.command("isolate-leader")
@_seconds_option(TimedFault.ISOLATE)
@_drill_options
def isolate_leader(seconds: int, **options: Any) -> None:
    """Partition the leading master from the other masters for some seconds.

    Agents and clients still reach it, and must move to the new leader. Otherwise like kill-leader.
    """
    _drill_leader(Options(**options), TimedFault.ISOLATE, seconds)


@drill.command("kill-agent")
@click.option(
    "--with-launcher",
    is_flag=True,
    help="Also kill the agent's launcher, the parent process of its tasks.",
)
@_drill_options
def kill_agent(with_launcher: bool, **given: Any) -> None:
    """Kill a random agent of a local cluster (kill -9), and restart it."""
    options = Options(**given)
    new_drill = partial(
        AgentDrill,
        rounds=options.times,
        tasks=options.tasks,
        role=options.role,
        with_launcher=with_launcher,
    )
    _run(options, new_drill)


@drill.command("list")
@masters_options
@json_option
def list_drills(target: Target, as_json: bool) -> None:
    """List the latest drills of the leader, including those of `drill_schedule`."""
    with cli_errors():
        drills = fetch_drills(resolve_masters(target))
    rows = [asdict(row) | {"began": format_timestamp(row.began_at_ms)} for row in drills]
    columns = DrillRow.__struct_fields__ if as_json else COLUMNS
    print_rows(rows, columns, as_json=as_json, empty_message="no drills")


@drill.command()
@masters_options
def acknowledge(target: Target) -> None:
    """Confirm that you have seen a failed drill, so that the scheduled drills resume."""
    with cli_errors(), resolve_masters(target, waits=True).api() as api:
        failed = api.get(DRILLS_PATH)["summary"]["failed"]
        api.write("POST", f"{DRILLS_PATH}/acknowledge")
    if failed is None:
        click.echo("no failed drill was waiting")
    else:
        click.echo(f"acknowledged the failure of {failed['kind']}: {failed['detail']}")


@click.command("kill-leader")
@_yes_option
@masters_options
@json_option
def kill_leader(**given: Any) -> None:
    """Kill the leading master (kill -9).

    In a cluster from `trimast up`, it stays down until `trimast revive`. In any other cluster, this
    is one round of `trimast drill kill-leader`.
    """
    options = Options(**given)
    directory = resolve_masters(options.target).directory
    if directory is None:
        _drill_leader(options)
    else:
        kill_local_leader(directory, options.target.timeout_s, as_json=options.as_json)


def _drill_leader(options: Options, fault: TimedFault | None = None, duration_s: int = 0) -> None:
    new_drill = partial(
        LeaderDrill, fault=fault, duration_s=duration_s, tasks=options.tasks, role=options.role
    )
    _run(options, new_drill)


def _run(options: Options, new_drill: Callable[[Masters], Drill]) -> None:
    rounds: list[Round] = []
    with local_cluster_errors(), _choose_cluster(options) as masters:
        chosen = new_drill(masters)
        action = run_async(chosen.check)
        if options.times == 1:
            action += " once"
        else:
            action += f" {options.times} times"
        _confirm(action, is_confirmed=options.yes or options.temporary)
        run_async(lambda: _run_rounds(chosen, options.times, rounds))
    total = sum((result.damage for result in rounds), Damage())
    stages = {stage: [result.seconds[stage] for result in rounds] for stage in rounds[0].seconds}
    if options.as_json:
        print(json.dumps(_to_json(action, rounds, stages, total), indent=2))
    else:
        print(f"{action}: {len(rounds)} of {options.times} rounds done")
        for stage, values in stages.items():
            p50_s = median(values)
            p99_s = nearest_rank(values, 0.99)
            print(f"  time to {stage:8}  p50 {p50_s:.3f} s   p99 {p99_s:.3f} s")
        print(f"  tasks {total}")
    if total:
        raise Failed(f"tasks were affected: {total}; see: trimast jobs --completed")


@contextmanager
def _choose_cluster(options: Options) -> Iterator[Masters]:
    if not options.temporary:
        yield resolve_masters(options.target, waits=True)
        return
    if options.target.cluster or options.target.master or options.target.directory:
        raise InvalidUsage("--temporary cannot be combined with --cluster, --master or --dir")
    directory = Path(tempfile.mkdtemp(prefix="trimast-drill-"))
    try:
        run_async(lambda: bring_up(directory, agents=3, resources=TEMPORARY_CLUSTER_RESOURCES))
        try:
            yield resolve_masters(replace(options.target, directory=directory), waits=True)
        finally:
            bring_down(directory)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def _confirm(action: str, *, is_confirmed: bool) -> None:
    if is_confirmed:
        click.echo(f"This drill will {action}.", err=True)
    elif not sys.stdin.isatty():
        raise InvalidUsage(f"this drill would {action}; without a terminal, confirm it with --yes")
    elif not click.confirm(f"This drill will {action}. Continue?", err=True):
        raise Failed("the drill was not confirmed, so nothing was done")


async def _run_rounds(chosen: Drill, times: int, rounds: list[Round]) -> None:
    """Run the rounds until one affects a task, and clean up whatever happens."""
    task = asyncio.current_task()
    is_terminated = asyncio.Event()
    assert task is not None

    def terminate() -> None:
        is_terminated.set()
        task.cancel()

    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:
            asyncio.get_running_loop().add_signal_handler(number, terminate)
    try:
        while len(rounds) < times and not any(result.damage for result in rounds):
            rounds.append(await chosen.run_round())
            click.echo(_format_round(len(rounds), rounds[-1]), err=True)
    except asyncio.CancelledError:
        if is_terminated.is_set():
            raise SignalReceived from None
        raise
    finally:
        await chosen.close()


def _format_round(number: int, done: Round) -> str:
    times = "  ".join(f"{stage} {value:.3f} s" for stage, value in done.seconds.items())
    return f"{number:4}  {done.target}  {times}  tasks {done.damage}"


def _to_json(
    action: str, rounds: Sequence[Round], stages: dict[str, list[float]], total: Damage
) -> dict[str, Any]:
    summary: dict[str, float] = asdict(total)
    for stage, values in stages.items():
        summary[f"{stage}_p50_s"] = round(median(values), 6)
        summary[f"{stage}_p99_s"] = nearest_rank(values, 0.99)
    rows = [
        {
            "target": result.target,
            **{f"{stage}_s": value for stage, value in result.seconds.items()},
            **asdict(result.damage),
        }
        for result in rounds
    ]
    return {"drill": action, "rounds": rows, "summary": summary}


def nearest_rank(values: Sequence[float], part: float) -> float:
    """Return the nearest-rank percentile, which the fraction `part` of values do not exceed."""
    return sorted(values)[max(0, math.ceil(part * len(values)) - 1)]
