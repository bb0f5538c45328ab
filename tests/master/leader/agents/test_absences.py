"""The deadlines of absent agents survive a failover."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.fleet_cluster import FIRST, FleetCluster, with_job
from tests.harness.leader.job_cluster import an_agent
from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
    FRAMEWORK,
    LINK,
    SETTINGS,
    TASK,
    a_cluster_with_agent_and_framework,
    orders_in,
    updates_in,
)
from trimast.master.leader.agents.absences import RECORDED_MAX, TAKEOVER_GRACE_MS
from trimast.master.leader.events import AgentDisconnected
from trimast.master.leader.liveness.tracker import RESTART_GRACE_MS
from trimast.master.registry.cluster.agents import RecordAbsences
from trimast.master.registry.records import Absence
from trimast.model.agent import HeldTask
from trimast.model.agent_link import (
    AgentRejected,
    Goodbye,
    Hello,
    Inventory,
    LinkId,
    ManifestWritten,
    ResultsVerified,
    Stall,
)
from trimast.model.ids import AgentId
from trimast.model.task_lifecycle import TaskState

RECORDED_MS = 2_100


def fail_over(cluster: FleetCluster) -> None:
    """Elect a leader to which only a spare agent connects."""
    cluster.elect()
    cluster.connect("spare")


def is_replaced(cluster: FleetCluster) -> bool:
    return "job.0.1" in cluster.all_running


@pytest.mark.parametrize(("is_service", "lost_after_ms"), [(True, 13_000), (False, 28_000)])
def test_work_on_the_machine_of_a_dead_leader_is_replaced_in_the_usual_time(
    is_service: bool, lost_after_ms: int
) -> None:
    cluster = with_job(service=is_service)
    fail_over(cluster)
    cluster.wait(lost_after_ms - SETTINGS.agent_ping_ms)
    assert not is_replaced(cluster)
    cluster.wait(SETTINGS.agent_ping_ms)
    assert is_replaced(cluster)


def test_repeated_failovers_restart_no_deadline() -> None:
    cluster = with_job(service=True)
    cluster.disconnect(AGENT)
    cluster.wait(4_000)
    for elapsed_s in range(8, 33, 4):
        fail_over(cluster)
        cluster.wait(4_000)
        assert is_replaced(cluster) is (elapsed_s > 13)
        assert cluster.record().is_reachable is (elapsed_s < 30)


def test_an_overdue_agent_gets_a_moment_to_reach_a_new_leader() -> None:
    cluster = with_job(service=True)
    cluster.disconnect(AGENT)
    cluster.wait(RECORDED_MS)
    cluster.now_ms += 3_600_000
    fail_over(cluster)
    cluster.wait(TAKEOVER_GRACE_MS)
    assert cluster.record().is_reachable
    cluster.hello()
    cluster.wait(RECORDED_MS)
    assert not is_replaced(cluster)
    assert cluster.record().absence is None


def test_a_clock_that_was_ahead_postpones_no_deadline_for_long() -> None:
    cluster = with_job(service=True)
    cluster.registry.agents[AGENT] = replace(cluster.record(), absence=Absence(1 << 50, 1 << 50))
    fail_over(cluster)
    cluster.wait(RESTART_GRACE_MS + 15_000)
    assert is_replaced(cluster)
    assert not cluster.record().is_reachable


def test_the_time_for_a_restart_survives_a_failover() -> None:
    cluster = with_job(service=True)
    cluster.feed(Goodbye(cluster.current_link))
    cluster.wait(RECORDED_MS)
    fail_over(cluster)
    cluster.wait(RESTART_GRACE_MS)
    assert not is_replaced(cluster)


def test_prompt_reconnections_write_nothing() -> None:
    cluster = with_job()
    cluster.reconnect()
    cluster.wait(RECORDED_MS)
    cluster.elect()
    cluster.hello()
    cluster.wait(RECORDED_MS)
    assert not cluster.committed(RecordAbsences)


def test_an_absence_that_commits_after_the_return_is_erased() -> None:
    cluster = with_job()
    cluster.elect()
    cluster.holds_log = True
    cluster.wait(RECORDED_MS)
    cluster.hello()
    cluster.release_log()
    assert cluster.committed(RecordAbsences)
    assert cluster.record().absence is None


def test_absences_are_stored_once_in_batches() -> None:
    cluster = with_job()
    for number in range(RECORDED_MAX):
        agent_id = AgentId(f"idle{number}")
        cluster.registry.agents[agent_id] = replace(cluster.record(), agent_id=agent_id)
    cluster.elect()
    cluster.wait(5_000)
    sizes = [len(command.absences) for command in cluster.committed(RecordAbsences)]
    assert sizes == [RECORDED_MAX, 1]


def test_an_agent_that_is_rejected_again_and_again_loses_its_work_in_time() -> None:
    cluster = with_job(cpus=2, lost_after="10s")
    cluster.connect("spare")
    cluster.disconnect(AGENT)
    for elapsed_s in range(3, 40, 3):
        assert orders_in(cluster.hello(info=an_agent(cpus=1)), AgentRejected)
        cluster.wait(3_000)
        assert is_replaced(cluster) is (elapsed_s > 10)
    assert not cluster.record().is_reachable


def test_an_agent_that_never_finishes_its_handshake_loses_its_work_in_time() -> None:
    cluster = with_job(lost_after="10s")
    cluster.connect("spare")
    cluster.disconnect(AGENT)
    cluster.feed(
        Hello(cluster.newest_link, AGENT, AGENT_INFO, b"other tasks", 0, incarnation=FIRST)
    )
    cluster.wait(12_000)
    assert is_replaced(cluster)
    cluster.wait(30_000)
    cluster.feed(Inventory(cluster.newest_link, ()))
    assert AGENT not in cluster.leader.state.agents.link_of, "it has to be admitted again"
    cluster.hello()
    assert cluster.record().is_reachable


def test_restarts_of_a_stalled_agent_postpone_no_deadline() -> None:
    cluster = with_job(lost_after="60s")
    cluster.connect("spare")
    cluster.feed(Stall(cluster.current_link, "it hangs"))
    for elapsed_s in (30, 60, 90):
        cluster.feed(Goodbye(cluster.current_link))
        cluster.hello(stall="it hangs")
        cluster.wait(30_000)
        assert is_replaced(cluster) is (elapsed_s > 60)


@pytest.mark.parametrize("error_ms", [3_600_000, -3_600_000])
def test_the_clock_of_a_new_leader_moves_no_deadline(error_ms: int) -> None:
    cluster = with_job(lost_after="30m")
    cluster.now_ms += 3_600_000  # No clock shows a time before 1970.
    cluster.feed(Goodbye(cluster.current_link))
    cluster.wait(RECORDED_MS)
    cluster.now_ms += 1_800_000
    cluster.set_clock(error_ms)
    fail_over(cluster)
    cluster.wait(RESTART_GRACE_MS - 5_000)
    assert not is_replaced(cluster)
    cluster.wait(5_000)
    assert is_replaced(cluster)


@pytest.mark.parametrize("failover_s", [-3, 0, 1, 3])
@pytest.mark.parametrize("returns", [True, False])
def test_the_time_to_return_after_the_brake_survives_a_failover(
    failover_s: int, returns: bool
) -> None:
    cluster = with_job(service=True)
    cluster.disconnect(cluster.connect("spare"))
    cluster.disconnect(AGENT)
    cluster.wait(60_000)
    for second in range(-3, 13):
        if second == failover_s:
            cluster.elect()
        if second in (0, max(0, failover_s)):
            cluster.connect("spare")
        if second == 6 and returns:
            cluster.hello()
        cluster.wait(1_000)
    assert is_replaced(cluster) is not returns


def test_a_framework_learns_that_its_task_is_back_despite_an_interrupted_handshake() -> None:
    cluster = a_cluster_with_agent_and_framework()
    held = HeldTask(FRAMEWORK, TASK, cluster.running_task())
    cluster.feed(AgentDisconnected(LINK))
    cluster.wait(2 * SETTINGS.agent_timeout_ms)
    assert not updates_in(cluster.agent_connects(link_id=LinkId(2)))
    cluster.feed(AgentDisconnected(LinkId(2)))
    updates = updates_in(cluster.agent_connects(link_id=LinkId(3), holding=[held]))
    assert [update.state for update in updates] == [TaskState.RUNNING]


def test_an_unfinished_handshake_does_not_hold_the_quota_of_a_replacement() -> None:
    cluster = with_job(lost_after="10s", role="team")
    cluster.set_role("team", limit="cpus:1")
    cluster.connect("spare")
    cluster.disconnect(AGENT)
    hello = Hello(cluster.newest_link, AGENT, AGENT_INFO, b"other tasks", 0, incarnation=FIRST)
    cluster.feed(hello)
    cluster.wait(15_000)
    assert is_replaced(cluster)


@pytest.mark.parametrize(
    "message", [ResultsVerified(LINK, ()), ManifestWritten(LINK, "", 1, False)]
)
def test_an_agent_is_responsive_while_it_sends_any_message(
    message: ResultsVerified | ManifestWritten,
) -> None:
    cluster = with_job(lost_after="10s")
    cluster.connect("spare")
    cluster.unresponsive.add(AGENT)
    for _ in range(15):
        cluster.feed(message)
        cluster.wait(1_000)
    assert not is_replaced(cluster)


@pytest.mark.parametrize("gap_ms", [0, 500, 5_000])
def test_a_deadline_survives_an_admission_and_a_failover_in_one_outage(gap_ms: int) -> None:
    cluster = with_job(lost_after="20s")
    cluster.connect("spare")
    cluster.disconnect(AGENT)
    cluster.wait(10_000)
    larger = an_agent(cpus=4)
    cluster.feed(Hello(cluster.newest_link, AGENT, larger, b"other tasks", 0, incarnation=FIRST))
    cluster.wait(gap_ms)
    fail_over(cluster)
    cluster.wait(12_000 - gap_ms)
    assert is_replaced(cluster)


@pytest.mark.parametrize("absent_ms", [20_000, 60_000])
def test_a_new_leader_counts_no_former_outage_against_new_work(absent_ms: int) -> None:
    cluster = FleetCluster()
    cluster.hello()
    cluster.disconnect(AGENT)
    cluster.wait(absent_ms)
    cluster.hello()
    cluster.submit(lost_after="20s")
    assert "job.0.0" in cluster.all_running
    fail_over(cluster)
    cluster.wait(15_000)
    assert not is_replaced(cluster)
    assert cluster.record().is_reachable
