"""The parser of Prometheus reads the metrics of every process."""

import asyncio
import urllib.request
from collections.abc import Iterator

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.harness.cluster.local_cluster import StartCluster, trimast
from tests.harness.conditions import eventually
from trimast.jobs import submit
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of

OF_A_MASTER = {
    "trimast_log_applied_index",
    "trimast_log_commands_committed",
    "trimast_log_commit_index",
    "trimast_log_commit_latency_seconds",
    "trimast_log_entries_committed",
    "trimast_log_leader_changes",
    "trimast_log_term",
    "trimast_master_agents",
    "trimast_master_epoch",
    "trimast_master_estimated_failure_tolerance",
    "trimast_master_failover_phase_seconds",
    "trimast_master_frameworks",
    "trimast_master_leading",
    "trimast_master_member_available",
    "trimast_master_offers",
    "trimast_master_tasks",
}
OF_THE_LEADER = {
    "trimast_master_agents_connected",
    "trimast_master_agents_stalled",
    "trimast_master_brake_engaged",
    "trimast_master_failure_tolerance",
    "trimast_master_frameworks_connected",
    "trimast_master_jobs_with_underreplicated_files",
    "trimast_master_offers_outstanding",
    "trimast_master_registration_backlog",
}
OF_AN_AGENT = {
    "trimast_agent_launches",
    "trimast_agent_link_up",
    "trimast_agent_reports_resent",
    "trimast_agent_tasks",
}


def samples_of(address: str) -> Iterator[tuple[str, dict[str, str], float, str]]:
    with urllib.request.urlopen(f"http://{address}/metrics", timeout=5) as reply:
        text = reply.read().decode()
    for family in text_string_to_metric_families(text):
        for sample in family.samples:
            yield sample.name, sample.labels, sample.value, family.name


def count_submissions(cluster: ClusterFile) -> float:
    leader = asyncio.run(leader_of(cluster, 10))
    return sum(
        value
        for name, labels, value, _ in samples_of(leader.http)
        if name == "trimast_master_commands_decided_total" and labels["command"] == "SubmitJob"
    )


def count_launches(cluster: ClusterFile) -> float:
    return sum(
        value
        for agent in cluster.agents
        for name, _, value, _ in samples_of(agent.http)
        if name == "trimast_agent_launches_total"
    )


def test_the_metrics_of_every_process_are_complete_and_can_be_parsed(
    quorum: ClusterFile,
) -> None:
    submissions_before = count_submissions(quorum)
    launches_before = count_launches(quorum)
    submit("true", count=3, masters=quorum.master_addresses).wait(60)

    leaders = {}
    for master in quorum.masters:
        samples = list(samples_of(master.http))
        assert {family for *_, family in samples} >= OF_A_MASTER
        values = {name: value for name, labels, value, _ in samples if not labels}
        leaders[master.id] = values["trimast_master_leading"]
        expected = OF_THE_LEADER if leaders[master.id] else set()
        assert values.keys() & OF_THE_LEADER == expected
        assert values["trimast_log_commit_index"] > 3
    leader = asyncio.run(leader_of(quorum, 10))
    assert leaders == {m.id: float(m.id == leader.id) for m in quorum.masters}
    assert count_submissions(quorum) == submissions_before + 1
    for agent in quorum.agents:
        assert {family for *_, family in samples_of(agent.http)} >= OF_AN_AGENT
    assert count_launches(quorum) == launches_before + 3


def test_only_the_leader_summarizes_the_health_of_agents(quorum: ClusterFile) -> None:
    leader = asyncio.run(leader_of(quorum, 10))
    for master in quorum.masters:
        url = f"http://{master.http}/v1/status/cluster"
        request = urllib.request.Request(url, headers={"Trimast-Forward": "no"})
        with urllib.request.urlopen(request, timeout=30) as response:
            assert response.url == f"http://{leader.http}/v1/status/cluster"


@pytest.mark.long
def test_the_events_give_the_cause_of_an_election(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=3, agents=0)
    trimast(cluster, "master", "transfer").check_returncode()
    assert eventually(
        lambda: "was asked to transfer" in trimast(cluster, "events", "--no-follow").stdout
    )
