"""A cluster on the test bed, set up by `trimast init` and `trimast join`, with TLS and two users.

The test process is the users' workstation. It polls the HTTP API, since a command costs a process.
"""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch
from urllib.error import HTTPError

from tests.harness.clients.url_opener import opener_for
from tests.harness.cluster.joined_cluster import TOKEN
from tests.harness.conditions import eventually
from tests.harness.machines.bed import Bed
from tests.harness.machines.machine import COMMAND_TIMEOUT_S, Machine, Outcome
from tests.harness.machines.records import Records, recorded
from trimast.auth.own_identity import OwnIdentity
from trimast.jobs import Job, submit
from trimast.model.identity import IdentityKind
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.master_locator import MASTER_STATUS_PATH
from trimast.net.errors import ClusterError

ADMIN: Final = "alice"
DEVELOPER: Final = "bob"
_NAME: Final = "prod"
SHORT_TIMEOUTS: Final = {
    "TRIMAST_AGENT_PING_MS": "500",
    "TRIMAST_AGENT_TIMEOUT_MS": "6000",
    "TRIMAST_AGENT_REREGISTER_TIMEOUT_MS": "6000",
}


class MachineCluster:
    """The machines and users of one cluster."""

    def __init__(self, bed: Bed) -> None:
        self.bed = bed
        self.records = Records(bed.outside)
        self.masters: list[Machine] = []
        self.init_output = ""
        self._agent_token = ""

    def start(self, masters: int = 1, *, has_short_timeouts: bool = False) -> None:
        """Set up the masters, and log in both users."""
        for _ in range(masters):
            machine = self.bed.add_container()
            if has_short_timeouts:
                machine.variables.update(SHORT_TIMEOUTS)
            machine.boot()
            self.masters.append(machine)
        first = self.masters[0]
        self.init_output = first.run(f"trimast init --cluster {_NAME} --address {first.address}")
        master_token, self._agent_token = TOKEN.findall(self.init_output)
        for machine in self.masters[1:]:
            machine.run(join_command(machine, master_token))
        self.add_user(ADMIN, "admin")
        self.add_user(DEVELOPER, "developer")

    def create_templates(self, masters: str, size: int = 3) -> Path:
        """Return the directory with the templates, for a test that boots `masters` by itself."""
        templates = self.bed.directory / "templates"
        options = (f"--cluster={_NAME}", f"--masters={masters}", f"--size={size}")
        created = self.command("template", "create", f"--dir={templates}", *options)
        assert created.code == 0, created.output
        return templates

    def log_in_with(self, templates: Path) -> None:
        """Log in both users of a cluster that has booted from templates."""
        self._log_in(ADMIN, (templates / "admin").read_text())
        self.add_user(DEVELOPER, "developer")

    def add_user(self, user: str, level: str) -> None:
        [token] = TOKEN.findall(self.masters[0].run(f"trimast token user {user} --level {level}"))
        self._log_in(user, token)

    def _log_in(self, user: str, token: str) -> None:
        with self.acting_as(user):
            login = self.command("login", "-", stdin=token)
        assert login.code == 0, login.output

    def add_agent(self) -> Machine:
        """Return a new machine with only an agent."""
        machine = self.bed.add_container()
        machine.boot()
        self.join(machine)
        return machine

    def join(self, machine: Machine) -> str:
        """Make the machine an agent, and return what `trimast join` prints."""
        return machine.run(join_command(machine, self._agent_token))

    @contextmanager
    def acting_as(self, user: str) -> Iterator[None]:
        """Make `trimast.jobs`, `submit` and `command` use the login of this user."""
        with patch.dict(os.environ, TRIMAST_CLUSTERS=str(self.bed.directory / user)):
            yield

    def command(self, *arguments: str, stdin: str = "") -> Outcome:
        """Run `trimast` on the workstation."""
        done = subprocess.run(
            [sys.executable, "-m", "trimast.cli", *arguments],
            input=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )
        return Outcome(done.returncode, done.stdout)

    def status(self) -> Outcome:
        with self.acting_as(ADMIN):
            return self.command("status")

    def submit(self, name: str, script: str = "sleep infinity", **options: Any) -> Job:
        """Submit a bash script whose attempts appear in `records`."""
        return submit(recorded(script), name=name, **options)

    def get(self, path: str, master: Machine | None = None) -> Any:
        """Return the JSON at a path of the API. Raises OSError if there is no such response."""
        master = master or next(machine for machine in self.masters if machine.is_on)
        identity = OwnIdentity(self.bed.directory / ADMIN / _NAME)
        peer = HttpPeer(f"{master.address}:5050", identity, IdentityKind.MASTER)
        try:
            with opener_for(peer).open(str(peer.url(path)), timeout=2) as response:
                return json.load(response)
        except HTTPError as error:
            error.close()
            raise

    def wait_until(self, is_true: Callable[[], bool], what: str, within_s: float = 60) -> None:
        """Wait for a condition, also across elections. A failure shows `trimast status`."""
        has_happened = eventually(is_true, within_s, retry_on=(OSError, ClusterError))
        assert has_happened, f"not within {within_s} s: {what}\n{self.status().output}"

    def leader(self) -> Machine:
        """Wait until exactly one master leads, and return its machine."""
        leaders: list[Machine] = []

        def has_one_leader() -> bool:
            running = [machine for machine in self.masters if machine.is_on]
            leaders[:] = [
                master for master in running if self.get(MASTER_STATUS_PATH, master)["is_leader"]
            ]
            return len(leaders) == 1

        self.wait_until(has_one_leader, "a master leads")
        return leaders[0]

    def agents_at(self, machine: Machine) -> dict[str, str]:
        """Return the states of the agents that have the machine's address, by id."""
        rows = self.get("/v1/agents")["items"]
        return {row["id"]: row["state"] for row in rows if row["hostname"] == machine.address}

    def wait_for_agent(self, machine: Machine, state: str = "active") -> None:
        """Wait until the machine's agent has this state at the leader."""
        if state == "active":
            # The leader may not have noticed yet that the previous boot has ended.
            machine.wait_for_unit("trimast-agent")
        self.wait_until(lambda: state in self.agents_at(machine).values(), f"{machine} is {state}")


def join_command(machine: Machine, token: str) -> str:
    return f"echo {token} | trimast join - --address {machine.address}"
