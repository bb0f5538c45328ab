"""A cluster of any build as its users have it: from `trimast init`, with TLS, and with uids.

Its tasks have the uid of an ordinary user, and their own /tmp. Benchmarks that use it need root.
"""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final
from unittest.mock import patch

from tests.bench.processes import cpu_s, reaped_cpu_s
from tests.bench.spread import Median
from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from trimast.auth.own_identity import OwnIdentity
from trimast.local.processes import launchers_under
from trimast.model.identity import IdentityKind
from trimast.model.join_token import parse_token
from trimast.net.client.http_peer import HttpPeer
from trimast.process.modules import IMPORT_ROOT

USER: Final = "ada"
_HTTP_PORT: Final = 5050
_GRPC_PORT: Final = 5052


class BuildCluster:
    """The machines of a cluster, and the login of `USER`.

    Attributes:
        masters, agents: The directories of the machines.
        scratch: A directory in which tasks may write.
        store: That directory as a result store.
        variables: Let a process use the build and the login.
    """

    def __init__(self, joined: JoinedCluster, checkout: str) -> None:
        self.joined = joined
        self.checkout = checkout
        self.masters: list[Path] = []
        self.agents: list[Path] = []
        self.scratch = joined.directory / "scratch"
        self.store = f"file://{self.scratch}"
        self._logins = joined.directory / "users" / USER
        self.variables = {"TRIMAST_CLUSTERS": str(self._logins), "PYTHONPATH": checkout}

    def start(self, masters: int, agents: int) -> None:
        self.scratch.mkdir()
        self.scratch.chmod(0o1777)
        joined = self.joined
        joined.agent_settings["result_stores"] = [self.store]
        printed = joined.set_up("init", "--cluster", "prod")
        tokens = {parse_token(token).kind: token for token in TOKEN.findall(printed)}
        for _ in range(masters - 1):
            joined.set_up("join", tokens[IdentityKind.MASTER])
        for _ in range(agents):
            joined.set_up("join", joined.token("agent"))
        self.masters = joined.machines[:masters]
        self.agents = joined.machines[masters:]
        joined.log_in(USER, "developer")

    @property
    def grpc_addresses(self) -> list[str]:
        return [f"{self.joined.address(master)}:{_GRPC_PORT}" for master in self.masters]

    def peer_of(self, master: Path) -> HttpPeer:
        address = f"{self.joined.address(master)}:{_HTTP_PORT}"
        return HttpPeer(address, OwnIdentity(self._logins / "prod"), IdentityKind.MASTER)

    def trimast(self, *arguments: str) -> str:
        """Return the output of a command of the user."""
        return self.joined.run(*arguments, user=USER)

    def run(self, program: str, *arguments: str) -> dict[str, float]:
        """Run Python source with the library of this build, and return the figures that it prints.

        They are a JSON object. Each list of samples in it is replaced by its median.
        """
        # Inside the checkout, jobs would bring it as their project.
        printed = subprocess.check_output(
            [sys.executable, "-P", "-c", program, *arguments],
            cwd=self.scratch,
            env={**os.environ, **self.variables},
        )
        figures = json.loads(printed).items()
        return {name: Median(each) if isinstance(each, list) else each for name, each in figures}

    def list_pids(self) -> dict[str, list[int]]:
        """Return the daemons by their kind."""
        leader = self.joined.leader()
        return {
            "leader": [self.joined.pid(leader)],
            "followers": [self.joined.pid(master) for master in self.masters if master != leader],
            "agents": [self.joined.pid(agent, "agent") for agent in self.agents],
            "launchers": [launcher.pid for launcher in launchers_under(self.joined.directory)],
        }


class CpuMeter:
    """Measures the CPU time of the daemons and the finished tasks from now on."""

    def __init__(self, cluster: BuildCluster) -> None:
        self._pids = cluster.list_pids()
        self._before_s = self._read_s()

    def read_ms(self, tasks: int) -> dict[str, float]:
        """Return the milliseconds of each kind of process for each of so many tasks."""
        used_s = self._read_s().items()
        return {kind: 1000 * (now_s - self._before_s[kind]) / tasks for kind, now_s in used_s}

    def _read_s(self) -> dict[str, float]:
        used_s = {kind: sum(map(cpu_s, pids)) for kind, pids in self._pids.items()}
        return used_s | {"tasks": sum(map(reaped_cpu_s, self._pids["launchers"]))}


@contextmanager
def cluster_of(
    checkout: str = IMPORT_ROOT,
    *,
    masters: int = 3,
    agents: int = 3,
    resources: str = "",
    master_settings: Mapping[str, int] | None = None,
) -> Iterator[BuildCluster]:
    """Run a cluster of a build. Meanwhile, the libraries of this process use its login."""
    # Below /tmp, tasks would get no /tmp of their own.
    with (
        tempfile.TemporaryDirectory(prefix="trimast-bench-", dir="/var/lib") as directory,
        closing(JoinedCluster(Path(directory), separates_users=True)) as joined,
    ):
        os.chmod(directory, 0o755)
        joined.variables |= {"PYTHONPATH": checkout, "PYTHONDONTWRITEBYTECODE": ""}
        joined.master_settings.update(master_settings or {})
        if resources:
            joined.agent_settings["resources"] = resources
        cluster = BuildCluster(joined, checkout)
        cluster.start(masters, agents)
        with patch.dict(os.environ, TRIMAST_CLUSTERS=cluster.variables["TRIMAST_CLUSTERS"]):
            yield cluster
