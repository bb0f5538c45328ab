"""Calls to the leader are not delayed by other messages."""

import asyncio
from typing import Any, cast

import grpc.aio

from trimast.framework import calls
from trimast.framework.settings import DriverSettings
from trimast.framework.subscription import Subscription
from trimast.model.ids import FrameworkId, TaskId
from trimast.model.task_lifecycle import TaskState
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call
from trimast.protos.trimast.v1.scheduler_link_pb2 import Calls


class SlowStream:
    """A stream that accepts a state check only when the test allows it."""

    def __init__(self) -> None:
        self.written: asyncio.Queue[Calls] = asyncio.Queue()
        self.may_go_on = asyncio.Event()

    async def write(self, message: Calls) -> None:
        self.written.put_nowait(message)
        if message.checks:
            await self.may_go_on.wait()

    def cancel(self) -> None:
        self.may_go_on.set()


def test_a_call_during_a_state_check_is_sent_right_after_it() -> None:
    async def story() -> None:
        async with grpc.aio.insecure_channel("127.0.0.1:1") as channel, asyncio.timeout(10):
            subscription = Subscription(1, channel, Call(type=Call.SUBSCRIBE), DriverSettings())
            subscription.close()
            stream = SlowStream()
            subscription._stream = cast(Any, stream)
            writer = asyncio.create_task(subscription._write())
            subscription.check(calls.check(1, TaskState.RUNNING, [TaskId("t1")]))
            while not (await stream.written.get()).checks:
                pass
            subscription.send(calls.revive(FrameworkId("f1")))
            stream.may_go_on.set()
            [call] = (await stream.written.get()).calls
            assert call.type == Call.REVIVE
            writer.cancel()

    asyncio.run(story())
