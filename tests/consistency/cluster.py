"""Masters from `trimast init` and `join`, each with its own network namespace, disk and clock.

This module must run in the namespaces that `__main__.py` creates, which also clean up after it.
"""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

import psutil

from tests.harness.cluster.joined_cluster import TOKEN
from tests.harness.conditions import eventually
from tests.harness.faults.clocks import Clocks
from tests.harness.faults.loop_disk import loop_disk
from tests.upgrade.builds import TIMEOUT_S, Build, output_of
from trimast.auth.own_identity import OwnIdentity
from trimast.cli.machines import directories
from trimast.model.identity import IdentityKind
from trimast.net.client.http_peer import HttpPeer

PROGRAMS: Final = ("cc", "ip", "iptables", "mkfs.ext4")
SCRATCH: Final = Path("/run")
"""A private tmpfs. It also hides the host's systemd and named network namespaces."""

_NETWORK: Final = "10.46.0"
_LOGINS: Final = SCRATCH / "logins"
_SETTINGS: Final = {"snapshot_after_bytes": 256 * 1024}
"""With the default, no master would take a snapshot during a run."""
_SWITCH: Final = f"""
ip link set lo up
ip link add name switch address 02:00:00:00:00:fe type bridge
ip address add {_NETWORK}.254/24 dev switch
ip link set dev switch up
"""
_CABLE: Final = """
ip netns add {name}
ip link add name to-{name} type veth peer name eth0 netns {name}
ip link set dev to-{name} master switch up
nsenter --net=/run/netns/{name} sh -ec '
    ip link set lo up; ip address add {host}/24 dev eth0; ip link set eth0 up'
"""


class Master:
    """One machine and its master. Only the data directory is on the disk that can be frozen."""

    def __init__(self, number: int, build: Build, clocks: Clocks, mounts: ExitStack) -> None:
        self.name = f"m{number}"
        self.host = f"{_NETWORK}.{number}"
        self.addresses = directories.addresses_at(self.host)
        self._build = build
        self._clocks = clocks
        self._directory = SCRATCH / self.name
        self._enter = ("nsenter", f"--net=/run/netns/{self.name}")
        self._is_killed = False
        self.layout = directories.machine(self._directory, "master")
        self.disk = mounts.enter_context(loop_disk(self.layout.data, size_mib=1024))
        self.layout.write_settings(dict(_SETTINGS))
        self.set_clock(0)
        output_of("sh", "-ec", _CABLE.format(name=self.name, host=self.host))

    def trimast(self, *arguments: str, token: str = "") -> str:
        """Run a command on this machine, and return its output."""
        environment = self._build.environment() | self._clocks.environment(self.name)
        environment["TRIMAST_CLUSTERS"] = str(_LOGINS)
        result = subprocess.run(
            [*self._enter, *self._build.command("trimast.cli"), *arguments],
            input=token,
            env=environment,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert result.returncode == 0, f"{self.name}: {arguments}: {result.stdout}{result.stderr}"
        return result.stdout

    def set_up(self, *arguments: str, token: str = "") -> None:
        """Run `trimast init` or `trimast join`."""
        options = ("--id", self.name, "--dir", str(self._directory), "--address", self.host)
        self.trimast(*arguments, *options, token=token)

    def set_clock(self, ahead_s: int) -> None:
        self._clocks.set(self.name, ahead_s)

    def send_signal(self, number: signal.Signals) -> None:
        if number is signal.SIGKILL:
            self._is_killed = True
        with suppress(ProcessLookupError):
            os.kill(self._read_pid(), number)

    def has_crashed(self) -> bool:
        return not self._is_killed and not psutil.pid_exists(self._read_pid())

    def revive(self) -> None:
        """Start the master again if it was killed or has crashed. Its disk must not be frozen."""
        if not self._is_killed and not self.has_crashed():
            return
        assert eventually(lambda: not psutil.pid_exists(self._read_pid()))
        self.trimast("start", "master", "--dir", str(self._directory))
        self._is_killed = False

    @contextmanager
    def drop_packets_from(self, sender: Master) -> Iterator[None]:
        rule = ("INPUT", "--source", sender.host, "--jump", "DROP")
        output_of(*self._enter, "iptables", "--append", *rule)
        try:
            yield
        finally:
            output_of(*self._enter, "iptables", "--delete", *rule)

    def _read_pid(self) -> int:
        return int(json.loads(self.layout.ready_file.read_text())["pid"])


class Cluster:
    """A quorum of `size` masters, and a spare master. Clients can always reach all machines.

    Attributes:
        peers: The HTTP port of each master, with the certificate of the administrator.
    """

    def __init__(self, build: Build, size: int, mounts: ExitStack) -> None:
        assert os.getppid() == 1, "start this program as: python -m tests.consistency"
        output_of("sh", "-ec", _SWITCH)
        clocks = Clocks(SCRATCH)
        masters = [Master(number, build, clocks, mounts) for number in range(1, size + 2)]
        founder = masters[0]
        founder.set_up("init", "--cluster", "prod")
        [token] = TOKEN.findall(founder.trimast("token", "master", "--uses", str(size)))
        # The faults choose their victims among the voters, so only the test may change those.
        founder.trimast("master", "autopilot", "off")
        # The last master would make the number even, so it waits without a vote.
        for master in masters[1:]:
            master.set_up("join", "-", token=token)
        founder.trimast("master", "remove", masters[-1].name)  # Or it would fill a vacancy.
        administrator = OwnIdentity(_LOGINS / "prod")
        self.size = size
        self.masters = {master.name: master for master in masters}
        self.peers = {
            master.name: HttpPeer(master.addresses["http"], administrator, IdentityKind.MASTER)
            for master in masters
        }


def save_logs(directory: Path) -> None:
    """Copy the logs of all masters to a directory that outlives the run."""
    directory.mkdir(parents=True, exist_ok=True)
    for log in SCRATCH.glob("*/master/log*"):
        with suppress(FileNotFoundError):  # The master has just rotated its log.
            shutil.copy(log, directory / f"{log.parents[1].name}.{log.name}")
