"""Random faults for a cluster whose machines each have a master and an agent."""

import time
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Final

from tests.harness.conditions import eventually
from tests.harness.machines.cluster import MachineCluster
from tests.harness.machines.host import mounted, run
from tests.harness.machines.machine import Machine

AGENT_REFUSED: Final = "systemctl show --property ExecMainStatus trimast-agent | grep =78"
"""A script that succeeds once the agent has exited because it is a copy."""
LOST_AFTER_S: Final = 5
_CLONE_LIFE_MAX_S: Final = 8
_AGENT_DIRECTORY: Final = "var/lib/trimast/agent"


def prepare_unattended_clone(clone: Machine, original: Machine) -> None:
    """Give the copied agent its new address, as a provisioning tool would, and disable a master."""
    with mounted(clone.disk) as root:
        settings = root / _AGENT_DIRECTORY / "settings.toml"
        settings.write_text(
            settings.read_text().replace(f'"{original.address}"', f'"{clone.address}"')
        )
        master = root / "etc/systemd/system/multi-user.target.wants/trimast-master.service"
        master.unlink(missing_ok=True)


class RandomFaults:
    """Injects one fault at a time. The seed decides the faults and their victims, but not races.

    A master is never cloned or rolled back, since Raft relies on what its disk has promised.
    """

    def __init__(self, cluster: MachineCluster, seed: int) -> None:
        self._cluster = cluster
        self._random = Random(seed)
        self._deck: list[Callable[[Machine], None]] = []
        self._clone = cluster.bed.add_container()
        self._saved_disks: dict[Machine, Path] = {}
        for machine in cluster.masters:
            self._power_cut(machine)
            self._recover()

    def inject(self) -> str:
        """Return a description of the fault, once all machines are in service again."""
        if not self._deck:
            # Drawing without replacement gives even a short run every kind of fault.
            self._deck = [
                self._reboot,
                self._power_cut,
                self._power_cut_of_all,
                self._power_cut_without_agent,
                self._long_outage,
                self._changed_memory,
                self._restored_disk,
                self._cloned_disk,
            ]
            self._random.shuffle(self._deck)
        fault = self._deck.pop()
        victim = self._random.choice(self._cluster.masters)
        description = f"{fault.__name__.lstrip('_')} at {victim}, leader {self._cluster.leader()}"
        # Short delays hit launches, and long ones hit exits.
        time.sleep(self._random.choice((0, 0.02, 0.1, 0.5, 1)))
        try:
            fault(victim)
            self._recover()
        except Exception as error:
            error.add_note(f"during the fault {description}")
            raise
        return description

    def _recover(self) -> None:
        for machine in self._cluster.masters:
            if not machine.is_on:
                machine.boot()
        for machine in self._cluster.masters:
            machine.wait_for_unit("trimast-master")
            self._cluster.wait_for_agent(machine)

    def _reboot(self, victim: Machine) -> None:
        victim.reboot()

    def _power_cut(self, victim: Machine) -> None:
        victim.cut_power()
        self._saved_disks[victim] = victim.save_disk()

    def _power_cut_of_all(self, victim: Machine) -> None:
        victim.cut_power()
        for machine in self._cluster.masters:
            if machine.is_on:
                machine.cut_power()

    def _power_cut_without_agent(self, victim: Machine) -> None:
        victim.run("systemctl stop trimast-agent")
        time.sleep(self._random.random())
        victim.cut_power()

    def _long_outage(self, victim: Machine) -> None:
        """Return at about the time when the leader gives up the machine's tasks."""
        victim.cut_power()
        time.sleep(LOST_AFTER_S + self._random.uniform(-2, 1))

    def _changed_memory(self, victim: Machine) -> None:
        victim.cut_power()
        victim.memory_mib = self._random.randint(1024, 2048)

    def _restored_disk(self, victim: Machine) -> None:
        victim.cut_power()
        with mounted(self._saved_disks[victim]) as old, mounted(victim.disk) as present:
            directories = (f"{old / _AGENT_DIRECTORY}/", present / _AGENT_DIRECTORY)
            run("rsync", "--archive", "--ignore-times", "--delete", *directories)

    def _cloned_disk(self, victim: Machine) -> None:
        self._clone.restore_disk(self._saved_disks[victim])
        prepare_unattended_clone(self._clone, victim)
        self._clone.boot()
        eventually(lambda: self._clone.try_run(AGENT_REFUSED).code == 0, _CLONE_LIFE_MAX_S)
        self._clone.cut_power()
