"""An agent that has announced its exit gets no work, and nobody waits for it."""

from tests.harness.leader.fleet_cluster import with_job
from tests.harness.leader.led_cluster import AGENT, SETTINGS
from trimast.master.leader.liveness.states import Condition
from trimast.master.registry.cluster.agent_lifecycle import AgentPhase
from trimast.model.agent_link import Pong, StopAnnounced


def test_no_retry_is_placed_on_a_stopping_agent() -> None:
    cluster = with_job()
    cluster.feed(StopAnnounced(cluster.current_link))
    cluster.lose(signal=15)
    cluster.wait(3_000)
    assert cluster.all_running == []
    assert cluster.record().has_announced_stop
    cluster.connect("spare")
    cluster.wait(100)
    assert cluster.all_running == ["job.0.1"]


def test_an_agent_stops_without_a_timeout_or_the_brake_and_may_return() -> None:
    cluster = with_job()
    cluster.feed(StopAnnounced(cluster.current_link))
    assert cluster.record().phase is AgentPhase.STOPPING
    cluster.disconnect(AGENT)
    cluster.wait(SETTINGS.tick_ms)
    assert cluster.record().phase is AgentPhase.STOPPED
    assert cluster.leader.state.brake.unresponsive_count == 0
    cluster.hello()
    assert cluster.record().phase is AgentPhase.ACTIVE


def test_a_new_leader_learns_of_the_stop_from_the_hello() -> None:
    cluster = with_job()
    cluster.elect()
    cluster.hello(is_stopping=True, is_short_of_space=True)
    assert cluster.record().phase is AgentPhase.STOPPING
    assert Condition.STOPPING in cluster.leader.state.agents.status(AGENT).conditions


def test_a_stop_that_commits_after_the_restart_is_corrected() -> None:
    cluster = with_job()
    cluster.holds_log = True
    cluster.feed(StopAnnounced(cluster.current_link))
    cluster.reconnect()
    cluster.release_log()
    cluster.feed(Pong(cluster.current_link))
    cluster.submit(name="later")
    assert "later.0.0" in cluster.all_running
