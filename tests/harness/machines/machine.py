"""Machines with systemd as process 1 and an ext4 disk, in systemd-nspawn or in qemu."""

import shlex
import socket
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.harness.conditions import eventually
from tests.harness.faults.loop_disk import drop_unsynced_data
from tests.harness.machines import cache
from tests.harness.machines.cgroups import Cgroup
from tests.harness.machines.guest import SHELL_PORT
from tests.harness.machines.host import copy_disk, run
from tests.harness.machines.network import Network

OUTSIDE: Final = "/mnt/outside"
"""In containers, a directory of the host that no fault affects."""
COMMAND_TIMEOUT_S: Final = 300.0
_EXIT_MARK: Final = "exit-code="


@dataclass(frozen=True, slots=True)
class Outcome:
    """The exit code of a command, and its stdout and stderr together."""

    code: int
    output: str


class Machine(ABC):
    """A machine that is off until `boot`.

    Attributes:
        address: Its address in its first network.
        memory_mib: Its memory from the next boot on.
        variables: Additions to the environment of all units from the next boot on.
        runs_containers: Whether it has the privileges that podman needs, from the next boot on.
    """

    def __init__(
        self, number: int, networks: Sequence[Network], directory: Path, logs: Path, cgroup: Cgroup
    ) -> None:
        self.number = number
        self.name = f"n{number}"
        self.networks = networks
        self.address = networks[0].address(number)
        self.disk = directory / f"{self.name}.img"
        self.memory_mib = 2048
        self.variables: dict[str, str] = {}
        self.runs_containers = False
        self._console = logs / f"{self.name}.log"
        self._cgroup = cgroup.child(self.name)
        self._process: subprocess.Popen[bytes] | None = None

    def __repr__(self) -> str:
        return self.name

    @property
    def is_on(self) -> bool:
        return self._process is not None

    def boot(self) -> None:
        """Return when the machine takes commands. Its services may still be starting."""
        assert not self.is_on, f"{self} is already on"
        self._cgroup.create()
        command = [*self._cgroup.command_prefix(), *self._prepare_boot()]
        with self._console.open("ab") as console:
            process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                start_new_session=True,
            )
        self._process = process

        def takes_commands() -> bool:
            assert process.poll() is None, self._console.read_text(errors="replace")
            return self.try_run("true").code == 0

        is_up = eventually(takes_commands, COMMAND_TIMEOUT_S, retry_on=(OSError,))
        assert is_up, f"{self} has not booted; see {self._console}"

    def try_run(self, script: str) -> Outcome:
        """Run a bash script as root. Raises OSError if the machine does not complete it."""
        request = f"bash -ec {shlex.quote(script)} </dev/null; echo {_EXIT_MARK}$?; exit\n"
        with socket.create_connection((self.address, SHELL_PORT), timeout=5) as connection:
            connection.settimeout(COMMAND_TIMEOUT_S)
            connection.sendall(request.encode())
            with connection.makefile(errors="replace") as response:
                output, mark, code = response.read().rpartition(_EXIT_MARK)
        if not mark:
            raise ConnectionError(f"{self} has not completed {script!r}")
        return Outcome(int(code), output)

    def run(self, script: str) -> str:
        """Return the output of a bash script, which must succeed."""
        outcome = self.try_run(script)
        assert outcome.code == 0, f"{self}: {script}\n{outcome.output}"
        return outcome.output.strip()

    def wait_for_unit(self, unit: str) -> None:
        """Wait until systemd has started a unit by itself. A failure shows the unit's log."""
        self.try_run("systemctl is-system-running --wait")
        is_active = eventually(lambda: self.try_run(f"systemctl is-active {unit}").code == 0, 15)
        assert is_active, self.run(f"journalctl --boot --lines 12 --unit {unit}")

    def shut_down(self) -> None:
        self._stop_in_order("poweroff")

    def reboot(self) -> None:
        self._stop_in_order("reboot")
        self.boot()

    def cut_power(self) -> None:
        """Stop at once. Unsynced data is lost, and peers see silence instead of closed sockets."""
        assert self._process is not None, f"{self} is off"
        if self._process.poll() is None:
            self._cgroup.freeze()
            self._drop_unsynced_data(self._process.pid)
        self._release(self._process)

    def save_disk(self, name: str = "saved") -> Path:
        """Return a copy of the disk, for `restore_disk` or a clone. The machine must be off."""
        assert not self.is_on, f"{self} is on"
        saved = self.disk.with_stem(f"{self.name}-{name}")
        copy_disk(self.disk, saved)
        return saved

    def restore_disk(self, saved: Path) -> None:
        assert not self.is_on, f"{self} is on"
        copy_disk(saved, self.disk)

    def _stop_in_order(self, verb: str) -> None:
        assert self._process is not None, f"{self} is off"
        with suppress(ConnectionError):  # systemd may stop the shell before it responds.
            self.try_run(
                f"systemctl start --no-block --job-mode=replace-irreversibly {verb}.target"
            )
        self._process.wait(COMMAND_TIMEOUT_S)
        self._release(self._process)

    def _release(self, process: subprocess.Popen[bytes]) -> None:
        # The network goes first, or the kernel would close the connections of killed processes.
        self._disconnect()
        self._cgroup.destroy()
        process.wait()
        self._process = None
        assert eventually(lambda: not run("losetup", "--associated", self.disk))

    def _disconnect(self) -> None:
        for network in self.networks:
            network.disconnect(self.number)

    def _systemd_arguments(self, **more_variables: str) -> list[str]:
        variables = more_variables | self.variables
        return [f"systemd.setenv={name}={value}" for name, value in variables.items()]

    @abstractmethod
    def _prepare_boot(self) -> list[str]:
        """Connect the networks, and return a command that runs until the machine stops."""

    @abstractmethod
    def _drop_unsynced_data(self, pid: int) -> None:
        """Keep the page cache from reaching the disk when the command, `pid`, is killed."""


