"""Installation, upgrade, removal and purge, with the real dpkg and rpm."""

import shutil
from pathlib import Path
from typing import Final

import pytest

from tests.harness.cluster.joined_cluster import TOKEN
from tests.harness.machines import cache
from tests.harness.machines.bed import Bed
from tests.harness.machines.cluster import MachineCluster
from tests.harness.machines.machine import OUTSIDE, Machine
from tests.harness.releases import PREVIOUS_RELEASE

INSTALL: Final = {
    "deb": "dpkg --force-unsafe-io --install",
    # rpm does not know Debian's packages.
    "rpm": "rpm --upgrade --nodeps",
}
REMOVE: Final = {"deb": "dpkg --remove trimast", "rpm": "rpm --erase trimast"}
ADD_VARIABLE: Final = "echo AWS_REGION=north >> /etc/trimast/agent.env"
SHOW_PIDS: Final = "systemctl show --property=MainPID --value"
BACKUPS: Final = "/var/lib/trimast/master/backups"


@pytest.fixture
def machine(bed: Bed) -> Machine:
    """Return a running machine without Trimast."""
    machine = bed.add_container()
    machine.boot()
    # The test bed may have added source files that the package does not know.
    machine.run("dpkg --purge trimast; rm -rf /opt/trimast")
    return machine


def install(bed: Bed, machine: Machine, package: Path, kind: str) -> None:
    """Install without standard input, so that any question fails."""
    shutil.copy(package.with_suffix(f".{kind}"), bed.outside / f"trimast.{kind}")
    machine.run(f"{INSTALL[kind]} {OUTSIDE}/trimast.{kind}")


def init_master(machine: Machine) -> str:
    """Return the command that makes the machine an agent too."""
    printed = machine.run(f"trimast init --address {machine.address}")
    return f"echo {TOKEN.findall(printed)[1]} | trimast join - --address {machine.address}"


def assert_agent_has_variable(machine: Machine) -> None:
    machine.run(f"grep -qz AWS_REGION=north /proc/$({SHOW_PIDS} trimast-agent)/environ")


@pytest.mark.parametrize("kind", list(INSTALL))
def test_settings_and_data_survive_a_restart_and_a_removal(
    bed: Bed, machine: Machine, package: Path, kind: str
) -> None:
    install(bed, machine, package, kind)
    assert machine.try_run("systemctl is-active trimast-master trimast-agent").code != 0
    machine.run(init_master(machine))
    machine.run(f"{ADD_VARIABLE}; trimast stop agent; trimast start")
    assert_agent_has_variable(machine)

    machine.run(REMOVE[kind])
    assert machine.try_run("systemctl is-active trimast-master trimast-agent").code != 0
    machine.run("test ! -e /opt/trimast; test -d /var/lib/trimast/master/data")
    machine.run("grep AWS_REGION /etc/trimast/agent.env*")


@pytest.mark.parametrize("kind", list(INSTALL))
def test_an_upgrade_asks_nothing_and_restarts_nothing(
    bed: Bed, machine: Machine, package: Path, kind: str
) -> None:
    install(bed, machine, cache.released_package(PREVIOUS_RELEASE), kind)
    join = init_master(machine)
    machine.run(ADD_VARIABLE)
    show_state = f"cat /etc/trimast/*.env; {SHOW_PIDS} trimast-master"
    before = machine.run(show_state)

    install(bed, machine, package, kind)
    assert machine.run(show_state) == before
    machine.run("trimast stop --force; trimast start")
    machine.run(f"trimast health --wait 60 {machine.address}:5050")
    machine.run(join)
    assert_agent_has_variable(machine)


def test_a_purge_leaves_nothing_of_its_own(cluster: MachineCluster) -> None:
    cluster.start()
    [master] = cluster.masters
    master.run("dpkg --purge trimast; test ! -e /var/lib/trimast; test ! -e /etc/trimast")
    assert master.try_run("getent passwd trimast").code != 0


@pytest.mark.parametrize("shared", [f"{OUTSIDE}/backups", "/srv/backups"], ids=["remote", "local"])
def test_a_purge_keeps_mounts_and_files_of_the_operator(
    cluster: MachineCluster, shared: str
) -> None:
    cluster.start()
    [master] = cluster.masters
    master.run(f"mkdir -p {shared}/empty {BACKUPS}; mount --bind {shared} {BACKUPS}")
    master.run(f"touch {shared}/other.backup /etc/trimast/cloud.sh")
    assert "kept what is mounted" in master.run("dpkg --purge trimast")
    master.run(f"ls {shared}/empty {shared}/other.backup /etc/trimast/cloud.sh")
    assert master.run("ls -A /var/lib/trimast/master") == "backups"


def test_the_journal_selects_warnings(cluster: MachineCluster) -> None:
    cluster.start(has_short_timeouts=True)
    [master] = cluster.masters
    cluster.add_agent().cut_power()
    show_warnings = "journalctl --unit trimast-master --priority warning --output cat"

    def levels() -> set[str]:
        return {line.partition(" ")[0] for line in master.run(show_warnings).splitlines()}

    cluster.wait_until(lambda: "warning" in levels(), "the master warns of the lost agent")
    assert "info" not in levels()
