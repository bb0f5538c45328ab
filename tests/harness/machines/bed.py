"""Creates the machines and networks of one test, and destroys them afterwards."""

import shutil
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import mkdtemp

from tests.harness.machines import cache, guest
from tests.harness.machines.cgroups import Cgroup
from tests.harness.machines.host import mounted
from tests.harness.machines.isolation import SCRATCH
from tests.harness.machines.machine import Container, Machine, VirtualMachine
from tests.harness.machines.network import Network


class Bed:
    """The machines of one test.

    Attributes:
        fresh_disk: Has the package installed, and has never booted.
        logs: Gets the console of each machine, with its journal.
        outside: The directory that containers see as `OUTSIDE`.
        networks: The first is the default.
    """

    def __init__(self, fresh_disk: Path, logs: Path, cgroup: Cgroup) -> None:
        self.fresh_disk = fresh_disk
        self.logs = logs
        self.machines: list[Machine] = []
        self.networks: list[Network] = []
        self._cgroup = cgroup
        self._cleanup = ExitStack()
        self.directory = Path(mkdtemp(dir=SCRATCH))
        self._cleanup.callback(shutil.rmtree, self.directory)
        self.outside = self.directory / "outside"
        self.outside.mkdir()
        self.add_network()

    def add_network(self) -> Network:
        network = Network(len(self.networks))
        network.create()
        self._cleanup.callback(network.destroy)
        self.networks.append(network)
        return network

    def add_container(self, disk: Path | None = None, networks: Sequence[Network] = ()) -> Machine:
        """Return a machine that is off. With the saved disk of another, it is a clone."""
        return self._add(Container, disk or self.fresh_disk, networks or self.networks[:1])

    def add_virtual_machine(self) -> Machine:
        machine = self._add(VirtualMachine, self.fresh_disk, self.networks[:1])
        with mounted(machine.disk) as root:
            guest.add_modules(root, cache.kernel())
        return machine

    def close(self) -> None:
        for machine in self.machines:
            if machine.is_on:
                self._cleanup.callback(machine.cut_power)
        self._cleanup.close()

    def _add(self, kind: type[Machine], disk: Path, networks: Sequence[Network]) -> Machine:
        number = len(self.machines) + 2  # Host 1 is the test process.
        machine = kind(number, networks, self.directory, self.logs, self._cgroup)
        machine.restore_disk(disk)
        self.machines.append(machine)
        return machine
