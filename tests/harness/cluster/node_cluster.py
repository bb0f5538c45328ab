"""A cluster with TLS whose machines have their own networks and disks, for jobs with `nodes`.

`python -m tests.harness.cluster.node_cluster` starts one, and runs each line of its input as a
shell command of the user alice.
"""

import json
import os
import shlex
import shutil
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import pytest

from tests.harness.clients.command import CommandResult
from tests.harness.cluster.joined_cluster import TOKEN
from tests.harness.conditions import eventually
from tests.incident.machines import Machine, Network

RESOURCES: Final = "cpus:2;mem:4096;disk:500;gpus:2"
AGENT: Final = "/var/lib/trimast/agent"
WAIT_MAX_S: Final = 180.0
SYSTEM_PATH: Final = "/usr/bin:/bin"

needs_nodes: Final = pytest.mark.skipif(
    os.geteuid() != 0 or not all(map(shutil.which, ("ip", "cc", "mpicc.mpich", "mpicc.openmpi"))),
    reason="needs root, and make test-long",
)


def with_tools(prefix: Path) -> str:
    """Return the options for a job that uses the programs of a virtual environment in place."""
    return f"--project none --requirements none --env PATH={prefix}/bin:{SYSTEM_PATH}"


class NodeCluster:
    """Masters, agents with two CPUs and two fake GPUs each, and the laptop of two users."""

    def __init__(self, network: Network, *, masters: int, agents: int, resources: str) -> None:
        self.shared = network.shared
        self.masters = [network.add_machine("master") for _ in range(masters)]
        self.agents = [network.add_machine("agent") for _ in range(agents)]
        self.laptop = network.add_machine("laptop")
        first = self.masters[0]
        for_masters, for_agents = TOKEN.findall(first.read("trimast init --cluster prod"))
        for master in self.masters[1:]:
            master.read(f"echo {for_masters} | trimast join -")
        for number, agent in enumerate(self.agents):
            hosts = f"127.0.0.1 localhost\\n127.0.1.1 {agent.name}\\n"  # As Debian maps them.
            agent.read(f"printf '{hosts}' >/run/hosts; mount --bind /run/hosts /etc/hosts")
            gpus = f"{2 * number},{2 * number + 1}"
            settings = shlex.quote(f'resources = "{resources}"\ngpus = "{gpus}"')
            agent.read(f"mkdir -p {AGENT}; echo {settings} >{AGENT}/settings.toml")
            agent.read(f"echo {for_agents} | trimast join -")
        for user in ("alice", "bob"):
            [token] = TOKEN.findall(first.read(f"trimast token user {user} --level developer"))
            self.laptop.read(f"mkdir {user}")
            self.read(f"mkdir work; echo {token} | trimast login -", user)

    def run(self, command: str, user: str = "alice") -> CommandResult:
        """Run a shell command in the directory of a user."""
        return self.laptop.try_to_run(
            f"export HOME=$HOME/{user}; cd; [ ! -d work ] || cd work\n{command}"
        )

    def read(self, command: str, user: str = "alice") -> str:
        """Return the output of a command that must succeed."""
        result = self.run(command, user)
        assert result.code == 0, f"{command}: {result.out}{result.err}"
        return result.out

    def write(self, name: str, text: str) -> None:
        self.read(f"printf %s {shlex.quote(text)} >{name}")

    def wait_for_output(self, job: str, text: str) -> str:
        """Wait until the running attempt of a job has printed a text, and return its output."""
        command = f"trimast logs {job}.0"
        assert eventually(lambda: text in self.run(command).out, WAIT_MAX_S)
        return self.read(command)

    def find_agent(self, task_id: str) -> Machine:
        """Return the machine that has the sandbox of a task."""
        find = f"find {AGENT}/data -name {task_id}"
        [agent] = [agent for agent in self.agents if agent.read(find)]
        return agent

    def find_leader(self) -> Machine:
        leader = json.loads(self.masters[0].try_to_run("trimast status --json").out)["leader"]
        for master in self.masters:
            if json.loads(master.read("cat /var/lib/trimast/master/ready"))["id"] == leader:
                return master
        raise AssertionError(f"no machine has the leader {leader}")


@contextmanager
def start_node_cluster(
    *, masters: int = 1, agents: int = 2, resources: str = RESOURCES
) -> Iterator[NodeCluster]:
    with (
        TemporaryDirectory() as directory,
        closing(Network(Path(directory), Path(sys.prefix))) as network,
    ):
        yield NodeCluster(network, masters=masters, agents=agents, resources=resources)


if __name__ == "__main__":
    with start_node_cluster() as started:
        print("ready", flush=True)  # noqa: T201
        for line in sys.stdin:
            done = started.run(line)
            print(f"{done.out}{done.err}exit code {done.code}", flush=True)  # noqa: T201
