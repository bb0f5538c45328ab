"""Inventories and access rules above gRPC's size limit travel in parts."""

import asyncio

import pytest

from tests.harness.agent.one_agent import RUNNING
from tests.harness.leader.led_cluster import FRAMEWORK, LINK
from tests.harness.master.agent_service import HELLO, Master
from trimast.agent.server.link_codec import OrderDecoder, message_to_protos
from trimast.master.server.agent_service import REPORTS_PER_BATCH_MAX, messages_from_orders
from trimast.model.access import AccessRules, Grant, KnownIdentity, Level
from trimast.model.agent import HeldTask
from trimast.model.agent_link import Inventory, LinkId, Ping, StatusReports
from trimast.model.identity import IdentityKind
from trimast.model.ids import TaskId
from trimast.net.grpc_server import MESSAGE_BYTES_MAX


def test_a_large_inventory_reaches_the_leader_as_one() -> None:
    tasks = tuple(HeldTask(FRAMEWORK, TaskId(f"{n:0250}"), n) for n in range(20_000))
    parts = list(message_to_protos(Inventory(LINK, tasks)))
    assert max(p.ByteSize() for p in parts) < MESSAGE_BYTES_MAX < sum(p.ByteSize() for p in parts)
    master = Master()
    asyncio.run(master.talk(HELLO, *parts, *message_to_protos(Inventory(LINK, ()))))
    assert [each.tasks for each in master.events if isinstance(each, Inventory)] == [tasks, ()]


def test_large_access_rules_reach_the_agent_as_one() -> None:
    names = [f"{number:0500}" for number in range(5_000)]
    identities = tuple(KnownIdentity(IdentityKind.MASTER, name, (b"key",)) for name in names)
    large = AccessRules(7, b"pem", identities, tuple((n, Grant(Level.VIEWER)) for n in names))
    small = AccessRules(8, b"pem", identities[:1], ())
    parts = list(messages_from_orders([large, Ping(), small], epoch=3))
    assert max(p.ByteSize() for p in parts) < MESSAGE_BYTES_MAX < sum(p.ByteSize() for p in parts)
    decoded = map(OrderDecoder().decode, parts)
    assert [each for each in decoded if each is not None] == [large, Ping(), small]


def test_access_rules_are_encoded_once_for_all_agents_of_an_epoch() -> None:
    rules = AccessRules(7, b"pem", (), ())
    [first], [second], [later] = (messages_from_orders([rules], epoch=e) for e in (3, 3, 4))
    assert first is second
    assert later.epoch == 4


def test_orders_are_encoded_only_when_their_message_is_due() -> None:
    orders = iter([Ping()] * 10)
    next(messages_from_orders(orders, epoch=3))
    assert len(list(orders)) == 8


@pytest.mark.parametrize("link_version", [1, 2])
def test_many_reports_reach_the_leader_in_batches(link_version: int) -> None:
    reports = StatusReports(LinkId(1), (RUNNING,) * (REPORTS_PER_BATCH_MAX + 1))
    master = Master()
    asyncio.run(master.talk(HELLO, *message_to_protos(reports, link_version)))
    sizes = [len(event.reports) for event in master.events if isinstance(event, StatusReports)]
    assert sizes == [REPORTS_PER_BATCH_MAX, 1]
