"""A leader tells its own agents from those of another cluster."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, LINK, LedCluster, orders_in
from trimast.master.leader.agents.foreign_agents import REMEMBERED_MS, list_foreign
from trimast.master.leader.effects import CloseAgentLink, InviteAgent
from trimast.master.leader.events import (
    AgentDisconnected,
    AgentKeyRefused,
    AgentsStandingBy,
    CommandRequested,
)
from trimast.master.registry.cluster.agents import RemoveAgent
from trimast.master.registry.cluster.restore import begin_restored_cluster, hold_work
from trimast.master.registry.records import ClusterIdentity
from trimast.master.registry.snapshot import capture
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks
from trimast.model.agent import Incarnation, inventory_digest
from trimast.model.agent_link import Hello, LinkId, Ping, Welcome
from trimast.model.ids import AgentId

NEW = Hello(LINK, AGENT, AGENT_INFO, inventory_digest(()), 0, incarnation=Incarnation("i1", "one"))
OLD = replace(
    NEW,
    link_id=LinkId(2),
    info=replace(AGENT_INFO, hostname="elsewhere"),
    epoch_seen=1,
    incarnation=Incarnation("i2", "two"),
    cluster_uuid="old",
)
WITHOUT_UUID = replace(OLD, cluster_uuid="")


def identify(cluster: LedCluster, uuid: str) -> LedCluster:
    cluster.registry.identity = ClusterIdentity(uuid, cluster.registry.restore.has_happened)
    return cluster


def restore(cluster: LedCluster) -> LedCluster:
    snapshot = begin_restored_cluster(capture(cluster.registry), 1_000_000)
    decoder = SnapshotDecoder()
    for chunk in snapshot_chunks(hold_work(snapshot, backup_at_ms=1, base_index=1_000)):
        decoder.take(chunk)
    return LedCluster(registry=decoder.state, index=1_000)


@pytest.mark.parametrize("hello", [OLD, WITHOUT_UUID])
@pytest.mark.parametrize("epoch_seen", [1, 2, 3])
@pytest.mark.parametrize("uuid", ["", "new"])
@pytest.mark.parametrize("is_id_taken", [False, True])
def test_an_agent_of_another_cluster_gets_no_order(
    hello: Hello, epoch_seen: int, uuid: str, is_id_taken: bool
) -> None:
    cluster = identify(LedCluster(), uuid)
    if is_id_taken:
        cluster.feed(NEW)
    cluster.elect("m2")
    index = cluster.index
    standing_by = AgentsStandingBy((replace(hello, epoch_seen=0),))
    assert cluster.feed(standing_by) == [InviteAgent(hello.link_id)]
    [effect] = cluster.feed(replace(hello, epoch_seen=epoch_seen))
    assert isinstance(effect, CloseAgentLink)
    assert cluster.index == index
    assert list_foreign(cluster.leader.state, cluster.now_ms) == [hello.info.http_address]
    assert list_foreign(cluster.leader.state, cluster.now_ms + REMEMBERED_MS) == []


def test_an_empty_work_directory_moves_an_agent() -> None:
    cluster = identify(LedCluster(), "new")
    cluster.feed(OLD)
    [welcome] = orders_in(cluster.agent_connects(None, info=OLD.info), Welcome)
    assert welcome.cluster_uuid == "new"
    assert list_foreign(cluster.leader.state, cluster.now_ms) == []


def test_an_agent_that_has_registered_before_the_id_is_told_of_it() -> None:
    cluster = LedCluster()
    cluster.feed(NEW)
    identify(cluster, "new")
    pings = orders_in(cluster.wait(2 * cluster.settings.agent_ping_ms), Ping)
    assert {ping.cluster_uuid for ping in pings} == {"new"}


def test_a_restore_keeps_the_id() -> None:
    cluster = restore(identify(LedCluster(), "old"))
    assert not orders_in(cluster.feed(replace(OLD, cluster_uuid="other")), Welcome)
    [welcome] = orders_in(cluster.feed(OLD), Welcome)
    assert welcome.cluster_uuid == "old"


@pytest.mark.parametrize("hello", [OLD, WITHOUT_UUID])
@pytest.mark.parametrize("uuid", ["", "new"])
def test_agents_return_to_a_backup_from_before_the_id(hello: Hello, uuid: str) -> None:
    cluster = identify(restore(LedCluster()), uuid)
    [welcome] = orders_in(cluster.feed(hello), Welcome)
    assert welcome.cluster_uuid == uuid


def test_a_removed_agent_that_knows_no_cluster_may_return() -> None:
    cluster = identify(LedCluster(), "new")
    cluster.feed(NEW)
    cluster.feed(AgentDisconnected(LINK))
    cluster.wait(cluster.settings.agent_timeout_ms + 2_000)
    cluster.feed(CommandRequested(1, RemoveAgent(AGENT)))
    assert not cluster.registry.agents
    assert orders_in(cluster.feed(replace(NEW, link_id=LinkId(2), epoch_seen=1)), Welcome)


def test_an_unknown_key_is_reported_unless_the_agent_was_revoked() -> None:
    cluster = LedCluster()
    cluster.feed(NEW)
    cluster.feed(AgentKeyRefused(AGENT))
    cluster.feed(AgentKeyRefused(AgentId("stranger")))
    assert list_foreign(cluster.leader.state, cluster.now_ms) == ["stranger"]