class Container(Machine):
    """A machine in systemd-nspawn, at native speed.

    It sees the memory of the host, so its agent gets `memory_mib` as a setting.
    """

    @property
    def _root(self) -> Path:
        return self.disk.with_suffix(".root")

    def _prepare_boot(self) -> list[str]:
        # A new namespace has no connection of the previous boot.
        run("ip", "netns", "add", self.name)
        # With the host's filter, a blackhole route could drop packets in both directions.
        no_filter = [f"net.ipv4.conf.{scope}.rp_filter=0" for scope in ("all", "default")]
        run("ip", "netns", "exec", self.name, "sysctl", *no_filter)
        for index, network in enumerate(self.networks):
            network.connect_namespace(self.number, self.name, f"eth{index}")
        self._root.mkdir(exist_ok=True)
        # A mount that other machines had inherited would keep the page cache across a power cut.
        mount = f'mount -o loop,noinit_itable {self.disk} {self._root}; exec "$@"'
        privileges: list[str] = []
        if self.runs_containers:
            privileges = ["--capability=all", "--system-call-filter=@keyring bpf"]
        return [
            *("unshare", "--mount", "sh", "-ec", mount, "sh"),
            *("env", "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1", "systemd-nspawn", "--boot"),
            *("--register=no", "--keep-unit", "--console=read-only", "--link-journal=no"),
            *("--resolv-conf=off", "--timezone=off", "--capability=CAP_NET_ADMIN"),
            *privileges,
            f"--machine={self.name}",
            f"--directory={self._root}",
            f"--network-namespace-path=/run/netns/{self.name}",
            f"--bind={self.disk.with_name('outside')}:{OUTSIDE}",
            # The journal itself loses its last lines in a power cut.
            *("systemd.journald.forward_to_console=1", "systemd.show_status=0"),
            *self._systemd_arguments(TRIMAST_RESOURCES=f"cpus:8;mem:{self.memory_mib};disk:4000"),
        ]

    def _drop_unsynced_data(self, pid: int) -> None:
        drop_unsynced_data(Path(f"/proc/{pid}/root{self._root}"))

    def _disconnect(self) -> None:
        super()._disconnect()
        run("ip", "netns", "delete", self.name)


class VirtualMachine(Machine):
    """An emulated machine with its own kernel and all of cgroups v2. It is slow."""

    def _prepare_boot(self) -> list[str]:
        [network] = self.networks
        network.connect_tap(self.number)
        [kernel] = cache.kernel().glob("boot/vmlinuz-*")
        arguments = [
            "root=/dev/nvme0n1 rootwait rootflags=noinit_itable rw",
            "console=ttyS0 quiet mitigations=off panic=-1",
            f"systemd.hostname={self.name} systemd.journald.forward_to_console=1",
            *self._systemd_arguments(TEST_ADDRESS=self.address),
        ]
        return [
            *("qemu-system-x86_64", "-accel", "tcg", "-m", str(self.memory_mib), "-no-reboot"),
            *("-nodefaults", "-display", "none", "-serial", "stdio"),
            *("-kernel", str(kernel), "-append", " ".join(arguments)),
            *("-drive", f"file={self.disk},format=raw,if=none,id=disk,cache=unsafe"),
            *("-device", "nvme,drive=disk,serial=1"),
            *("-netdev", f"tap,id=net,ifname={network.port(self.number)},script=no,downscript=no"),
            *("-device", f"virtio-net-pci,netdev=net,romfile=,mac={network.mac(self.number)}"),
        ]

    def _drop_unsynced_data(self, pid: int) -> None:
        """Do nothing: the page cache is in the memory of qemu."""
