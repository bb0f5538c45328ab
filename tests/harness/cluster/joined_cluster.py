"""A cluster with certificates, set up by `trimast init` and `trimast join`.

Its machines are addresses of loopback, and its users have directories of their own.
"""

import json
import os
import re
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import psutil

from tests.harness.clients.command import CommandResult, call_main
from tests.harness.clients.url_opener import opener_for
from tests.harness.cluster.task_ports import claim_network
from tests.harness.conditions import eventually
from tests.harness.processes import list_processes
from trimast.auth.authority import Authority, Seal, read_authority
from trimast.auth.client_context import _context_of
from trimast.auth.identity_directory import CERTIFICATE_FILE, read_authorities
from trimast.auth.known_clusters import load_identity
from trimast.auth.own_identity import OwnIdentity
from trimast.auth.recovery_key import KEY_PATTERN
from trimast.cli.machines import directories
from trimast.cli.machines.startup import is_running
from trimast.cli.machines.token_input import STANDARD_INPUT
from trimast.local.processes import identify_process, keepers_under, launchers_under, stop
from trimast.model.identity import IdentityKind
from trimast.model.join_token import parse_token
from trimast.net.client.http_peer import HttpPeer

TOKEN = re.compile(r"trimast1-\S+")
RECOVERY_KEY = re.compile(KEY_PATTERN)
WAIT_MAX_S = 60.0
PROGRAM_TIMEOUT_S = 300.0
"""A program may wait for several jobs, whose environments must be built."""
IN_PROCESS_COMMANDS = {
    *("join", "start", "token", "login", "grant", "revoke", "role", "secret", "hold"),
    *("logins", "logout", "handover", "tls", "config"),
    *("submit", "job", "cancel", "logs", "explain"),
    *("agents", "master", "masters", "jobs", "tasks", "audit", "debug", "prometheus"),
}
"""Frequent commands that can share the process of a test. Others may replace their process."""


