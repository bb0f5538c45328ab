"""Calls reach the next leader once, even if the last leader was lost before it responded."""

import asyncio

import pytest

from tests.harness.mesos.proxy_fakes import FakeStream, as_any
from tests.harness.mesos.proxy_messages import launch, update
from trimast.mesos.proxy import calls as subject
from trimast.mesos.proxy.calls import CallQueue, UnconfirmedLaunches
from trimast.protos.mesos.v1.mesos_pb2 import FrameworkID
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call

F1 = FrameworkID(value="f1")
KILL, MESSAGE = Call(type=Call.KILL), Call(type=Call.MESSAGE)


async def after_a_failover(calls: CallQueue, lost: Call, *then: Call) -> tuple[FakeStream, object]:
    """The leader dies with this call, and others follow. Returns what the next leader hears."""
    calls.put(lost)
    await calls.send(as_any(FakeStream(loses=lost.type)), F1)
    for call in then:
        calls.put(call)
    stream = FakeStream()
    return stream, asyncio.create_task(calls.send(as_any(stream), F1))


async def heard(stream: FakeStream, count: int) -> list[Call]:
    return [await stream.received.get() for _ in range(count)]


def test_a_lost_launch_is_repeated_before_what_follows_it() -> None:
    async def story() -> None:
        calls = CallQueue()
        stream, _sending = await after_a_failover(calls, launch("t1", "t2"), KILL)
        [question] = await heard(stream, 1)
        assert [task.task_id.value for task in question.reconcile.tasks] == ["t1", "t2"]
        assert not calls.is_missing(update("t1").update.status)
        assert calls.is_missing(update("t2", "Reconciliation: Task is unknown").update.status)
        assert await heard(stream, 2) == [launch("t2"), KILL]

    asyncio.run(story())


def test_a_leader_that_decides_about_a_launch_is_asked_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(subject, "RECONCILE_INTERVAL_S", 0.0)

    async def story() -> None:
        stream, _sending = await after_a_failover(CallQueue(), launch("t1"))
        first, second = await heard(stream, 2)
        assert first == second

    asyncio.run(story())


def test_a_message_is_not_repeated_and_a_kill_is() -> None:
    async def story() -> None:
        stream, _sending = await after_a_failover(CallQueue(), MESSAGE, KILL)
        assert await heard(stream, 1) == [KILL]
        stream, _sending = await after_a_failover(CallQueue(), KILL)
        assert await heard(stream, 1) == [KILL]

    asyncio.run(story())


def test_calls_that_wait_for_a_leader_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subject, "CALLS_MAX", 1)

    async def story() -> None:
        calls = CallQueue()
        assert not calls.put(KILL).done()
        assert (await calls.put(KILL)).status == 503

    asyncio.run(story())


UNKNOWN = "Reconciliation: Task is unknown"
KNOWN = "Reconciliation: Latest task state"


def is_missing(launches: UnconfirmedLaunches, task_id: str, message: str) -> bool:
    return launches.is_missing(update(task_id, message).update.status)


def test_a_task_that_the_leader_does_not_have_is_launched_alone() -> None:
    launches = UnconfirmedLaunches()
    launches.add(launch("t1", "t2"))
    asked = launches.reconcile_call(FrameworkID(value="f1")).reconcile.tasks
    assert [task.task_id.value for task in asked] == ["t1", "t2"]
    assert not is_missing(launches, "t1", KNOWN)
    assert not is_missing(launches, "t3", UNKNOWN)  # The framework has asked about this one.
    assert is_missing(launches, "t2", UNKNOWN)
    assert (len(launches), list(launches.missing)) == (0, [launch("t2")])


def test_a_group_is_launched_again_as_a_whole() -> None:
    launches = UnconfirmedLaunches()
    launches.add(launch("t1", "t2", as_group=True))
    assert is_missing(launches, "t1", UNKNOWN)
    assert is_missing(launches, "t2", UNKNOWN)
    assert list(launches.missing) == [launch("t1", "t2", as_group=True)]
