"""The commands of the README and the tutorial for several machines work as they are written."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import RECOVERY_KEY, TOKEN
from tests.incident.conditions import wait_until
from tests.incident.documents import DOCS, fill_in
from tests.incident.machines import Machine, Network, needs_machines
from tests.incident.monitoring import Monitoring

pytestmark = [pytest.mark.long, pytest.mark.timeout(300), *needs_machines]

PLACEHOLDERS = {"m": "MASTER_TOKEN", "a": "AGENT_TOKEN", "c": "USER_TOKEN"}


class Operator:
    """Types commands on the machines that their prompts name, and copies the printed secrets."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.machines: dict[str, Machine] = {}
        self._secrets: dict[str, str] = {}

    def run(self, name: str, command: str) -> str:
        if name not in self.machines:
            self.machines[name] = self.network.add_machine(name)
        output = self.machines[name].run(fill_in(command, **self._secrets)).out
        self._secrets |= {PLACEHOLDERS[each.split("-")[1]]: each for each in TOKEN.findall(output)}
        if key := RECOVERY_KEY.search(output):
            self._secrets["RECOVERY_KEY"] = key[0]
        return output


@pytest.fixture
def operator(tmp_path: Path, installed_wheel: Path) -> Iterator[Operator]:
    network = Network(tmp_path, installed_wheel)
    yield Operator(network)
    network.close()


def read_session(page: Path) -> list[tuple[str, str, str]]:
    """Return the machine, the command and the shown output of each line with a root prompt."""
    blocks = re.findall(r"```console\n(.*?)```", page.read_text(), re.DOTALL)
    return re.findall(r"^(\w+)# (.*)\n((?:(?!\w+# |\$ ).*\n)*)", "".join(blocks), re.MULTILINE)


def test_the_readme_deploys_drills_and_scrapes_a_quorum(operator: Operator) -> None:
    for machine, command, _ in read_session(DOCS.parent / "README.md"):
        operator.run(machine, command)
    assert len(operator.machines) == 4
    operator.run("m1", "trimast status && promtool check config prometheus.yml")


def test_the_tutorial_leads_to_a_monitored_quorum_with_a_backup(operator: Operator) -> None:
    for machine, command, shown in read_session(DOCS / "tutorials" / "production-quorum.md"):
        if "promtool query" in command:
            monitoring = Monitoring(operator.machines[machine], operator.network.shared)
            monitoring.start()
            wait_until(lambda: len(monitoring.query("up == 1", "instance")) == 4, "all are scraped")  # noqa: B023
        assert operator.run(machine, command).startswith(shown.partition("@")[0])
    operator.run("monitor", "trimast status")
