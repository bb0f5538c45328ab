"""Pods of a running release are restarted, killed, upgraded, evicted and scaled."""

from itertools import permutations
from typing import Final

import pytest

from tests.harness.kubernetes.release import (
    Release,
    commands_with,
    find_leader_pod,
    list_agents,
    start_job,
    wait_until,
)
from tests.harness.kubernetes.writes import measure_write_gaps

MASTERS: Final = ("trimast-m1-0", "trimast-m2-0", "trimast-m3-0")
AGENT: Final = "trimast-agent-0"


def report_gaps(gaps_s: list[float]) -> None:
    print(f"the longest gap between {len(gaps_s)} writes was {max(gaps_s):.2f} s")


def count_restarts(release: Release) -> int:
    pods = release.pods("master").values()
    return sum(pod["status"]["containerStatuses"][0]["restartCount"] for pod in pods)


@pytest.mark.parametrize("order", list(permutations("123")), ids="".join)
def test_writes_continue_while_all_masters_restart(
    installed: Release, order: tuple[str, ...]
) -> None:
    with measure_write_gaps() as gaps_s:
        for number in order:
            pod = f"trimast-m{number}-0"
            installed.kubectl(f"delete pod {pod}")
            installed.wait_for_pods(pod)
    report_gaps(gaps_s)


def test_twenty_rounds_of_the_drill_restart_no_container(installed: Release) -> None:
    restarts = count_restarts(installed)
    print(installed.shell("trimast drill kill-leader --yes --times 20"))
    assert count_restarts(installed) == restarts


def test_a_frozen_leader_resumes(installed: Release) -> None:
    installed.shell("trimast drill freeze-leader --yes")


def test_an_upgrade_replaces_all_masters_and_no_task(installed: Release) -> None:
    job = start_job()
    old_pods = installed.pod_uids("master")
    installed.values["backup"]["kept"] = 100
    installed.shell("trimast config set backups_kept 100")
    with measure_write_gaps() as gaps_s:
        installed.upgrade()
    assert installed.pod_uids("master").isdisjoint(old_pods)
    assert job.attempts == []
    job.cancel()
    report_gaps(gaps_s)


def test_a_rollback_repairs_a_master_that_cannot_start(installed: Release) -> None:
    old_pods = installed.pod_uids("master")
    installed.values["masters"]["env"] = [{"name": "TRIMAST_AGENT_PING_MS", "value": "soon"}]
    with measure_write_gaps() as gaps_s:
        with pytest.raises(AssertionError, match="UPGRADE FAILED"):
            installed.upgrade(timeout="15s")
        del installed.values["masters"]["env"]
        wait_until(lambda: "CrashLoopBackOff" in installed.kubectl("get pods"))
        installed.shell("helm rollback trimast -n trimast")
    assert len(installed.pod_uids("master") & old_pods) == 2
    installed.wait_until_healthy()
    report_gaps(gaps_s)


def test_a_drain_evicts_the_leader_but_no_second_master(installed: Release) -> None:
    nodes = {name: pod["spec"]["nodeName"] for name, pod in installed.pods("master").items()}
    leader_node = nodes.pop(find_leader_pod())
    follower_node = min(nodes.values())
    with measure_write_gaps() as gaps_s:
        try:
            installed.kubectl(f"drain {leader_node} --delete-emptydir-data --timeout=2m")
            with pytest.raises(AssertionError, match="disruption budget"):
                installed.kubectl(f"drain {follower_node} --delete-emptydir-data --timeout=3s")
        finally:
            installed.kubectl(f"uncordon {leader_node} {follower_node}")
        installed.wait_for_pods(*MASTERS, AGENT)
    installed.wait_until_healthy()
    report_gaps(gaps_s)


def test_tasks_of_a_deleted_agent_get_their_grace_and_use_no_retry(installed: Release) -> None:
    agent_id = list_agents()[AGENT]["id"]
    job = start_job("trap 'sleep 2; touch saved; exit 1' TERM; sleep infinity & wait")
    installed.kubectl(f"delete pod {AGENT}")
    installed.wait_for_pods(AGENT)
    wait_until(lambda: bool(job.attempts) and job.progress.running == 1)
    assert [attempt.reason for attempt in job.attempts] == ["agent_stopped"]
    assert installed.kubectl(f"exec {AGENT} -- find /var/lib/trimast -name saved")
    assert list_agents()[AGENT]["id"] == agent_id
    job.cancel()


def test_tasks_of_a_killed_agent_use_no_retry(installed: Release) -> None:
    job = start_job()
    # The container restarts in the same Pod, and so in the same PID namespace.
    installed.kubectl(f"exec {AGENT} -- sh -c 'kill -KILL -1' || true")
    wait_until(lambda: bool(job.attempts) and job.progress.running == 1)
    job.cancel()


def test_agents_are_added_and_removed(installed: Release) -> None:
    installed.values["agents"]["replicas"] = 3
    installed.upgrade()
    wait_until(lambda: len(list_agents()) == 3)
    installed.values["agents"]["replicas"] = 2
    agent_id = list_agents()["trimast-agent-2"]["id"]
    installed.shell(commands_with("agent remove").replace("ID", agent_id))
    installed.wait_until_healthy()
    active = {pod for pod, agent in list_agents().items() if agent["state"] == "active"}
    assert active == {AGENT, "trimast-agent-1"}
