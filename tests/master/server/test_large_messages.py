"""Large messages travel in parts, and are decoded outside the event loop."""

import asyncio
import threading
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import RUNNING
from tests.harness.leader.led_cluster import FRAMEWORK, LINK
from tests.harness.master.agent_service import HELLO, Master
from tests.harness.master.fake_context import Aborted
from trimast.agent.server.link_codec import OrderDecoder, message_to_protos
from trimast.master.server import agent_service
from trimast.master.server.agent_service import REPORTS_PER_BATCH_MAX, messages_from_orders
from trimast.model.access import AccessRules, Grant, KnownIdentity, Level
from trimast.model.agent import HeldTask
from trimast.model.agent_link import Inventory, LinkId, Ping, Pong, StatusReports
from trimast.model.identity import IdentityKind
from trimast.model.ids import TaskId
from trimast.net.grpc.server import MESSAGE_BYTES_MAX
from trimast.net.server.large_input import LARGE_BYTES
from trimast.protos.trimast.v1.agent_link_pb2 import AgentMessage


def test_a_large_inventory_reaches_the_leader_as_one() -> None:
    tasks = tuple(HeldTask(FRAMEWORK, TaskId(f"{n:0250}"), n) for n in range(20_000))
    parts = list(message_to_protos(Inventory(LINK, tasks)))
    assert max(p.ByteSize() for p in parts) < MESSAGE_BYTES_MAX < sum(p.ByteSize() for p in parts)
    master = Master()
    asyncio.run(master.talk(HELLO, *parts, *message_to_protos(Inventory(LINK, ()))))
    assert [each.tasks for each in master.events if isinstance(each, Inventory)] == [tasks, ()]


def test_an_inventory_that_would_stall_the_leader_is_refused() -> None:
    tasks = (HeldTask(FRAMEWORK, TaskId("t"), 1),) * 50_001
    with pytest.raises(Aborted, match="at most 50000 tasks"):
        asyncio.run(Master().talk(HELLO, *message_to_protos(Inventory(LINK, tasks))))


def test_a_pong_has_no_more_samples_than_an_agent_has_tasks() -> None:
    message = AgentMessage()
    for _ in range(50_001):
        message.pong.samples.add(task_id="t")
    master = Master()
    asyncio.run(master.talk(HELLO, message))
    [pong] = [event for event in master.events if isinstance(event, Pong)]
    assert len(pong.samples) == 50_000


def test_large_access_rules_reach_the_agent_as_one() -> None:
    names = [f"{number:0500}" for number in range(5_000)]
    identities = tuple(KnownIdentity(IdentityKind.MASTER, name, (b"key",)) for name in names)
    large = AccessRules(
        7,
        b"pem",
        identities,
        tuple((n, Grant(Level.VIEWER)) for n in names),
        revoked_masters=(b"key",),
    )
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


def test_a_revoked_leader_does_not_tell_its_agents_to_refuse_it() -> None:
    """Release 1.0 could revoke the only voter."""
    rules = AccessRules(7, b"pem", revoked_masters=(b"leader", b"other"))
    [message] = messages_from_orders([rules], epoch=3, leader_key=b"leader")
    assert message.access.revoked_masters == [b"other"]


def test_orders_are_encoded_only_when_their_message_is_due() -> None:
    orders = iter([Ping()] * 10)
    next(messages_from_orders(orders, epoch=3))
    assert len(list(orders)) == 8


def test_many_reports_reach_the_leader_in_batches() -> None:
    reports = StatusReports(LinkId(1), (RUNNING,) * (REPORTS_PER_BATCH_MAX + 1))
    master = Master()
    asyncio.run(master.talk(HELLO, *message_to_protos(reports)))
    sizes = [len(event.reports) for event in master.events if isinstance(event, StatusReports)]
    assert sizes == [REPORTS_PER_BATCH_MAX, 1]


def record_threads(monkeypatch: pytest.MonkeyPatch, decoder: str) -> list[bool]:
    """Return a list that says for each call of a decoder whether it blocked the event loop."""
    decode = getattr(agent_service, decoder)
    was_in_loop: list[bool] = []

    def recording(*arguments: Any) -> Any:
        was_in_loop.append(threading.current_thread() is threading.main_thread())
        return decode(*arguments)

    monkeypatch.setattr(agent_service, decoder, recording)
    return was_in_loop


def test_a_large_report_is_decoded_in_a_thread_and_in_order(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    was_in_loop = record_threads(monkeypatch, "report_from_proto")
    [large] = message_to_protos(StatusReports(LINK, (replace(RUNNING, sequence=1),)))
    large.updates.reports[0].message = "x" * LARGE_BYTES
    [small] = message_to_protos(StatusReports(LINK, (replace(RUNNING, sequence=2),)))
    master = Master()
    asyncio.run(master.talk(HELLO, large, small))
    assert was_in_loop == [False, True]
    batches = [event.reports for event in master.events if isinstance(event, StatusReports)]
    assert [report.sequence for [report] in batches] == [1, 2]


def test_a_large_hello_in_standby_is_decoded_in_a_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    was_in_loop = record_threads(monkeypatch, "hello_from_proto")
    large = AgentMessage()
    large.standby.hello.CopyFrom(HELLO.hello)
    large.standby.hello.description.boot_id = "x" * LARGE_BYTES
    asyncio.run(Master().talk(large, HELLO))
    assert was_in_loop == [False, True]
