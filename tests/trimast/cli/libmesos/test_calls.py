"""Calls reach the next leader once, also if the last one was lost with its answer."""

import asyncio

import pytest

from protos.mesos.v1.mesos_pb2 import FrameworkID
from protos.mesos.v1.scheduler.scheduler_pb2 import Call
from tests.trimast.cli.libmesos.fakes import FakeStream, as_any
from tests.trimast.cli.libmesos.messages import launch, update
from trimast.cli.libmesos import calls as subject
from trimast.cli.libmesos.calls import CallQueue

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
