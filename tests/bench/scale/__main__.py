"""Measures masters at full size: failover, declined offers, launches, watchers, idle agents,
memory.

python -m tests.bench.scale [PHASE …] [--agents 1000] [--frameworks 10] [--tasks 100000]

Runs three real masters, simulated agents with a gRPC connection each, and frameworks on the real
SDK, all on this machine. Each phase prints a JSON object, or one for each round.
"""

import argparse
import asyncio
import json
import shutil
import signal
import sys
import tempfile
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, Final

from tests.bench.other_build import AGAINST, checkouts
from tests.bench.scale.allocation import allocations
from tests.bench.scale.build_steps import AGENTS_PER_RACK
from tests.bench.scale.comparison import medians_of, ratios_of
from tests.bench.scale.event_streams import watching
from tests.bench.scale.failovers import Plan, failover
from tests.bench.scale.stalls import Stalls
from tests.bench.scale.submissions import jobs
from tests.bench.scale.workload import decline, idle, launches, memory, mesos_launches
from tests.harness.cluster.firewall import enter_new_network
from trimast.net.server.open_files import raise_open_files_limit

Results = AsyncIterator[dict[str, Any]]


def _sizes(options: argparse.Namespace, **defaults: float) -> dict[str, Any]:
    """What was given on the command line, and the rest from `defaults`."""
    given = {name: getattr(options, name) or default for name, default in defaults.items()}
    return {**given, "patience_s": options.patience_s}


def _disturbed(options: argparse.Namespace) -> dict[str, Any]:
    return {"kill_every_s": options.kill_every, "busy": options.busy}


async def _failover(directory: Path, options: argparse.Namespace) -> Results:
    sizes = _sizes(options, agents=1_000, frameworks=10, tasks=100_000, times=1)
    plan = Plan(
        **sizes,
        masters=options.masters,
        idle_s=options.seconds,
        has_tls=options.tls,
        cores=options.cores,
        hurries=options.hurry,
        interrupts=options.interrupt,
        vanishes=options.vanish,
    )
    medians = []
    with checkouts(options.against) as (this_build, *others):
        for position, build in enumerate([options.build or this_build, *others]):
            results = []
            async for result in failover(directory / str(position), plan, build):
                results.append(result)
                yield result
            medians.append(medians_of(results))
            yield {"build": build, "medians": medians[-1]}
    if others:
        yield {"ratios": ratios_of(*medians)}


async def _decline(directory: Path, options: argparse.Namespace) -> Results:
    yield await decline(directory, **_sizes(options, agents=1_000, frameworks=100, seconds=60.0))


async def _launches(directory: Path, options: argparse.Namespace) -> Results:
    sizes = _sizes(options, agents=1_000, tasks=20_000)
    for number in range(options.times or 1):
        yield await launches(
            directory / str(number), **sizes, **_disturbed(options), is_burst=False
        )


async def _mesos(directory: Path, options: argparse.Namespace) -> Results:
    sizes = _sizes(options, agents=1_000, tasks=3_000)
    yield await mesos_launches(directory, **sizes, **_disturbed(options))


async def _burst(directory: Path, options: argparse.Namespace) -> Results:
    yield await launches(directory, **_sizes(options, agents=1_000, tasks=10_000), is_burst=True)


async def _jobs(directory: Path, options: argparse.Namespace) -> Results:
    sizes = _sizes(options, agents=1_000, tasks=20_000)
    for number in range(options.times or 1):
        yield await jobs(directory / str(number), **sizes)


async def _idle(directory: Path, options: argparse.Namespace) -> Results:
    yield await idle(directory, **_sizes(options, agents=5_000, seconds=30.0))


async def _memory(directory: Path, options: argparse.Namespace) -> Results:
    yield await memory(directory, **_sizes(options, agents=1_000, frameworks=10, tasks=100_000))


async def _watching(directory: Path, options: argparse.Namespace) -> Results:
    sizes = _sizes(options, agents=1_000, tasks=5_000, watchers=50, times=3)
    yield await watching(directory, **sizes)


async def _allocation(_directory: Path, _options: argparse.Namespace) -> Results:
    for result in allocations():
        yield result


PHASES: Final[dict[str, Callable[[Path, argparse.Namespace], Results]]] = {
    "allocation": _allocation,
    "failover": _failover,
    "decline": _decline,
    "launches": _launches,
    "mesos": _mesos,
    "burst": _burst,
    "jobs": _jobs,
    "watching": _watching,
    "idle": _idle,
    "memory": _memory,
}


