"""A cluster whose tasks can read neither the home directories nor the packages of its users.

The users have no privileges. They and the agents use the package index of this machine.
"""

import os
import re
import shutil
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import psutil
import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster, read_agent_counter
from tests.harness.faults.dead_machine import kill_tasks_under
from tests.harness.faults.loop_disk import LoopDisk, loop_disk
from tests.harness.other_user import NOBODY, as_user
from trimast.local.processes import keepers_under, launchers_under
from trimast.process.package_index import index_variables
from trimast.process.uv import find_uv

COMMAND_TIMEOUT_S: Final = 600
_NETWORK_VARIABLE: Final = re.compile(
    r"HF_HUB_.*|HF_ENDPOINT|SSL_CERT_.*|.*_CA_BUNDLE|(?i:.*_proxy)"
)
_BUILDS: Final = 'trimast_agent_environment_builds_total{result="built"}'


def network_variables() -> dict[str, str]:
    """Return the variables with which this machine reaches the model hub."""
    found = {name: value for name, value in os.environ.items() if _NETWORK_VARIABLE.fullmatch(name)}
    # The hub's client cannot wait for longer than `epoll` can.
    return found | {"HF_HUB_ETAG_TIMEOUT": "600"}


class Laptop:
    """A private home directory with uv, in which commands run as the user nobody.

    Attributes:
        project: The directory in which commands start. Its `.venv` is on their PATH.
    """

    def __init__(self, home: Path) -> None:
        self.home = home
        self.project = home / "project"
        for directory in (home, self.project):
            directory.mkdir(0o700)
            os.chown(directory, NOBODY, NOBODY)
        shutil.copy(find_uv(), home / "uv")

    def write(self, name: str, text: str) -> None:
        """Create a file of the project."""
        self.run(f"mkdir -p $(dirname {name}); cat > {name} <<'END'\n{text}\nEND")

    @contextmanager
    def begin(self, script: str, user: str = "") -> Iterator[subprocess.Popen[str]]:
        """Run a shell script with the login of a user, at most until the context exits."""
        variables = {
            **network_variables(),
            **index_variables(os.environ),
            "HOME": str(self.home),
            "USER": self.home.name,
            "PATH": f"{self.project}/.venv/bin:{self.home}:/usr/local/bin:/usr/bin:/bin",
            "TRIMAST_CLUSTERS": str(self.home / "logins" / user),
        }
        with subprocess.Popen(
            [*as_user(NOBODY), "sh", "-ec", script],
            env=variables,
            cwd=self.project,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as process:
            try:
                yield process
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)

    def run(self, script: str, user: str = "") -> str:
        """Return the stdout of a shell script, which must succeed."""
        with self.begin(script, user) as process:
            return finish(process)


def finish(process: subprocess.Popen[str]) -> str:
    """Return the stdout of a process, which must succeed."""
    output, _ = process.communicate(timeout=COMMAND_TIMEOUT_S)
    assert process.returncode == 0, output
    return output


class RemoteCluster:
    """Three masters, and two agents with two CPUs each. The first agent can lose power."""

    def __init__(self, cluster: JoinedCluster, disk: LoopDisk) -> None:
        self.cluster = cluster
        self._disk = disk
        for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        for _ in range(2):
            cluster.set_up("join", for_masters)
        for ports in ("31000-31099", "31100-31199"):  # The agents share the network of one host.
            cluster.agent_settings["resources"] = f"cpus:2;mem:4096;disk:1000;ports:[{ports}]"
            cluster.set_up("join", for_agents)
        cluster.log_in("monitor", "admin")
        self.agents = cluster.machines[3:]
        self.laptop = Laptop(cluster.directory / "home")

    def log_in(self, user: str) -> None:
        """Log in a developer on the laptop, whose project must have Trimast by now."""
        token = self.cluster.token("user", user, "--level", "developer")
        self.laptop.run(f"echo {token} | trimast login -", user)

    def count_builds(self, agent: Path) -> int:
        """Return the number of environments that an agent has built since its start."""
        return read_agent_counter(self.cluster, "monitor", agent, _BUILDS)

    def cut_power(self) -> None:
        """Kill all processes of the first agent's machine, and discard its unsynced data."""
        machine = self.agents[0]
        processes = [psutil.Process(self.cluster.pid(machine, "agent"))]
        for identity in (*keepers_under(machine), *launchers_under(machine)):
            with suppress(psutil.NoSuchProcess):
                parent = psutil.Process(identity.pid)
                processes += [parent, *parent.children(recursive=True)]
        # No process may react to the death of another.
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for process in processes:
                with suppress(psutil.NoSuchProcess):
                    process.send_signal(number)
        kill_tasks_under(machine)
        self._disk.cut_power()

    def restore_power(self) -> None:
        """Start the first agent with a new boot id."""
        boot_id = self.cluster.directory / str(uuid.uuid4())
        boot_id.write_text(f"{boot_id.name}\n")
        boot = 'mount --bind "$0" /proc/sys/kernel/random/boot_id; exec "$@"'
        start = [sys.executable, "-P", "-m", "trimast.cli", "start", "agent"]
        subprocess.run(
            ["unshare", "--mount", "sh", "-ec", boot, boot_id, *start, "--dir", self.agents[0]],
            timeout=COMMAND_TIMEOUT_S,
            check=True,
        )


@contextmanager
def start_remote_cluster() -> Iterator[RemoteCluster]:
    with ExitStack() as stack:
        # Unlike other tests, these need the certificate authorities of the machine.
        stack.enter_context(pytest.MonkeyPatch.context()).delenv("SSL_CERT_FILE", raising=False)
        # Tasks have other users, and a /tmp of their own.
        directory = Path(stack.enter_context(TemporaryDirectory(dir="/var/lib")))
        directory.chmod(0o755)
        disk = stack.enter_context(loop_disk(directory / "machine-4", size_mib=16_384))
        cluster = stack.enter_context(closing(JoinedCluster(directory, separates_users=True)))
        yield RemoteCluster(cluster, disk)
