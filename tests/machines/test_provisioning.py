"""The cloud-init file and the playbook of `deploy/`, with the real cloud-init and Ansible."""

import json
import shutil
from pathlib import Path
from typing import Any, Final

import pytest

from deploy.release import ROOT
from tests.harness.conditions import eventually
from tests.harness.machines.bed import Bed
from tests.harness.machines.cloud import (
    ZONE,
    format_user_data,
    read_join_log,
    set_user_data,
    wait_until_joined,
)
from tests.harness.machines.cluster import MachineCluster
from tests.harness.machines.host import copy_disk, mounted, run
from tests.harness.machines.machine import OUTSIDE, Machine
from tests.harness.machines.records import PRINT_OUTPUT, expected_outputs

SHOW_STATE: Final = """
systemctl show --property=InvocationID trimast-master trimast-agent
stat --format '%n %y' /etc/trimast/* /var/lib/trimast/*/settings.toml
sha256sum /var/lib/trimast/*/identity/*key*
"""


@pytest.fixture
def bare_disk(cloud_disk: Path) -> Path:
    """Return the image of a cloud without Trimast."""
    disk = cloud_disk.with_stem("bare")
    copy_disk(cloud_disk, disk)
    with mounted(disk) as root:
        run("dpkg", f"--root={root}", "--purge", "trimast")
        # The test bed may have added source files that the package does not know.
        shutil.rmtree(root / "opt/trimast", ignore_errors=True)
    return disk


def assert_cluster_works(cluster: MachineCluster, job_name: str) -> None:
    job = cluster.submit(job_name, PRINT_OUTPUT)
    job.wait(120)
    assert job.outputs() == expected_outputs(job_name, 1)
    cluster.wait_until(lambda: cluster.status().code == 0, "the cluster is healthy")


def read_zones(cluster: MachineCluster) -> set[str]:
    return {master["zone"] for master in cluster.get("/v1/autopilot")["masters"]}


def assert_no_template_is_exposed(machine: Machine, templates: Path) -> None:
    """Look in the journal, and in the files that a task could read."""
    journal = machine.run("journalctl --all")
    for kind in ("master", "agent"):
        template = (templates / kind).read_text().strip()
        assert template not in journal
        search = f"grep -rlsF '{template}' /etc /home /run /tmp /var/lib/cloud /var/log"
        assert not machine.try_run(
            f"setpriv --reuid 65534 --regid 65534 --clear-groups {search}"
        ).output


def test_cloud_init_outlasts_a_wrong_download_and_a_power_cut(
    bed: Bed, cluster: MachineCluster, bare_disk: Path, present_package: Path
) -> None:
    master = bed.add_container(bare_disk)
    agent = bed.add_container(bare_disk)
    cluster.masters.append(master)
    templates = cluster.create_templates(master.address, size=1)
    url = f"http://{agent.address}:8000/trimast.deb"
    sha256 = run("sha256sum", present_package).split()[0]
    zone_option = '--zone "$(cloud-init query availability_zone)"'
    set_user_data(master, format_user_data(templates / "master", url, sha256, zone_option))
    set_user_data(agent, format_user_data(templates / "agent", url, sha256))
    served = bed.outside / "trimast.deb"
    served.write_text("not the package")

    agent.boot()
    agent.run(f"systemd-run python3 -m http.server --directory {OUTSIDE}")
    master.boot()
    master.run("cloud-init status --wait --long; cloud-init schema --system")
    assert eventually(lambda: "did NOT match" in read_join_log(master), every_s=0.5)
    master.cut_power()
    shutil.copy(present_package, served)
    assert eventually(lambda: "waiting: " in read_join_log(agent), 180, every_s=0.5)
    assert_no_template_is_exposed(agent, templates)
    master.boot()
    wait_until_joined(master)
    wait_until_joined(agent)
    cluster.log_in_with(templates)
    assert_cluster_works(cluster, "first")
    assert read_zones(cluster) == {ZONE}

    for machine in (master, agent):
        machine.cut_power()
        machine.boot()
    master.wait_for_unit("trimast-master")
    cluster.wait_for_agent(agent)
    cluster.submit("second", "true").wait(120)
    assert len(cluster.agents_at(agent)) == 1
    assert_no_template_is_exposed(master, templates)