class JoinedCluster:
    """The machines and users of one cluster.

    Args:
        separates_users: Keep the default of agents. Otherwise tasks run as the user of the tests,
            so that they can use the private directory of their test.
        in_process: Run `IN_PROCESS_COMMANDS` in the process of the test, which is much cheaper.
            Only the main thread may then call `run`, outside any event loop, and only the timeout
            of the test limits these commands.

    Attributes:
        variables: Additions to the environment of all commands.
        agent_settings: The settings with which further agents join.
        master_settings: The settings with which further masters start.
        through: The command that runs `join` and `start`, such as one that drops privileges.
    """

    def __init__(
        self, directory: Path, *, separates_users: bool = False, in_process: bool = False
    ) -> None:
        self.in_process = in_process
        self.variables: dict[str, str] = {}
        self.agent_settings: dict[str, str | int | list[str]] = {}
        self.master_settings: dict[str, str | int | list[str]] = {}
        self.through: tuple[str, ...] = ()
        if not separates_users:
            self.agent_settings["task_users"] = ["*"]
        self.directory = directory
        self.network = claim_network()
        self.machines: list[Path] = []

    def address(self, machine: Path) -> str:
        return f"{self.network}.{self.machines.index(machine) + 1}"

    @contextmanager
    def proxy(self) -> Iterator[str]:
        """Run `trimast proxy`, and yield its URL."""
        with self.begin("proxy", "--port", "0") as process:
            try:
                assert process.stderr is not None
                served = re.search(r"at (http://\S+);", process.stderr.readline())
                assert served is not None
                yield served[1]
            finally:
                process.terminate()

    def run(
        self,
        *arguments: str,
        user: str = "admin",
        code: int = 0,
        identity: Path | None = None,
        timeout_s: float | None = None,
    ) -> str:
        """Return the output of `trimast` for this user.

        Args:
            arguments: Tokens are passed on standard input, as users should do it.
            identity: Directory of a certificate to use instead of the user's own.
            timeout_s: None for `WAIT_MAX_S`, which a test may have raised.
        """
        chosen = {} if identity is None else {"TRIMAST_IDENTITY": str(identity)}
        shown = [STANDARD_INPUT if TOKEN.match(each) else str(each) for each in arguments]
        stdin = "\n".join(filter(TOKEN.match, arguments))
        environment = self._environment(user) | chosen
        through = self.through if arguments[0] in ("join", "start") else ()
        if self.in_process and arguments[0] in IN_PROCESS_COMMANDS and not through:
            # Like a new process, each command must read its certificates from disk.
            load_identity.cache_clear()
            _context_of.cache_clear()
            result = call_main(shown, environment, stdin)
        else:
            process = subprocess.run(
                [*through, sys.executable, "-P", "-m", "trimast.cli", *shown],
                input=stdin,
                env=environment,
                capture_output=True,
                text=True,
                timeout=timeout_s or WAIT_MAX_S,
                check=False,
            )
            result = CommandResult(process.returncode, process.stdout, process.stderr)
        assert result.code == code, result.out + result.err
        return result.out if code == 0 else result.err

    def make_project_directory(self) -> Path:
        """Return the working directory of `python`, which travels with the calls of functions."""
        project = self.directory / "python-project"
        project.mkdir(exist_ok=True)
        return project

    def python(self, program: str, *, user: str) -> str:
        """Return the output of a Python program of this user."""
        command = [sys.executable, "-P", "-c", program]
        return subprocess.run(
            command,
            env=self._environment(user),
            cwd=self.make_project_directory(),
            stdout=subprocess.PIPE,
            text=True,
            timeout=PROGRAM_TIMEOUT_S,
            check=True,
        ).stdout

    def begin_python(self, program: str, *, user: str) -> subprocess.Popen[str]:
        """Start a Python program of this user, with pipes for stdin and stdout."""
        return subprocess.Popen(
            [sys.executable, "-P", "-c", program],
            env=self._environment(user),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def begin(
        self, *arguments: str, user: str = "admin", stdin: int = subprocess.PIPE
    ) -> subprocess.Popen[str]:
        """Start a command that keeps running."""
        return subprocess.Popen(
            [sys.executable, "-P", "-m", "trimast.cli", *arguments],
            env=self._environment(user),
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def _environment(self, user: str) -> dict[str, str]:
        return {
            **{name: text for name, text in os.environ.items() if "TRIMAST" not in name},
            **dict.fromkeys(("BROWSER", "DISPLAY", "WAYLAND_DISPLAY"), ""),  # Open no windows.
            "TRIMAST_CLUSTERS": str(self.directory / "users" / user),
            **self.variables,
        }

    def set_up(self, command: str, *arguments: str) -> str:
        """Run `trimast init` or `trimast join` on a new machine."""
        self.machines.append(machine := self.directory / f"machine-{len(self.machines) + 1}")
        if any(parse_token(token).kind == "agent" for token in filter(TOKEN.match, arguments)):
            (machine / "agent").mkdir(parents=True, exist_ok=True)
            directories.machine(machine, "agent").write_settings(self.agent_settings)
        elif self.master_settings:
            (machine / "master").mkdir(parents=True, exist_ok=True)
            directories.machine(machine, "master").write_settings(self.master_settings)
        where = ("--dir", str(machine), "--address", self.address(machine))
        return self.run(command, *arguments, *where)

    def token(self, *arguments: str) -> str:
        [token] = TOKEN.findall(self.run("token", *arguments))
        return str(token)

    def log_in(self, user: str, level: str) -> None:
        self.run("login", self.token("user", user, "--level", level), user=user)

    def pid(self, machine: Path, kind: str = "master") -> int:
        return int(json.loads((machine / kind / "ready").read_text())["pid"])

    def leader(self) -> Path:
        for row in json.loads(self.run("masters", "--json")):
            if row["leading"]:
                host = row["grpc"].rpartition(":")[0]
                return next(each for each in self.machines if self.address(each) == host)
        raise AssertionError("no master leads")

    def kill(self, machine: Path, kind: str = "master") -> None:
        os.kill(self.pid(machine, kind), signal.SIGKILL)

    def restart_leader(self) -> None:
        self.restart(self.leader())

    def restart(self, machine: Path, kind: str = "master") -> None:
        """Kill a process, and start it again with the same settings and identity."""
        self.kill(machine, kind)
        self.revive(machine, kind)

    def revive(self, machine: Path, kind: str = "master") -> None:
        """Start a process that was killed, once it has exited."""
        assert eventually(lambda: not is_running(directories.machine(machine, kind)))
        self.run("start", kind, "--dir", str(machine))

    def let_expire(self, identity: Path) -> None:
        """Replace the certificate by one for the same key that has expired a year ago."""
        master = self.machines[0] / "master" / "identity"
        kept = read_authority(master)
        assert kept is not None
        authority = Authority.load(kept[0], Seal.in_directory(master).open(kept[1]))
        own = OwnIdentity(identity)
        a_year_ago = datetime.now(UTC) - timedelta(days=365)
        expired = authority.certify(own.identity, own.public_key, now=a_year_ago, days=30)
        (identity / CERTIFICATE_FILE).write_bytes(expired)

    def close(self) -> None:
        # A process that has never become ready, such as a revoked agent, has no file with its pid.
        numbers = {
            str(machine / kind / "settings.toml"): number
            for machine in self.machines
            for kind, number in (("agent", signal.SIGUSR1), ("master", signal.SIGKILL))
        }
        signalled = []
        for process in list_processes("cmdline"):
            for path in numbers.keys() & set(process.info["cmdline"] or ()):
                signalled.append(identify_process(process.pid))
                with suppress(psutil.NoSuchProcess):
                    process.send_signal(numbers[path])
        directory = self.directory
        eventually(
            lambda: not [*launchers_under(directory), *keepers_under(directory)], within_s=10
        )
        stop([*launchers_under(directory), *keepers_under(directory)], 5)
        # An agent outlives its launcher, and writes to its directory until it exits.
        stop(filter(None, signalled), 5)


def authorities_of(machine: Path) -> bytes:
    return read_authorities(machine / "master/identity")


def take_rotation_step(cluster: JoinedCluster, present: list[Path]) -> str:
    """Take a step of a rotation, and wait until these masters and the login have followed."""
    before = authorities_of(present[0])
    printed = cluster.run("tls", "rotate")
    assert eventually(lambda: before not in map(authorities_of, present))
    cluster.run("jobs")
    return printed


def response_to(
    cluster: JoinedCluster, user: str, url: str, body: dict[str, object] | None = None
) -> tuple[int, str]:
    """Return the status and body of the response to this user."""
    kind, address, path = url.split(" ")
    identity = OwnIdentity(cluster.directory / "users" / user / "prod")
    peer = HttpPeer(address, identity, IdentityKind(kind))
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(str(peer.url(path)), data)
    try:
        with opener_for(peer).open(request, timeout=60) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def read_agent_counter(cluster: JoinedCluster, user: str, machine: Path, series: str) -> int:
    """Return a counter of an agent, given its name and labels, or 0 if it does not exist yet."""
    status, metrics = response_to(cluster, user, f"agent {cluster.address(machine)}:5051 /metrics")
    assert status == 200, metrics
    return round(sum(map(float, re.findall(rf"{re.escape(series)} (\d\S*)", metrics))))


CERTIFICATE_EXPIRY = "trimast_certificate_expiry_timestamp_seconds"
