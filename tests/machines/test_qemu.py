"""The packaged agent under systemd on a kernel with only cgroups v2, as most users have it."""

import pytest

from tests.harness.machines.cluster import MachineCluster
from trimast.jobs import JobFailed, submit


def test_tasks_are_limited_by_cgroups_v2_and_outlive_their_agent(cluster: MachineCluster) -> None:
    cluster.start()
    machine = cluster.bed.add_virtual_machine()
    machine.boot()
    assert machine.run("stat --file-system --format %T /sys/fs/cgroup") == "cgroup2fs"
    cluster.join(machine)

    show_limit = "cat /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/memory.max"
    limited = submit(f"until [ -e /run/gate ]; do sleep 1; done; {show_limit}", memory=64)
    greedy = submit("dd if=/dev/zero of=/dev/null bs=128M count=1", memory=32)
    with pytest.raises(JobFailed):
        greedy.wait(120)
    assert greedy.attempts[0].reason == "out_of_memory"

    machine.run("systemctl restart trimast-agent; touch /run/gate")
    assert "left-over" not in machine.run("journalctl --unit trimast-agent")
    limited.wait(120)
    assert len(limited.attempts) == 1
    assert int(limited.outputs()[0]) == 64 << 20
