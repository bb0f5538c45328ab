"""Profiles the memory of a master, in bytes for each task, agent and TLS connection.

python -m tests.bench.scale.memory_profile [--agents 500] [--sites 15] [--tls-only]
    [--grpc grpc.tsi.max_frame_size=16384] [--trim-seconds 1]

Real masters are measured before and after simulated agents connect. Tracing disturbs the heap, so
compare resident sizes without `--sites`. The masters inherit variables such as MALLOC_ARENA_MAX.
"""

import argparse
import asyncio
import json
import os
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.bench.scale import memory_probe
from tests.bench.scale.masters import Masters, start_masters
from tests.bench.scale.memory_probe import REPORT_SIGNAL, SITE_PREFIX
from tests.bench.scale.simulators import Simulator
from trimast.net.server.open_files import raise_open_files_limit

TASKS_AN_AGENT: Final = 20
_PATIENCE_S: Final = 120.0

Figures = dict[str, float]


@dataclass(frozen=True, slots=True)
class Profile:
    """The memory of one cluster.

    Attributes:
        at_rest: A follower before any agent has connected.
        standby, linked: What each agent adds to a follower, and to the leader.
    """

    at_rest: Figures
    standby: Figures
    linked: Figures


def _install_probe(directory: Path, options: argparse.Namespace) -> None:
    """Make all masters that this process starts load the probe."""
    pairs = (option.split("=") for option in options.grpc)
    grpc_options = {name: int(value) for name, value in pairs}
    arguments = (str(directory), grpc_options, options.sites > 0, options.trim_seconds)
    (directory / "sitecustomize.py").write_text(
        "import sys\n"
        "if 'trimast.master' in sys.orig_argv:\n"
        f"    from {memory_probe.__name__} import install\n"
        f"    install{arguments!r}\n"
    )
    paths = filter(None, [str(directory), os.environ.get("PYTHONPATH")])
    os.environ["PYTHONPATH"] = os.pathsep.join(paths)


async def _measure(directory: Path, masters: Masters, master_id: str) -> Figures:
    pid = masters.pid(master_id)
    report = directory / f"{pid}.json"
    report.unlink(missing_ok=True)
    os.kill(pid, REPORT_SIGNAL)
    async with asyncio.timeout(_PATIENCE_S):
        while not report.exists():  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    return dict(json.loads(report.read_text()))


async def _profile(directory: Path, agents: int, tasks_an_agent: int, *, has_tls: bool) -> Profile:
    masters = await start_masters(
        Path(tempfile.mkdtemp(dir=directory)),
        tasks=agents * tasks_an_agent,
        tasks_an_agent=tasks_an_agent,
        frameworks=1,
        has_tls=has_tls,
    )
    try:
        leader = await masters.leader(_PATIENCE_S)
        assert leader is not None
        follower_id = min({master.id for master in masters.cluster.masters} - {leader.master_id})
        follower_before = await _measure(directory, masters, follower_id)
        leader_before = await _measure(directory, masters, leader.master_id)
        async with Simulator(
            "agents",
            f"--masters={masters.addresses}",
            f"--agents={agents}",
            f"--tasks-an-agent={tasks_an_agent}",
            "--frameworks=1",
            *masters.agent_options,
        ) as simulator:
            if not await simulator.until(lambda told: told["complete_s"] is not None, _PATIENCE_S):
                raise TimeoutError(f"{agents} agents did not register in {_PATIENCE_S:g} s")
            await masters.until_agents_wait(agents)
            follower_after = await _measure(directory, masters, follower_id)
            last_leader = await masters.leader()
            if last_leader is None or last_leader.epoch != leader.epoch:
                raise RuntimeError("the leader has changed: try again with fewer agents")
            leader_after = await _measure(directory, masters, leader.master_id)
    finally:
        await masters.stop()
    return Profile(
        at_rest=follower_before,
        standby=_growth(follower_before, follower_after, agents),
        linked=_growth(leader_before, leader_after, agents),
    )


def _growth(before: Figures, after: Figures, count: int) -> Figures:
    return {name: (size - before.get(name, 0)) / count for name, size in after.items()}


def _show(title: str, figures: Figures, sites_max: int) -> None:
    totals = [name for name in figures if not name.startswith(SITE_PREFIX)]
    sites = sorted(figures.keys() - totals, key=figures.__getitem__, reverse=True)
    print(title)
    for name in totals + sites[:sites_max]:
        print(f"{figures[name]:12,.1f}  {name}", flush=True)


async def _compare(directory: Path, options: argparse.Namespace) -> None:
    agents = options.agents
    secure = await _profile(directory, agents, TASKS_AN_AGENT, has_tls=True)
    _show("an agent in standby, with TLS", secure.standby, options.sites)
    _show("a linked agent, with TLS", secure.linked, options.sites)
    if options.tls_only:
        return
    plain = await _profile(directory, agents, TASKS_AN_AGENT, has_tls=False)
    _show("an agent in standby", plain.standby, options.sites)
    _show("a linked agent", plain.linked, options.sites)
    _show("TLS on a connection", _growth(plain.standby, secure.standby, 1), options.sites)
    sparse = await _profile(directory, agents, 1, has_tls=False)
    more_tasks = agents * (TASKS_AN_AGENT - 1)
    _show("a task", _growth(sparse.at_rest, plain.at_rest, more_tasks), options.sites)
    _show("the process, with an almost empty registry", sparse.at_rest, options.sites)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--agents", type=int, default=500)
    parser.add_argument("--sites", type=int, default=0, help="number of allocation sites to show")
    parser.add_argument("--tls-only", action="store_true", help="run one cluster instead of three")
    parser.add_argument("--grpc", action="append", default=[], metavar="OPTION=NUMBER")
    parser.add_argument("--trim-seconds", type=float, default=0.0, help="interval of malloc_trim")
    options = parser.parse_args()
    raise_open_files_limit()
    with tempfile.TemporaryDirectory(prefix="trimast-profile-") as name:
        _install_probe(Path(name), options)
        asyncio.run(_compare(Path(name), options))


if __name__ == "__main__":
    main()
