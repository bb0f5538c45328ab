"""Of several machines with one disk, only one acts as the agent."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.fleet_cluster import CLONE, FIRST, REBOOTED, FleetCluster, with_job
from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, SETTINGS, orders_in
from trimast.master.leader.agents.claims import (
    COPY_RECORDED_MS,
    DISPLACED_AGAIN_MS,
    PROBE_TIMEOUT_MS,
    Claim,
    judge_claim,
)
from trimast.master.leader.effects import CloseAgentLink, SendOrder
from trimast.master.leader.events import AgentDisconnected
from trimast.master.registry.cluster.agents import RecordAgentCopy
from trimast.master.registry.records import AgentRecord, AgentState
from trimast.master.views.jobs.volumes import explain_volumes
from trimast.model.agent import NO_INCARNATION, Incarnation
from trimast.model.agent_link import (
    AgentRejected,
    DiskSpace,
    Health,
    Hello,
    LinkId,
    Ping,
    Pong,
    Stall,
    StopAnnounced,
    Welcome,
)

TWIN = replace(CLONE, machine=FIRST.machine)
"""A clone that looks like a reboot, because it has copied the id of the machine too."""
DECIDED_MS = PROBE_TIMEOUT_MS + SETTINGS.tick_ms


@pytest.mark.parametrize(
    ("recorded", "claimed", "hostname", "is_vacant", "expected"),
    [
        (FIRST, FIRST, "other", False, Claim.GRANTED),
        (NO_INCARNATION, CLONE, "other", False, Claim.GRANTED),
        (FIRST, NO_INCARNATION, "other", False, Claim.GRANTED),
        (FIRST, REBOOTED, "host-1", False, Claim.GRANTED),
        (REBOOTED, TWIN, "host-1", False, Claim.GRANTED),
        (FIRST, TWIN, "other", False, Claim.POSTPONED),
        (FIRST, CLONE, "host-1", False, Claim.POSTPONED),
        (FIRST, CLONE, "other", True, Claim.GRANTED),
        (REBOOTED, CLONE, "other", True, Claim.COPY),
        (CLONE, FIRST, "other", True, Claim.COPY),
        (REBOOTED, replace(CLONE, ancestors=()), "other", True, Claim.GRANTED),
    ],
)
def test_a_claim_is_judged_by_place_and_descent(
    recorded: Incarnation, claimed: Incarnation, hostname: str, is_vacant: bool, expected: Claim
) -> None:
    record = AgentRecord(AGENT, AGENT_INFO, AgentState.ACTIVE, 0, 0, incarnation=recorded)
    info = replace(AGENT_INFO, hostname=hostname)
    hello = Hello(LinkId(1), AGENT, info, b"", 0, incarnation=claimed)
    assert judge_claim(record, hello, is_vacant=is_vacant, has_volumes=False) is expected


def repel(cluster: FleetCluster, incarnation: Incarnation) -> AgentRejected:
    """Send the hello of another machine, and let the connected agent respond to the probe."""
    [ping] = orders_in(cluster.hello(incarnation, ip_address="10.0.0.2"), Ping)
    effects = cluster.feed(Pong(cluster.current_link, probe=ping.probe))
    [rejection] = orders_in(effects, AgentRejected)
    assert SendOrder(cluster.newest_link, rejection) in effects
    return rejection


@pytest.mark.parametrize("incarnation", [CLONE, TWIN, FIRST])
def test_an_agent_that_responds_keeps_its_id(incarnation: Incarnation) -> None:
    cluster = with_job()
    rejection = repel(cluster, incarnation)
    assert rejection.is_copy
    assert "(10.0.0.2:5051) is a copy of agent a1 at host-1:5051" in rejection.reason
    cluster.wait(DECIDED_MS)
    assert cluster.current_link == 1
    copy = cluster.record().copy
    assert copy is not None
    assert copy.address == "10.0.0.2:5051"


@pytest.mark.parametrize(
    ("after_ms", "records"), [(COPY_RECORDED_MS - 1, 1), (COPY_RECORDED_MS, 2)]
)
def test_a_copy_that_keeps_trying_is_rarely_recorded(after_ms: int, records: int) -> None:
    cluster = with_job()
    repel(cluster, CLONE)
    cluster.now_ms += after_ms
    repel(cluster, CLONE)
    assert len(cluster.committed(RecordAgentCopy)) == records


def test_a_reboot_replaces_a_link_that_does_not_repeat_the_probe() -> None:
    cluster = with_job()
    cluster.hello(REBOOTED)
    assert not orders_in(cluster.wait(PROBE_TIMEOUT_MS - 1), Welcome)
    assert orders_in(cluster.wait(SETTINGS.tick_ms), Welcome)
    assert cluster.record().incarnation == REBOOTED


def test_the_wait_ends_when_the_former_link_closes() -> None:
    cluster = with_job()
    cluster.hello(REBOOTED)
    cluster.disconnect(AGENT)
    assert orders_in(cluster.wait(SETTINGS.tick_ms), Welcome)


def test_only_one_hello_waits_and_only_while_its_link_is_open() -> None:
    cluster = with_job()
    cluster.hello(TWIN)
    waiting = cluster.newest_link
    [closed] = cluster.hello(REBOOTED)
    assert closed == CloseAgentLink(cluster.newest_link, "another machine claims to be a1")
    cluster.feed(AgentDisconnected(waiting))
    assert not orders_in(cluster.wait(DECIDED_MS), Welcome)


@pytest.mark.parametrize("has_closed", [False, True])
def test_an_agent_that_reconnects_during_a_probe_keeps_its_id(has_closed: bool) -> None:
    cluster = with_job()
    cluster.hello(TWIN)
    waiting = cluster.newest_link
    if has_closed:
        cluster.disconnect(AGENT)
    assert CloseAgentLink(waiting, "a1 has reconnected") in cluster.hello(FIRST)
    cluster.wait(DECIDED_MS)
    assert cluster.record().incarnation == FIRST


@pytest.mark.parametrize(
    ("after_ms", "is_probed"), [(DISPLACED_AGAIN_MS - 1, True), (DISPLACED_AGAIN_MS, False)]
)
def test_live_snapshots_do_not_keep_displacing_each_other(after_ms: int, is_probed: bool) -> None:
    cluster = with_job()
    assert orders_in(cluster.hello(), Welcome)
    cluster.now_ms += after_ms
    assert bool(orders_in(cluster.hello(), Ping)) is is_probed


@pytest.mark.parametrize("original", [FIRST, REBOOTED])
def test_a_moved_disk_is_admitted_after_the_agent_timeout(original: Incarnation) -> None:
    cluster = with_job()
    [rejection] = orders_in(cluster.reconnect(CLONE), AgentRejected)
    assert not rejection.is_copy
    cluster.now_ms += SETTINGS.agent_timeout_ms + SETTINGS.tick_ms
    assert orders_in(cluster.hello(CLONE), Welcome)
    [rejection] = orders_in(cluster.reconnect(original), AgentRejected)
    assert rejection.is_copy


def test_after_an_announced_stop_a_moved_disk_is_admitted_at_once() -> None:
    cluster = with_job()
    cluster.feed(StopAnnounced(cluster.current_link))
    assert orders_in(cluster.reconnect(CLONE), Welcome)


@pytest.mark.parametrize("moved_from", ["first", "anywhere"])
def test_another_machine_gets_the_volumes_of_an_absent_agent_only_after_a_confirmation(
    moved_from: str,
) -> None:
    cluster = FleetCluster()
    cluster.hello()
    name = cluster.submit(volumes=["db:data"])
    cluster.feed(StopAnnounced(cluster.current_link))
    cluster.disconnect(AGENT)
    [rejection] = orders_in(cluster.hello(CLONE, moved_from="earlier"), AgentRejected)
    assert 'moved_from = "first"' in rejection.reason
    assert not rejection.is_copy
    state = cluster.leader.state
    assert "has appeared at host-1:5051" in " ".join(explain_volumes(state, cluster.job(name)))
    assert orders_in(cluster.hello(CLONE, moved_from=moved_from), Welcome)
    cluster.disconnect(AGENT)
    assert "has appeared" not in " ".join(explain_volumes(state, cluster.job(name)))


@pytest.mark.parametrize(
    ("claimed", "report", "gets_work"),
    [
        ({"stall": "it hangs"}, Stall(LinkId(2), ""), True),
        ({"is_short_of_space": True}, DiskSpace(LinkId(2), is_short=False), True),
        ({}, Stall(LinkId(2), "it hangs"), False),
        ({}, DiskSpace(LinkId(2), is_short=True), False),
        ({"health_error": "no mount"}, Health(LinkId(2), ""), True),
        ({}, Health(LinkId(2), "no mount"), False),
        ({}, StopAnnounced(LinkId(2)), False),
    ],
)
def test_a_report_counts_although_its_hello_still_waits(
    claimed: dict[str, object], report: Stall | Health | DiskSpace | StopAnnounced, gets_work: bool
) -> None:
    cluster = FleetCluster()
    cluster.hello()
    cluster.hello(REBOOTED, AGENT_INFO, **claimed)
    cluster.feed(report)
    assert orders_in(cluster.wait(DECIDED_MS), Welcome)
    cluster.submit()
    assert bool(cluster.all_running) is gets_work
