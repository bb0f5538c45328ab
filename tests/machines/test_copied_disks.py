"""Clones, templates, restored disks and reinstalled machines."""

import pytest

from tests.harness.machines.cluster import ADMIN, MachineCluster
from tests.harness.machines.faults import AGENT_REFUSED, prepare_unattended_clone
from tests.harness.machines.machine import Machine
from trimast.jobs import JobFailed


def clone_of(cluster: MachineCluster, original: Machine) -> Machine:
    """Return a clone that is off, once the original is back in service."""
    original.shut_down()
    clone = cluster.bed.add_container(original.disk)
    original.boot()
    cluster.wait_for_agent(original)
    return clone


def run_ten_instances_once(cluster: MachineCluster) -> set[str]:
    """Return the names of the machines that ran them."""
    job = cluster.submit("once", "sleep 2", count=10, at_most_once=True, strategy="spread")
    cluster.wait_until(lambda: job.state in ("done", "failed"), "the job ends")
    starts = cluster.records.of("start")
    assert sorted(start.number for start in starts) == list(range(10))
    assert job.state == "done"
    return {start.machine for start in starts}


def test_a_clone_that_joins_becomes_another_agent(cluster: MachineCluster) -> None:
    cluster.start()
    original = cluster.add_agent()
    before = cluster.agents_at(original)
    clone = clone_of(cluster, original)
    clone.boot()
    printed = cluster.join(clone)
    assert run_ten_instances_once(cluster) == {original.name, clone.name}
    assert "agent trust" not in printed
    assert list(cluster.agents_at(clone).values()) == ["active"]
    # Only a new connection shows that the original's certificate is still valid.
    original.reboot()
    cluster.wait_for_agent(original)
    assert cluster.agents_at(original) == before


def test_a_clone_that_only_boots_is_refused_and_named(cluster: MachineCluster) -> None:
    cluster.start()
    original = cluster.add_agent()
    clone = clone_of(cluster, original)
    prepare_unattended_clone(clone, original)
    clone.boot()
    clone.try_run("systemctl is-system-running --wait")
    assert run_ten_instances_once(cluster) == {original.name}
    cluster.wait_until(lambda: clone.try_run(AGENT_REFUSED).code == 0, "the clone gives up")
    assert "trimast join" in clone.run("journalctl --boot --unit trimast-agent")
    status = cluster.status().output
    assert original.address in status
    assert clone.address in status


@pytest.mark.parametrize("has_joined", [False, True], ids=["never_joined", "reset"])
def test_a_template_gives_distinct_agents(cluster: MachineCluster, has_joined: bool) -> None:
    cluster.start()
    template = cluster.bed.add_container()
    template.boot()
    if has_joined:
        cluster.join(template)
        assert template.try_run("trimast agent reset").code != 0
        template.run("systemctl stop trimast-agent; trimast agent reset")
    template.run("truncate --size 0 /etc/machine-id")
    template.shut_down()
    machines = [cluster.bed.add_container(template.disk) for _ in range(2)]
    for machine in machines:
        machine.boot()
        cluster.join(machine)
    assert run_ten_instances_once(cluster) == {machine.name for machine in machines}


def test_a_restored_disk_does_not_repeat_a_launch_that_it_forgot(cluster: MachineCluster) -> None:
    cluster.start()
    machine = cluster.add_agent()
    before = cluster.agents_at(machine)
    machine.shut_down()
    saved = machine.save_disk()
    machine.boot()
    cluster.submit("connected", "true").wait(60)
    # Orders still arrive, but the leader never learns that the tasks have started.
    machine.run(f"ip route add blackhole {cluster.leader().address}")
    once = cluster.submit("once", at_most_once=True)
    cluster.submit("batch")
    cluster.records.wait_for("start", "once")
    first = cluster.records.wait_for("start", "batch")
    machine.cut_power()
    machine.restore_disk(saved)
    machine.boot()
    assert cluster.records.wait_for("start", "batch", 2).attempt > first.attempt
    with pytest.raises(JobFailed):
        once.wait(60)
    assert len(cluster.records.of("start", "once")) == 1
    assert cluster.agents_at(machine) == before


def test_a_reinstalled_machine_replaces_its_former_agent(cluster: MachineCluster) -> None:
    cluster.start(has_short_timeouts=True)
    machine = cluster.add_agent()
    [old_id] = cluster.agents_at(machine)
    machine.cut_power()
    machine.restore_disk(cluster.bed.fresh_disk)
    machine.boot()
    cluster.wait_for_agent(machine, "unreachable")
    remedy = f"trimast agent remove {old_id}"
    assert remedy in cluster.status().output
    cluster.join(machine)
    cluster.wait_until(lambda: cluster.status().code == 0, "the former agent is replaced")
    with cluster.acting_as(ADMIN):
        removal = cluster.command("agent", "remove", old_id)
    assert removal.code == 0, removal.output
    assert list(cluster.agents_at(machine).values()) == ["active"]
    cluster.wait_until(lambda: cluster.status().code == 0, "the cluster is healthy")
