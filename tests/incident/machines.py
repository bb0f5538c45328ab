"""Machines on one network, each with its own network, mount, process and host name namespaces.

The namespaces have no names, and last only while a process reads from a pipe of the test. So no
process, interface or mount remains, even if the test is killed.
"""

import os
import shlex
import shutil
import subprocess
from pathlib import Path
from typing import Final

import psutil
import pytest

from tests.harness.clients.command import CommandResult
from tests.harness.faults.clocks import Clocks, needs_clocks

NETWORK: Final = "10.45.0"
SHARED: Final = "/mnt"
"""A directory that all machines and their tasks share with the test."""
COMMAND_TIMEOUT_S: Final = 300.0

needs_machines: Final = (
    needs_clocks,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can create namespaces"),
    pytest.mark.skipif(
        not all(map(shutil.which, ("ip", "prometheus", "prometheus-alertmanager"))),
        reason="needs the Debian packages iproute2, prometheus and prometheus-alertmanager",
    ),
)

_SWITCH: Final = """
ip link add switch type bridge
ip link set switch up
"""
# Agents on different machines would choose the same cgroups, so they get none. An empty /run hides
# the systemd of the host. Agents recognize a reboot by the boot id.
_BOOT: Final = """
hostname {name}
ip link set lo up
mount --bind {disk} /var/lib
mount --bind {disk}/etc /etc/prometheus
mount --bind {shared} {shared_mount}
mount -t tmpfs run /run
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
umount --recursive --lazy /sys/fs/cgroup || true
"""


def say(text: str) -> None:
    """Add to the transcript, which `pytest -s` shows."""
    print(text.rstrip(), flush=True)  # noqa: T201


class _Namespaces:
    """New namespaces, which a shell sets up and then keeps alive."""

    def __init__(self, unshare: list[str], script: str) -> None:
        self._process = subprocess.Popen(
            [*unshare, "bash", "-ec", f"{script}\necho ready\nread"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == b"ready\n"
        children = psutil.Process(self._process.pid).children()
        self.pid: int = children[0].pid if children else self._process.pid

    def close(self) -> None:
        self._process.communicate()


class Network:
    """The switch to which all machines are connected. It also keeps their disks."""

    def __init__(self, directory: Path, installation: Path) -> None:
        self.directory = directory
        self.installation = installation
        self.clocks = Clocks(directory)
        self.shared = directory / "shared"
        self.shared.mkdir()
        self.shared.chmod(0o1777)
        self.machines: list[Machine] = []
        self._last_host = 0
        self._namespaces = _Namespaces(["unshare", "--net", "--mount"], _SWITCH)
        self.enter = ["nsenter", "--target", str(self._namespaces.pid), "--net", "--mount"]

    def add_machine(self, name: str, *, clock_ahead_s: int = 0) -> Machine:
        machine = Machine(self, f"{name}-{len(self.machines) + 1}")
        self.machines.append(machine)
        self.clocks.set(machine.name, clock_ahead_s)
        machine.power_on()
        return machine

    def allocate_address(self) -> str:
        self._last_host += 1
        return f"{NETWORK}.{self._last_host}"

    def configure(self, script: str) -> None:
        subprocess.run([*self.enter, "bash", "-ec", script], check=True)

    def close(self) -> None:
        for machine in self.machines:
            machine.power_off()
        self._namespaces.close()


class Machine:
    """A machine whose /var/lib, with root's home, is a disk of 1 GiB that survives power loss."""

    def __init__(self, network: Network, name: str) -> None:
        self.name = name
        self.address = network.allocate_address()
        self.installation = network.installation
        self.environment: dict[str, str] = {}
        self._network = network
        self._disk = shlex.quote(str(network.directory / name))
        self._namespaces: _Namespaces | None = None
        network.configure(
            f"mkdir {self._disk}; mount -t tmpfs -o size=1g,mode=755 disk {self._disk}\n"
            f"mkdir {self._disk}/root {self._disk}/etc"
        )

    def power_on(self) -> None:
        shared = shlex.quote(str(self._network.shared))
        script = _BOOT.format(name=self.name, disk=self._disk, shared=shared, shared_mount=SHARED)
        unshare = ["unshare", "--net", "--mount", "--uts", "--pid", "--fork", "--mount-proc"]
        self._namespaces = _Namespaces([*self._network.enter, *unshare], script)
        hardware = f"02:00:00:00:00:{int(self.address.rpartition('.')[2]):02x}"
        self._network.configure(
            f"ip link add {self.name} type veth peer name eth0 address {hardware} "
            f"netns {self._namespaces.pid}; ip link set {self.name} master switch up"
        )
        self.read(f"ip address add {self.address}/24 dev eth0; ip link set eth0 up")

    def power_off(self) -> None:
        """Kill all processes. The cable goes first, so that no peer sees a connection close."""
        if self._namespaces is not None:
            self._network.configure(f"ip link delete {self.name}")
            self._namespaces.close()
            self._namespaces = None

    def set_clock(self, ahead_s: int) -> None:
        self._network.clocks.set(self.name, ahead_s)

    def run(self, command: str, *, code: int | None = 0) -> CommandResult:
        """Run a shell command as root, add it to the transcript, and check its exit code."""
        result = self.try_to_run(command)
        say(f"{self.name}# {command}\n{result.out}{result.err}")
        assert code in (None, result.code), f"{command}: {result}"
        return result

    def read(self, command: str) -> str:
        """Return the output of a command that is not a step of the operator."""
        result = self.try_to_run(command)
        assert result.code == 0, f"{command}: {result}"
        return result.out

    def try_to_run(self, command: str) -> CommandResult:
        assert self._namespaces is not None, f"{self.name} has no power"
        enter = ["nsenter", "--target", str(self._namespaces.pid), "--net", "--mount", "--uts"]
        done = subprocess.run(
            [*enter, "--pid", "bash", "-e", "-o", "pipefail", "-c", f"cd; {command}"],
            env={
                "HOME": "/var/lib/root",
                "PATH": f"{self.installation}/bin:/usr/sbin:/usr/bin:/sbin:/bin",
                "LANG": "C.UTF-8",
                **self._network.clocks.environment(self.name),
                **self.environment,
            },
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )
        return CommandResult(done.returncode, done.stdout, done.stderr)

    def save_logs(self) -> None:
        """Copy the logs of this machine to the directory of the test, which outlives the disk."""
        self._network.configure(
            f"cd {self._disk}; for kind in master agent; do\n"
            f"[ ! -e trimast/$kind/log ] || cp trimast/$kind/log {self._disk}.$kind.log; done"
        )
