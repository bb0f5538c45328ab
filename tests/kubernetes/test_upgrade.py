"""The upgrade from the chart and image of the previous release, as in docs/guides/kubernetes.md."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from deploy.release import ROOT
from tests.harness.kubernetes.images import CURRENT_TAG, RELEASED_TAG
from tests.harness.kubernetes.release import Release, commands_with
from tests.harness.machines.cache import released_source
from tests.harness.releases import PREVIOUS_RELEASE
from tests.upgrade.scenario import MASTERS, run_upgrade
from tests.upgrade.workload import AGENTS
from tests.upgrade.workstation import Workstation


class Pods:
    """A `Deployment` from the Helm chart."""

    old_version = PREVIOUS_RELEASE
    test_host = "10.200.0.1"
    drains_agents = True
    agents_can_mount = False

    def __init__(self, release: Release) -> None:
        self._release = release

    def install_old_release(self, workstation: Workstation) -> str:
        release = self._release
        release.use_chart_of(released_source(self.old_version))
        release.values["image"]["tag"] = RELEASED_TAG
        release.values["agents"]["replicas"] = AGENTS
        provision = commands_with("tls provision")
        printed = release.shell(f"PATH={workstation.path}\n{provision}")
        release.shell("helm install trimast deploy/helm/trimast -n trimast -f values.yaml")
        release.wait_for_pods(*(f"trimast-{master_id}-0" for master_id in MASTERS))
        release.wait_for_pods(*(f"trimast-agent-{number}" for number in range(AGENTS)))
        release.shell(commands_with("delete secret"))
        release.use_chart_of(ROOT)
        release.values["image"]["tag"] = CURRENT_TAG
        return printed

    def run_on_first_master(self, command: str) -> str:
        return self._release.kubectl(f"exec trimast-m1-0 -- {command}")

    def upgrade_first_master(self) -> None:
        self._release.shell(commands_with("--no-hooks"))

    def roll_back_first_master(self) -> None:
        self._release.shell(commands_with("helm rollback"))

    def kill_master(self, master_id: str) -> None:
        pod = f"trimast-{master_id}-0"
        self._release.kubectl(f"exec {pod} -- sh -c 'kill -KILL -1' || true")
        restart_count = "jsonpath={.status.containerStatuses[0].restartCount}"
        self._release.kubectl(f"wait pod {pod} --for='{restart_count}=1' --timeout=2m")

    def upgrade_masters(self) -> Iterator[int]:
        self._release.upgrade()
        yield len(MASTERS)

    def upgrade_agent(self, number: int) -> None:
        pod = f"trimast-agent-{number}"
        agents = json.loads(self.run_on_first_master("trimast agents --json"))
        [agent_id] = [agent["id"] for agent in agents if agent["hostname"].startswith(pod)]
        commands = commands_with("agent activate").replace("trimast-agent-0", pod)
        self._release.shell(commands.replace("ID", agent_id))

    def restore(self, backup: Path, key: str) -> str:
        self._release.kubectl(f"cp {backup} trimast-m1-0:/var/backups/trimast/{backup.name}")
        self._release.lose_masters_and_restore(backup.name, key)
        return f"trimast-m4.{self._release.namespace}.svc"


@pytest.mark.timeout(1800)
def test_work_continues_through_an_upgrade(release: Release, tmp_path: Path) -> None:
    run_upgrade(Pods(release), tmp_path / "workstation")