WHOLE: Final = ("recovered", "all_answered", "all_registered", "all_subscribed")
LOST: Final = (
    "lost",
    "missing",
    "ended",
    "ends",
    "duplicated",
    "killed",
    "unreachable",
    "leaders_lost",
)


async def bench(options: argparse.Namespace) -> bool:
    """Returns whether every phase has passed."""
    held, stalls = True, Stalls()
    watching = asyncio.create_task(stalls.watch())
    running = asyncio.current_task()
    assert running is not None
    # This ensures that masters and simulators are always stopped.
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, running.cancel)
    for phase in options.phases or PHASES:
        directory = Path(tempfile.mkdtemp(prefix="trimast-scale-", dir=options.dir))
        try:
            stalls.begin()
            async for result in PHASES[phase](directory, options):
                stalled_s = round(stalls.longest_s, 2)
                print(json.dumps({"phase": phase, **result, "stalled_s": stalled_s}), flush=True)
                stalls.begin()
                held = held and holds(result)
        except TimeoutError as error:
            print(json.dumps({"phase": phase, "failed": str(error)}), flush=True)
            held = False
        finally:
            shutil.rmtree(directory, ignore_errors=True)
    watching.cancel()
    return held


def holds(result: dict[str, Any]) -> bool:
    """No leadership and no task was lost, except by killed leaders."""
    is_whole = all(result.get(name, True) for name in WHOLE)
    return is_whole and result.get("leaders", 1) == 1 and not any(map(result.get, LOST))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("phases", nargs="*", metavar="PHASE", help=", ".join(PHASES))
    parser.add_argument("--agents", type=int, help="1000, and 5000 for idle")
    parser.add_argument("--frameworks", type=int, help="10, and 100 for decline")
    parser.add_argument(
        "--tasks", type=int, help="100000; for launches and jobs 20000, burst 10000, mesos 3000"
    )
    parser.add_argument("--watchers", type=int, help="open web pages; 50")
    parser.add_argument(
        "--times", type=int, help="rounds of failover, launches and jobs: 1; of watching: 3"
    )
    parser.add_argument(
        "--kill-every",
        type=float,
        metavar="SECONDS",
        help="in launches, mesos: kill the leader so often",
    )
    parser.add_argument(
        "--busy", type=int, default=0, help="in launches and mesos: cores with other work"
    )
    parser.add_argument(
        "--seconds",
        type=float,
        help="to measure: 60 for decline, 30 for idle; in failover: idle masters",
    )
    parser.add_argument("--patience-s", type=float, default=120.0, help="for each step")
    parser.add_argument("--tls", action="store_true", help="in failover: use certificates")
    parser.add_argument("--cores", type=float, help="in failover: throttle each master, as to 0.1")
    parser.add_argument(
        "--hurry",
        action="store_true",
        help="in failover: kill the next leader as soon as the previous one follows again",
    )
    parser.add_argument("--masters", type=int, default=3, help="in failover; 3")
    parser.add_argument(
        "--interrupt",
        action="store_true",
        help="in failover: kill every second leader while it reconciles; best with five masters",
    )
    parser.add_argument(
        "--vanish",
        action="store_true",
        help="in failover: finally drop all packets of some agents; needs root and iptables",
    )
    parser.add_argument("--build", metavar="DIR", help="in failover: use this checkout's masters")
    parser.add_argument("--against", metavar="BUILD", help=f"in failover: {AGAINST}")
    parser.add_argument(
        "--check", action="store_true", help="exit code 1 if a leader or a task was lost"
    )
    parser.add_argument("--dir", type=Path, default=Path("/var/tmp"))
    options = parser.parse_args()
    unknown = set(options.phases) - set(PHASES)
    if unknown:
        parser.error(f"no such phase: {', '.join(unknown)}; there are {', '.join(PHASES)}")
    if "failover" in options.phases and 0 < (options.agents or 0) < AGENTS_PER_RACK:
        parser.error(f"failover needs at least {AGENTS_PER_RACK} agents")
    if options.vanish:
        enter_new_network()
    raise_open_files_limit()
    try:
        held = asyncio.run(bench(options))
    except asyncio.CancelledError:
        sys.exit(143)  # The exit code in shells: 128 plus SIGTERM.
    if options.check and not held:
        sys.exit(1)


if __name__ == "__main__":
    main()
