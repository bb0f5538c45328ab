"""A bad night: everything that fails in a year fails within minutes, and an operator repairs it.

A master's disk is damaged, an agent's machine is lost, a schedule is due while no master leads, and
the leader's disk fills up. The operator knows only docs/runbook.md and the pages that it links to.

`pytest -s -m long tests/integration/test_incident_drill.py` prints what was seen and done. Alerts
need Prometheus; they fire at once instead of after minutes.
"""

import json
import os
import re
import shutil
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.integration.joined_cluster import TOKEN, JoinedCluster, until
from tests.integration.small_disks import fill_up, free_space, needs_small_disks, small_disk
from tests.integration.test_dashboards import Prometheus, prometheus
from trimast.cli.cluster.prometheus import RULES
from trimast.cli.machines import directories
from trimast.cli.machines.startup import start

pytestmark = [pytest.mark.long, pytest.mark.timeout(600), needs_small_disks]

DISK_MIB = 700
AGENTS = 3
PROBLEM = re.compile(r"Z (warning|error|critical) |^trimast ")


class Night:
    """Three masters with small disks and three agents. Prints a transcript."""

    def __init__(self, directory: Path) -> None:
        self.cluster = JoinedCluster(directory)
        self.masters: list[Path] = []
        self.agents: list[Path] = []
        self.server: Prometheus | None = None

    def begin(self) -> None:
        for_masters, for_agents = TOKEN.findall(self.cluster.set_up("init", "--cluster", "prod"))
        for token in (for_masters, for_masters, *[for_agents] * AGENTS):
            self.cluster.set_up("join", token)
        self.masters, self.agents = self.cluster.machines[:3], self.cluster.machines[3:]

    # What an operator sees and does

    def happens(self, what: str) -> None:
        say(f"\n=== {what}")

    def does(self, why: str, act: Callable[[], object]) -> None:
        say(f"--- {why}")
        act()

    def runs(self, *arguments: str) -> str:
        out = self.cluster.run(*arguments)
        say(f"$ trimast {' '.join(arguments)}\n{out}")
        return out

    def sees(self, *arguments: str, is_so: Callable[[str], bool]) -> None:
        """Repeats a command until its output is as expected, and prints the last one."""
        assert until(lambda: is_so(self.cluster.run(*arguments)))
        self.runs(*arguments)

    def is_alerted(self, *names: str) -> None:
        if self.server is None:
            return
        assert until(lambda: set(names) <= self.firing().keys()), self.firing()
        for name, summary in sorted(self.firing().items()):
            say(f"!!! {name}: {summary}")

    def firing(self) -> dict[str, str]:
        assert self.server is not None
        alerts = self.server.get("alerts")["alerts"]
        return {each["labels"]["alertname"]: each["annotations"]["summary"] for each in alerts}

    def reads_log(self, machine: Path, kind: str = "master", lines: int = 3) -> str:
        last = (machine / kind / "log").read_text().splitlines()[-lines:]
        say("\n".join([f"$ tail {machine.name}/{kind}/log", *last]))
        return "\n".join(last)

    def reads_problems(self) -> None:
        """All warnings and errors of the night."""
        for path in sorted(self.cluster.directory.glob("machine-*/*/log")):
            say(f"$ grep -E 'warning|error|critical' {path.relative_to(self.cluster.directory)}")
            say("\n".join(line for line in path.read_text().splitlines() if PROBLEM.search(line)))

    def rows(self, *what: str) -> list[dict[str, Any]]:
        found: list[dict[str, Any]] = json.loads(self.cluster.run(*what, "--json"))
        return found

    def is_healthy(self) -> bool:
        masters = [(row["state"], row["disk"]) for row in self.rows("masters")]
        return sorted(masters) == [("following", "ok"), ("following", "ok"), ("leading", "ok")]


def say(text: str) -> None:
    print(text, flush=True)  # noqa: T201 - the transcript


@pytest.fixture
def night(tmp_path: Path) -> Iterator[Night]:
    night = Night(tmp_path / "site")
    with ExitStack() as stack:
        for number in (1, 2, 3):
            disk = night.cluster.directory / f"machine-{number}"
            stack.enter_context(small_disk(disk, DISK_MIB))
        stack.callback(night.cluster.close)
        night.begin()
        if shutil.which("prometheus"):
            night.server = stack.enter_context(watching(night, tmp_path))
        yield night
        for agent in night.agents:
            os.kill(night.cluster.pid(agent, "agent"), signal.SIGCONT)


