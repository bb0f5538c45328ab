"""The upgrade from the package of each release, with the commands of docs/guides/deploying.md."""

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.harness.cluster.joined_cluster import TOKEN
from tests.harness.machines import cache, guest
from tests.harness.machines.bed import Bed
from tests.harness.machines.cluster import join_command
from tests.harness.machines.host import copy_disk, mounted
from tests.harness.machines.machine import OUTSIDE, Machine
from tests.harness.releases import PREVIOUS_RELEASE
from tests.incident.documents import section
from tests.upgrade.scenario import MASTERS, run_upgrade
from tests.upgrade.workstation import Workstation
from trimast.model.version import VERSION

UPDATES: Final = section("guides/deploying", "Updates")


class Machines:
    """A `Deployment` on four machines.

    The first has a master and an agent, so the files of that agent are replaced while it runs.
    """

    drains_agents = False
    agents_can_mount = True

    def __init__(self, bed: Bed, package: Path, old_version: str) -> None:
        self.old_version = old_version
        self.test_host = bed.networks[0].address(1)
        self._bed = bed
        old_package = cache.released_package(old_version)
        shutil.copy(old_package, bed.outside / f"trimast_{old_version}_amd64.deb")
        shutil.copy(package, bed.outside / f"trimast_{VERSION}_amd64.deb")
        disk = bed.directory / "released.img"
        copy_disk(cache.disk(old_package), disk)
        with mounted(disk) as root:
            guest.configure(root)
        self._masters = [bed.add_container(disk) for _ in MASTERS]
        self._first = self._masters[0]
        self._agents = [self._first, bed.add_container(disk)]

    def install_old_release(self, workstation: Workstation) -> str:
        for machine in self._bed.machines:
            machine.variables["TRIMAST_RESOURCES"] = "cpus:8;mem:2048;disk:4000;ports:[31000-32000]"
            machine.boot()
        return self._form_cluster("trimast init --cluster prod")

    def run_on_first_master(self, command: str) -> str:
        return self._first.run(command)

    def upgrade_first_master(self) -> None:
        self._upgrade(self._first, "master")

    def roll_back_first_master(self) -> None:
        guide = section("guides/deploying", "Roll back a master")
        commands = guide.command("apt-get", HOST=self._first.address)
        commands = commands.replace(PREVIOUS_RELEASE, self.old_version)
        self._first.run(f"cd {OUTSIDE}\n{commands}")

    def kill_master(self, master_id: str) -> None:
        machine = self._masters[MASTERS.index(master_id)]
        machine.run("kill -KILL $(systemctl show --property=MainPID --value trimast-master)")

    def upgrade_masters(self) -> Iterator[int]:
        for upgraded, machine in enumerate(self._masters, start=1):
            self._upgrade(machine, "master")
            yield upgraded

    def upgrade_agent(self, number: int) -> None:
        self._upgrade(self._agents[number], "agent")

    def restore(self, backup: Path, key: str) -> str:
        for machine in self._masters:
            machine.run("systemctl disable --now trimast-master; rm -r /var/lib/trimast/master")
        shutil.copy(backup, self._bed.outside)
        guide = section("guides/backup-and-recovery", "Restore: all masters are lost")
        self._form_cluster(guide.command("--restore", KEY=key, FILE=f"{OUTSIDE}/{backup.name}"))
        return self._first.address

    def _form_cluster(self, init: str) -> str:
        printed = self._first.run(f"{init} --address {self._first.address}")
        master_token, agent_token = TOKEN.findall(printed)
        for machine in self._masters[1:]:
            machine.run(join_command(machine, master_token))
        for machine in self._agents:
            machine.run(join_command(machine, agent_token))
        return printed

    def _upgrade(self, machine: Machine, process: str) -> None:
        commands = UPDATES.command(f"trimast start {process}", HOST=machine.address)
        machine.run(f"cd {OUTSIDE}\n{commands}")


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("old_version", [PREVIOUS_RELEASE])
def test_work_continues_through_an_upgrade(bed: Bed, package: Path, old_version: str) -> None:
    run_upgrade(Machines(bed, package, old_version), bed.directory / "workstation")
