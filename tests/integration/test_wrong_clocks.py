"""Clocks of masters and agents are wrong, and operators do what docs/guides/runbook.md says."""

import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.faults.clocks import Clocks, needs_clocks
from trimast.cli.errors import Failed
from trimast.cli.machines import directories
from trimast.cli.machines.startup import start

pytestmark = [pytest.mark.long, needs_clocks]

HALF_A_DAY_S = 43_200
A_SEASON_S = 100 * 86_400
"""Longer than any certificate is valid."""


class Site:
    """A cluster of three masters and an agent, each with a clock of its own."""

    def __init__(self, directory: Path) -> None:
        self.clocks = Clocks(directory)
        self.cluster = JoinedCluster(directory)

    def set_up(self) -> None:
        with self.clocks.of("machine-1"):
            for_masters, for_agents = TOKEN.findall(self.cluster.set_up("init"))
        for number, token in enumerate((for_masters, for_masters, for_agents), 2):
            with self.clocks.of(f"machine-{number}"):
                self.cluster.set_up("join", token)

    def start(self, machine: Path, kind: str = "master") -> None:
        with self.clocks.of(machine.name):
            start(directories.machine(machine, kind))

    def rows(self, *what: str) -> list[dict[str, object]]:
        found: list[dict[str, object]] = json.loads(self.cluster.run(*what, "--json"))
        return found

    def all_masters_work(self) -> bool:
        return [row["state"] for row in self.rows("masters")].count("following") == 2


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("clocks"))
    try:
        site.set_up()
        site.cluster.run("submit", "--name", "lasting", "--", "sleep", "600")
        assert eventually(lambda: "running" in site.cluster.run("tasks", "--json"))
        yield site
    finally:
        site.cluster.close()


def just_before_a_minute(ahead_s: int) -> int:
    """About so much ahead, such that a schedule of every minute is due in two seconds."""
    return ahead_s + 58 - round(time.time() + ahead_s) % 60


def test_work_goes_on_while_the_leaders_clock_is_wrong_and_after_it(site: Site) -> None:
    before = site.rows("tasks")
    site.cluster.run("submit", "--name", "minutely", "--cron", "* * * * *", "--", "true")
    leader = site.cluster.leader()

    def runs() -> set[str]:
        names = (str(row["name"]) for row in site.rows("jobs", "--completed"))
        return {name for name in names if name.startswith("minutely@")}

    site.clocks.set(leader.name, just_before_a_minute(HALF_A_DAY_S))
    assert eventually(lambda: any(age_s(name) < -HALF_A_DAY_S / 2 for name in runs()))
    assert site.cluster.run("run", "--", "echo", "ahead") == "ahead\n"
    known = runs()
    site.clocks.set(leader.name, just_before_a_minute(0))
    assert eventually(lambda: any(abs(age_s(name)) < 120 for name in runs() - known), within_s=20)
    site.clocks.set(leader.name, 0)
    assert site.cluster.run("run", "--", "echo", "right") == "right\n"
    assert (leader / "master" / "log").read_text().count("clock_stepped") == 2
    site.cluster.run("job", "cancel", "minutely")
    assert [row for row in site.rows("tasks") if row in before] == before


def test_a_token_keeps_its_lifetime_when_the_masters_restart_with_wrong_clocks(site: Site) -> None:
    def minutes_left() -> int:
        rows = site.rows("access")
        [row] = [row for row in rows if row["kind"] == "token" and "late" in row.values()]
        hours, _, minutes = str(row["valid_for"]).removesuffix("m").partition("h")
        return 60 * int(hours) + int(minutes)

    site.cluster.run("token", "user", "late")
    before = minutes_left()
    masters = site.cluster.machines[:3]
    for master in masters:
        site.clocks.set(master.name, HALF_A_DAY_S)
        site.cluster.kill(master)
        site.start(master)
        assert eventually(site.all_masters_work)
    assert before - 2 <= minutes_left() <= before
    for master in masters:
        site.clocks.set(master.name, 0)
    assert before - 2 <= minutes_left() <= before


def age_s(run: str) -> float:
    due = time.strptime(run.partition("@")[2], "%Y-%m-%dT%H:%MZ")
    return time.time() - time.mktime(due) + time.timezone


def test_a_master_returns_after_its_clock_was_months_ahead(site: Site) -> None:
    """It has signed a certificate for itself that is not valid yet."""
    leader = site.cluster.leader()
    victim = next(each for each in site.cluster.machines[:3] if each != leader)
    site.clocks.set(victim.name, A_SEASON_S)
    site.cluster.kill(victim)
    site.start(victim)
    assert eventually(lambda: "tls_certificate_expired" in (victim / "master" / "log").read_text())
    assert not site.all_masters_work()
    site.clocks.set(victim.name, 0)
    assert eventually(site.all_masters_work, within_s=90)


def test_a_master_whose_clock_is_months_behind_says_so(site: Site) -> None:
    leader = site.cluster.leader()
    victim = next(each for each in site.cluster.machines[:3] if each != leader)
    site.clocks.set(victim.name, -A_SEASON_S)
    site.cluster.kill(victim)
    with pytest.raises(Failed, match="the clock here says"):
        site.start(victim)
    site.clocks.set(victim.name, 0)
    site.start(victim)
    assert eventually(site.all_masters_work)


def test_an_agent_returns_to_its_tasks_after_its_clock_was_months_behind(site: Site) -> None:
    before = site.rows("tasks")
    agent = site.cluster.machines[3]
    site.clocks.set(agent.name, -A_SEASON_S)
    site.cluster.kill(agent, "agent")
    site.start(agent, "agent")
    assert eventually(
        lambda: "certificate is not yet valid" in (agent / "agent" / "log").read_text()
    )
    site.clocks.set(agent.name, 0)
    assert eventually(lambda: site.rows("agents")[0]["state"] == "active")
    assert site.rows("tasks") == before
    assert site.cluster.run("run", "--", "echo", "again") == "again\n"
