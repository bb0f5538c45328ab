"""Masters that boot from a template and are destroyed, as in an autoscaling group."""

import json
import os
import shutil
import signal
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from subprocess import Popen

from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.conditions import eventually
from trimast.cli.machines import directories
from trimast.cli.machines.startup import is_running
from trimast.local.processes import ProcessIdentity, identify_process, send, stop
from trimast.net.server.listener import is_listening

JOIN_TIMEOUT_S = 180.0
FREQUENT_COMPACTION = """
import sys
if "trimast.master" in sys.orig_argv:
    from trimast.replication import config
    class FrequentConfig(config.ReplicationConfig, kw_only=True):
        snapshot_after_ms: int = 2_000
        trailing_entries: int = 0
    config.ReplicationConfig = FrequentConfig
"""
"""A `sitecustomize` with which masters compact every 2 s, as they otherwise do every week."""


class MasterGroup(JoinedCluster):
    """A cluster whose masters get their addresses from a small subnet, which the template lists.

    Attributes:
        masters: The machines that run a master, oldest first.
        templates: The directory of the templates, which `found` creates.
    """

    def __init__(self, directory: Path, size: int) -> None:
        super().__init__(directory, in_process=True)
        self.size = size
        self.masters: list[Path] = []
        self.templates = directory / "templates"
        # The founders must be a majority of the list.
        self._subnet = [f"{self.network}.{101 + number}" for number in range(2 * size - 1)]
        self._addresses: dict[Path, str] = {}
        self._frozen: dict[str, ProcessIdentity] = {}
        self._numbers = count(1)
        self._processes = ExitStack()

    def address(self, machine: Path) -> str:
        return self._addresses.get(machine) or super().address(machine)

    def list_free_addresses(self) -> list[str]:
        taken = set(map(self.address, self.masters))
        return [address for address in self._subnet if address not in taken]

    def compact_often(self) -> None:
        """Let further masters keep so little of the log that a new one starts from a snapshot."""
        hooks = self.directory / "hooks"
        hooks.mkdir()
        (hooks / "sitecustomize.py").write_text(FREQUENT_COMPACTION)
        self.variables["PYTHONPATH"] = str(hooks)

    def read_log(self, machine: Path) -> str:
        return directories.machine(machine, "master").log.read_text()

    def found(self, *options: str) -> str:
        """Create templates with these options, boot the first masters, and log in as `admin`.

        Returns:
            The output of `trimast template create`.
        """
        terms = ("--cluster", "prod", "--masters", ",".join(self._subnet), "--size", str(self.size))
        created = self.run("template", "create", "--dir", str(self.templates), *terms, *options)
        for process in [self.begin_boot() for _ in range(self.size)]:
            finish_boot(process)
        self.run("login", str(self.templates / "admin"))
        assert eventually(lambda: len(self.list_voters()) == self.size)
        return created

    def begin_boot(self, address: str = "") -> Popen[str]:
        """Start `trimast join` on a new machine, at the first free address by default."""
        machine = self.directory / f"master-{next(self._numbers)}"
        self._addresses[machine] = address or self.list_free_addresses()[0]
        if frozen := self._frozen.pop(self.address(machine), None):
            stop([frozen], grace_s=10, number=signal.SIGKILL)
        # A process counts as gone before its last thread has closed its sockets.
        ports = [f"{self.address(machine)}:{port}" for port in (5050, 5052, 5053)]
        assert eventually(lambda: not any(map(is_listening, ports)))
        self.machines.append(machine)
        self.masters.append(machine)
        where = ("--dir", str(machine), "--address", self.address(machine))
        process = self.begin("join", str(self.templates / "master"), *where, user=machine.name)
        self._processes.enter_context(process)
        self._processes.callback(process.kill)
        return process

    def boot(self, address: str = "") -> str:
        """Boot a master, and return the output of `trimast join`."""
        return finish_boot(self.begin_boot(address))

    def add_agent(self) -> Path:
        self.set_up("join", (self.templates / "agent").read_text().strip())
        return self.machines[-1]

    def destroy(self, machine: Path, *, is_orderly: bool) -> None:
        """Shut a machine down or cut its power, and delete its disk.

        A machine without power closes no connection, so its master is only frozen at first.
        """
        if is_orderly:
            os.kill(self.pid(machine), signal.SIGTERM)
            assert eventually(lambda: not is_running(directories.machine(machine, "master")))
        else:
            frozen = identify_process(self.pid(machine))
            assert frozen is not None
            send(frozen, signal.SIGSTOP)
            self._frozen[self.address(machine)] = frozen
        self.masters.remove(machine)
        with suppress(FileNotFoundError):  # The log stays, for the diagnosis of a failed test.
            directories.machine(machine, "master").log.rename(machine.with_suffix(".log"))
        shutil.rmtree(machine)

    def list_voters(self) -> set[str]:
        """Return the addresses of the voters."""
        rows = json.loads(self.run("master", "list", "--json"))
        return {row["http"].rpartition(":")[0] for row in rows if row["state"] != "spare"}

    def leader(self) -> Path:
        [row] = [row for row in json.loads(self.run("masters", "--json")) if row["leading"]]
        host = row["http"].rpartition(":")[0]
        return next(machine for machine in self.masters if self.address(machine) == host)

    def close(self) -> None:
        self._processes.close()
        super().close()


def finish_boot(process: Popen[str]) -> str:
    """Return all that a successful `trimast join` has printed."""
    output, errors = process.communicate(timeout=JOIN_TIMEOUT_S)
    assert process.returncode == 0, errors
    return errors + output
