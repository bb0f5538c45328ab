"""A release of the chart in a namespace of its own, operated as docs/guides/kubernetes.md says.

The test process is the operator's workstation, with TLS and a login.
"""

import json
import os
import re
import secrets
import sysconfig
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

import yaml

from deploy.release import ROOT
from tests.harness.conditions import eventually
from tests.harness.kubernetes.cluster import LOGS_VARIABLE
from tests.harness.kubernetes.images import CURRENT_TAG, REPOSITORY
from tests.harness.machines.host import run
from trimast.jobs import Job, submit
from trimast.jobs.connections import connect
from trimast.net.errors import ClusterError

_GUIDE: Final = ROOT / "docs" / "guides" / "kubernetes.md"
_NAMESPACE: Final = re.compile(r"(?<=-n )trimast|(?<=namespace )trimast|trimast(?=\.svc)")


def commands_with(marker: str) -> str:
    """Return the only block of commands in the guide that contains the marker."""
    blocks: list[str] = re.findall(r"```sh\n(.*?)```", _GUIDE.read_text(), re.DOTALL)
    [commands] = [block for block in blocks if marker in block]
    return commands


class Release:
    """The working directory of an operator.

    Attributes:
        values: The content of `values.yaml` for the next command.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        # With a reused name, DNS would still have the addresses of the previous test.
        self.namespace = f"test-{secrets.token_hex(3)}"
        self.values: dict[str, Any] = {
            "image": {"repository": REPOSITORY, "tag": CURRENT_TAG},
            "masters": {"resources": {"requests": {"cpu": "400m"}}},
            "agents": {"replicas": 1, "cpus": 1, "memoryMiB": 1024},
            "backup": {"storageClass": "shared"},
        }
        self.use_chart_of(ROOT)

    def use_chart_of(self, checkout: Path) -> None:
        link = self._directory / "deploy"
        link.unlink(missing_ok=True)
        link.symlink_to(checkout / "deploy")

    def shell(self, script: str) -> str:
        """Run commands that are written for the namespace `trimast`. All must succeed."""
        (self._directory / "values.yaml").write_text(yaml.safe_dump(self.values))
        script = _NAMESPACE.sub(self.namespace, script)
        return run("bash", "-o", "pipefail", "-ec", script, cwd=self._directory)

    def kubectl(self, arguments: str) -> str:
        return self.shell(f"kubectl -n trimast {arguments}")

    def install(self) -> None:
        """Install the chart, and log in as an administrator."""
        self.shell(commands_with("tls provision"))
        assert self.shell(commands_with("helm install")).endswith("hello\n")
        self.shell(commands_with("delete secret"))
        self.log_in()

    def log_in(self, master: str = "m1") -> None:
        token = f"trimast token user operator-{master} --level admin"
        self.kubectl(f"exec trimast-{master}-0 -- {token} | trimast login -")

    def upgrade(self, timeout: str = "5m") -> str:
        return self.shell(commands_with("--timeout 30m").replace("30m", timeout))

    def lose_masters_and_restore(self, backup: str, key: str) -> None:
        """Replace all masters by m4, m5 and m6, from a backup on their shared volume."""
        self.kubectl("delete statefulset trimast-m{1,2,3}")
        self.kubectl("delete pvc data-trimast-m{1,2,3}-0")
        self.values["masters"]["ids"] = ["m4", "m5", "m6"]
        restore = commands_with("init --restore").replace("FILE", backup).replace("KEY", key)
        self.shell(commands_with("here=") + restore)
        self.wait_for_pods("trimast-m4-0", "trimast-m5-0", "trimast-m6-0", "trimast-agent-0")

    def pods(self, component: str) -> dict[str, Any]:
        listing = self.kubectl(f"get pods -l app.kubernetes.io/component={component} -o json")
        return {pod["metadata"]["name"]: pod for pod in json.loads(listing)["items"]}

    def pod_uids(self, component: str) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.pods(component).values()}

    def wait_for_pods(self, *names: str) -> None:
        for name in names:
            self.kubectl(f"wait pod {name} --for=create --timeout=2m")
            self.kubectl(f"wait pod {name} --for=condition=Ready --timeout=2m")

    def wait_until_healthy(self) -> None:
        self.shell(
            "until trimast status >/dev/null; do ((SECONDS < 90)) || trimast status; sleep 2; done"
        )


@contextmanager
def open_release(directory: Path) -> Iterator[Release]:
    """Yield a release that is not installed yet. Afterwards, save its logs and delete it."""
    release = Release(directory)
    logs = Path(os.environ[LOGS_VARIABLE], f"{directory.name}.log")
    path = f"{sysconfig.get_path('scripts')}:{os.environ['PATH']}"
    with patch.dict(os.environ, PATH=path, TRIMAST_CLUSTERS=str(directory / "logins")):
        try:
            yield release
        finally:
            pods = "-l app.kubernetes.io/name=trimast"
            release.kubectl(f"get pods,events -o wide > {logs}")
            release.kubectl(f"logs {pods} --prefix --tail=-1 --ignore-errors >> {logs} || true")
            release.kubectl("delete statefulsets,jobs --all")
            release.kubectl("delete pods --all --grace-period=1")
            release.shell("kubectl delete namespace trimast --ignore-not-found --wait=false")


def wait_until(is_true: Callable[[], bool]) -> None:
    assert eventually(is_true, within_s=120, retry_on=(ClusterError,))


def find_leader_pod() -> str:
    service, _, _ = connect("").api.find_leader().partition(".")
    return f"{service}-0"


def list_agents() -> dict[str, Any]:
    """Return the agents by the name of their Pod."""
    agents = connect("").api.list("/v1/agents")
    return {agent["hostname"].partition(".")[0]: agent for agent in agents}


def start_job(script: str = "sleep infinity", **fields: Any) -> Job:
    """Submit a batch job without retries, and wait until it runs."""
    job = submit(script, cpus=0.1, retries=0, **fields)
    wait_until(lambda: job.progress.running == 1)
    return job
