"""An agent's machine shuts down or loses power, and returns."""

from pathlib import Path

import pytest

from tests.harness.machines.cluster import DEVELOPER, MachineCluster
from tests.harness.machines.records import AWAIT_GATE, PRINT_OUTPUT, expected_outputs
from trimast.jobs.errors import ResultsMissing


def test_a_shutdown_stops_tasks_in_order_and_uses_no_retry(cluster: MachineCluster) -> None:
    cluster.start()
    machine = cluster.add_agent()
    # With this policy, only an announced stop can move the instance.
    job = cluster.submit("batch", AWAIT_GATE, retries=0, lost_after="never")
    cluster.records.wait_for("start", "batch")
    spare = cluster.add_agent()
    machine.run("systemctl restart trimast-agent")
    cluster.wait_for_agent(machine)
    assert cluster.records.of("sigterm") == []
    machine.shut_down()
    assert cluster.records.of("sigterm", "batch")
    assert cluster.records.wait_for("start", "batch", 2, within_s=20).machine == spare.name
    cluster.wait_for_agent(machine, "stopped")
    assert "repair the network" not in cluster.status().output
    cluster.records.open_gate()
    job.wait(60)
    assert [attempt.reason for attempt in job.attempts] == ["agent_stopped", "exited"]
    machine.boot()
    cluster.wait_for_agent(machine)


@pytest.mark.parametrize("still_fits", [True, False], ids=["fits", "too_large"])
def test_an_agent_returns_with_less_memory(cluster: MachineCluster, still_fits: bool) -> None:
    cluster.start()
    machine = cluster.add_agent()
    job = cluster.submit("batch", memory=128 if still_fits else machine.memory_mib)
    cluster.records.wait_for("start", "batch")
    machine.cut_power()
    machine.memory_mib -= 2
    machine.boot()
    cluster.wait_for_agent(machine)
    cluster.submit("next", "true").wait(60)
    cluster.wait_until(lambda: bool(job.attempts), "the first attempt ends")
    assert job.attempts[0].reason == "machine_restarted"
    if still_fits:
        cluster.records.wait_for("start", "batch", 2)


def test_output_of_tasks_that_ended_without_an_agent_survives(cluster: MachineCluster) -> None:
    cluster.start()
    machine = cluster.add_agent()
    job = cluster.submit("batch", f"{AWAIT_GATE}; {PRINT_OUTPUT}", count=3)
    cluster.records.wait_for("start", "batch", 3)
    machine.run("systemctl stop trimast-agent; sync -f /")
    cluster.records.open_gate()
    cluster.records.wait_for("end", "batch", 3)
    machine.run("while pgrep -f 'record[ ]start'; do sleep 0.1; done")
    # The worst case: the exits reach the disk, and nothing else asks for the output to do so.
    machine.run("find /var/lib/trimast/agent -type f -path '*launcher*' -exec sync {} +")
    machine.cut_power()
    machine.boot()
    job.wait(60)
    assert job.outputs() == expected_outputs("batch", 3)


def test_lost_results_are_reported_or_recomputed(cluster: MachineCluster, tmp_path: Path) -> None:
    cluster.start()
    machine = cluster.add_agent()
    last_one_waits = f"[ $TRIMAST_TASK_NUMBER != 3 ] || {AWAIT_GATE}; {PRINT_OUTPUT}"
    running = cluster.submit("running", last_one_waits, count=4)
    finished = cluster.submit("finished", PRINT_OUTPUT, count=3)
    finished.wait(60)
    cluster.wait_until(lambda: running.progress.done == 3, "three instances are done")
    machine.cut_power()
    machine.boot()
    cluster.records.wait_for("start", "running", 5)

    with pytest.raises(ResultsMissing):
        finished.outputs()
    assert cluster.command("logs", "finished").code != 0
    assert cluster.command("job", "fetch", "finished", str(tmp_path)).code != 0
    assert list(tmp_path.rglob("stdout")) == []
    cluster.wait_until(lambda: "--lost" in cluster.status().output, "status names the remedy", 20)
    assert "--lost" in cluster.command("job", "show", "finished").output
    assert finished.state == "done"

    cluster.records.wait_for("end", "running", 6)
    cluster.records.open_gate()
    running.wait(60)
    assert running.outputs() == expected_outputs("running", 4)
    assert finished.retry(lost=True)
    finished.wait(60)
    assert finished.outputs() == expected_outputs("finished", 3)
    assert "--lost" not in cluster.status().output


def test_results_that_have_reached_the_disk_are_not_called_lost(cluster: MachineCluster) -> None:
    cluster.start()
    machine = cluster.add_agent()
    with cluster.acting_as(DEVELOPER):
        small = cluster.submit("small", f"mkdir d; echo x > d/file; {PRINT_OUTPUT}", count=3)
        large = cluster.submit("large", f"head -c 3M /dev/urandom > file; {PRINT_OUTPUT}", count=3)
        small.wait(60)
        large.wait(60)
    machine.reboot()
    cluster.wait_for_agent(machine)
    machine.cut_power()
    machine.boot()
    cluster.submit("after", "true").wait(60)
    with cluster.acting_as(DEVELOPER):
        for job in (small, large):
            assert job.outputs() == expected_outputs(job.name, 3)
    assert "--lost" not in cluster.status().output