def watching(night: Night, directory: Path) -> Any:
    """A Prometheus with the printed configuration, whose alerts do not wait."""
    rules = directory / "rules.yml"
    rules.write_text(re.sub(r"( for:) \w+", r"\1 0s", RULES.read_text()))
    settings = json.loads(night.cluster.run("prometheus"))
    settings["rule_files"] = [str(rules)]
    settings["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    return prometheus(directory / "prometheus", json.dumps(settings))


def test_a_bad_night(night: Night) -> None:
    cluster = night.cluster
    night.happens("Evening: a service, and a schedule")
    service = ("--service", "--count", "3", "--", "sleep", "100000")
    night.runs("submit", "--name", "web", *service)
    night.sees("jobs", is_so=lambda out: "running" in out)
    assert night.is_healthy()

    night.happens("A disk goes bad: a master dies, and does not start again")
    bad = night.masters[0]  # The worst choice: its settings name no other master.
    cluster.kill(bad)
    identity = bad / "master" / "data" / "identity"
    identity.write_bytes(identity.read_bytes().replace(b"disk", b"dusk"))
    night.is_alerted("TrimastMasterDown")
    night.sees("masters", is_so=lambda out: "unreachable" in out)
    with pytest.raises(Exception, match="Keep this directory, and start with an empty one"):
        start(directories.machine(bad, "master"))
    night.reads_log(bad, lines=1)
    data = bad / "master" / "data"
    night.does("keeps the directory, and starts with an empty one", lambda: data.rename(f"{data}-"))
    start(directories.machine(bad, "master"))
    night.sees("master", "list", is_so=lambda out: out.count(" yes ") == 3)
    assert until(night.is_healthy)

    night.happens("The machine of an agent is lost")
    gone = next(each for each in night.agents if cluster.address(each) in busy_hosts(night))
    # For all others, a frozen agent is the same as none. Its tasks can be ended after the test.
    os.kill(cluster.pid(gone, "agent"), signal.SIGSTOP)
    night.sees("agents", is_so=lambda out: "unreachable" in out)
    night.is_alerted("TrimastAgentUnreachable")
    [lost] = [row["id"] for row in night.rows("agents") if row["state"] == "unreachable"]
    night.runs("explain", "job", "web")
    night.runs("agent", "remove", str(lost))
    night.sees("tasks", is_so=lambda out: out.count("running") == 3 and str(lost) not in out)

    night.happens("Two masters lose power, and a schedule is due before they are back")
    due_s = 60 * (time.time() // 60 + (2 if time.time() % 60 > 40 else 1))
    at = time.strftime("%M %H * * *", time.gmtime(due_s))
    night.runs("submit", "--name", "report", "--cron", at, "--", "echo", "done")
    leader = cluster.leader()
    without_power = [leader, next(each for each in night.masters if each != leader)]
    for machine in without_power:
        cluster.kill(machine)
    night.is_alerted("TrimastNoLeader", "TrimastQuorumAtRisk")
    night.sees("masters", is_so=lambda out: "no leader" in out)
    assert until(lambda: time.time() > due_s + 1, or_s=120)
    for machine in without_power:
        start(directories.machine(machine, "master"))
    night.sees(
        "jobs", "--completed", is_so=lambda out: re.search(r"report@\S+ +done", out) is not None
    )
    night.runs("explain", "job", "report")

    night.happens("The disk of the leader fills up")
    full = cluster.leader()
    fill_up(full)
    night.is_alerted("TrimastMasterDiskNearlyFull")
    night.sees("masters", is_so=lambda out: "nearly full" in out)
    night.reads_log(full)
    assert cluster.run("run", "--", "echo", "meanwhile") == "meanwhile\n"
    night.does("frees space outside of the data directory", lambda: free_space(full))

    night.happens("Morning")
    assert until(night.is_healthy)
    night.runs("masters")
    night.runs("agents")
    night.runs("jobs", "--completed")
    night.reads_problems()
    jobs = [str(row["name"]) for row in night.rows("jobs", "--completed")]
    assert len([name for name in jobs if name.startswith("report@")]) == 1
    assert [row["state"] for row in night.rows("tasks")] == ["running"] * 3
    if night.server is not None:
        assert until(lambda: not night.firing().keys() - EXPECTED_IN_THE_MORNING), night.firing()


def busy_hosts(night: Night) -> set[str]:
    busy = {row["agent_id"] for row in night.rows("tasks")}
    return {str(row["hostname"]) for row in night.rows("agents") if row["id"] in busy}


EXPECTED_IN_THE_MORNING = {"TrimastTasksLost", "TrimastDiskFillsUp"}
"""They look back for a while."""