class ControlNode:
    """A machine that runs Ansible over SSH, as a user who needs sudo."""

    def __init__(self, bed: Bed, disk: Path) -> None:
        self._machine = bed.add_container(disk)
        self._machine.boot()
        self._machine.run("ssh-keygen -t ed25519 -N '' -f ~/.ssh/id_ed25519")
        self._log = bed.logs / "ansible.log"
        shutil.copytree(ROOT / "deploy/ansible", bed.outside / "ansible")

    def boot_managed(self, machine: Machine) -> None:
        """Boot a new machine that accepts the SSH key of this one."""
        key = self._machine.run("cat ~/.ssh/id_ed25519.pub")
        set_user_data(machine, f"#cloud-config\nssh_authorized_keys: {json.dumps([key])}\n")
        machine.boot()
        machine.run("cloud-init status --wait --long")
        machine.wait_for_unit("ssh")

    def run_playbook(self, options: str = "") -> set[str]:
        """Return the addresses of the machines for which Ansible reports a change."""
        output = self._machine.run(
            f"cd {OUTSIDE}\n"
            "export LC_ALL=C.UTF-8 ANSIBLE_HOST_KEY_CHECKING=0 ANSIBLE_PIPELINING=1\n"
            "ansible-playbook -i inventory.json ansible/playbook.yml --user debian -v --diff "
            f"-e trimast_package=$PWD/trimast.deb -e trimast_templates=$PWD/templates {options}"
        )
        with self._log.open("a") as log:
            print(output, file=log)
        rows = [line.split() for line in output.partition("PLAY RECAP")[2].splitlines()[1:]]
        assert rows, output
        return {row[0] for row in rows if "changed=0" not in row}


def format_group(machines: list[Machine]) -> dict[str, Any]:
    return {"hosts": {machine.address: {"trimast_zone": str(machine)} for machine in machines}}


def test_the_playbook_changes_only_machines_that_are_not_in_service(
    bed: Bed, cluster: MachineCluster, cloud_disk: Path, bare_disk: Path, present_package: Path
) -> None:
    control = ControlNode(bed, bare_disk)
    # An installation is slow, so only the last machine needs one.
    machines = [bed.add_container(cloud_disk) for _ in range(3)]
    machines.append(bed.add_container(bare_disk))
    for machine in machines:
        control.boot_managed(machine)
    cluster.masters += machines[:3]
    groups = {
        "trimast_master": format_group(cluster.masters),
        "trimast_agent": format_group(machines[2:]),
    }
    (bed.outside / "inventory.json").write_text(json.dumps(groups))
    templates = cluster.create_templates(",".join(master.address for master in cluster.masters))
    shutil.copytree(templates, bed.outside / "templates")
    shutil.copy(present_package, bed.outside / "trimast.deb")

    # Two forks are fewer than the masters that must wait for each other.
    assert control.run_playbook("--forks 2") == {machine.address for machine in machines}
    cluster.log_in_with(templates)
    assert cluster.get("/v1/autopilot")["failure_tolerance"] == 1
    assert_cluster_works(cluster, "first")
    assert read_zones(cluster) == {str(master) for master in cluster.masters}
    assert_no_template_is_exposed(machines[2], templates)

    states = [machine.run(SHOW_STATE) for machine in machines]
    assert control.run_playbook() == set()
    assert control.run_playbook(f"--check --limit {machines[2].address}") == set()
    assert [machine.run(SHOW_STATE) for machine in machines] == states

    reinstalled = machines[0]
    reinstalled.cut_power()
    reinstalled.restore_disk(cloud_disk)
    control.boot_managed(reinstalled)
    assert control.run_playbook() == {reinstalled.address}
    assert_cluster_works(cluster, "second")
    assert cluster.get("/v1/autopilot")["failure_tolerance"] == 1
