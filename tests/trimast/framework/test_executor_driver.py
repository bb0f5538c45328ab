"""The driver of executors with the real API of an agent."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from tests.harness.agent.executor_api import Served, served
from tests.harness.agent.one_agent import EPOCH, KEY, LINK
from tests.harness.agent.one_executor import EXECUTOR
from tests.harness.conditions import until
from trimast.agent.core.effects import CloseExecutorStream
from trimast.agent.core.events import KillTasks, Order, OrderReceived
from trimast.framework import Executor, ExecutorDriver, NoAgent, TaskId, TaskInfo, TaskState
from trimast.model.agent_link import ExecutorMessage, KillTask, ReportsTaken, ShutDownExecutor


class Recorder(Executor):
    def __init__(self) -> None:
        self.heard: list[object] = []

    def launch(self, driver: ExecutorDriver, task: TaskInfo) -> None:
        self.heard.append(("launch", task.task_id))
        driver.update(task.task_id, TaskState.RUNNING, data=b"d", healthy=True)

    async def kill(self, driver: ExecutorDriver, task_id: TaskId, grace_ms: int | None) -> None:
        self.heard.append(("kill", task_id, grace_ms))
        driver.update(task_id, TaskState.KILLED)

    def message(self, driver: ExecutorDriver, data: bytes) -> None:
        self.heard.append(data)

    def shutdown(self, driver: ExecutorDriver) -> None:
        self.heard.append("shutdown")


def environment(one: Served, **more: str) -> dict[str, str]:
    return {
        "MESOS_AGENT_ENDPOINT": one.url.removeprefix("http://").partition("/")[0],
        "MESOS_FRAMEWORK_ID": "f",
        "MESOS_EXECUTOR_ID": "x",
        "MESOS_EXECUTOR_AUTHENTICATION_TOKEN": "token",
        "MESOS_CHECKPOINT": "1",
        **more,
    }


def order(one: Served, what: Order) -> None:
    one.submit(OrderReceived(LINK, EPOCH, what))


def made(one: Served) -> list[TaskState]:
    return [update.state for update in one.agent.state.tasks[KEY].stream.unacknowledged]


def tell(story: Callable[[Served, Recorder, asyncio.Task[None]], Awaitable[None]]) -> None:
    async def main() -> None:
        async with served(needs_token=True) as (one, _):
            recorder = Recorder()
            running = asyncio.create_task(ExecutorDriver(recorder, environment(one)).run())
            try:
                await until(lambda: len(recorder.heard) == 1)
                await story(one, recorder, running)
            finally:
                running.cancel()
                await asyncio.wait([running])

    asyncio.run(main())


def test_tasks_are_run_and_reported() -> None:
    async def story(one: Served, recorder: Recorder, running: asyncio.Task[None]) -> None:
        await until(lambda: made(one) == [TaskState.RUNNING])
        [report] = one.agent.state.tasks[KEY].stream.unacknowledged
        assert (report.data, report.healthy) == (b"d", True)
        order(one, KillTasks((KillTask(*KEY, 500),)))
        order(one, ExecutorMessage(*EXECUTOR, b"hi"))
        await until(lambda: made(one) == [TaskState.RUNNING, TaskState.KILLED])
        await until(lambda: b"hi" in recorder.heard)
        assert recorder.heard == [("launch", "t"), ("kill", "t", 500), b"hi"]

    tell(story)


def test_unacknowledged_updates_are_repeated_after_a_reconnect() -> None:
    async def story(one: Served, recorder: Recorder, running: asyncio.Task[None]) -> None:
        await until(lambda: made(one) == [TaskState.RUNNING])
        executor = one.agent.state.executors[EXECUTOR]
        first = executor.stream_id
        assert first is not None
        one.streams.perform(CloseExecutorStream(EXECUTOR, first))
        await until(lambda: executor.stream_id not in {None, first})
        assert made(one) == [TaskState.RUNNING]

    tell(story)


def test_a_shutdown_waits_for_the_last_acknowledgements() -> None:
    async def story(one: Served, recorder: Recorder, running: asyncio.Task[None]) -> None:
        await until(lambda: made(one) == [TaskState.RUNNING])
        order(one, ShutDownExecutor(*EXECUTOR))
        await until(lambda: "shutdown" in recorder.heard)
        assert not running.done()
        [report] = one.agent.state.tasks[KEY].stream.unacknowledged
        order(one, ReportsTaken((report.uuid,)))
        await asyncio.wait_for(running, 10)

    tell(story)


def test_an_executor_that_the_agent_does_not_know_exits() -> None:
    async def main() -> None:
        async with served() as (one, _):
            driver = ExecutorDriver(Recorder(), environment(one, MESOS_EXECUTOR_ID="y"))
            with pytest.raises(NoAgent, match="400: Executor cannot be found"):
                await driver.run()

    asyncio.run(main())


def test_an_executor_without_an_agent_reports_the_missing_environment() -> None:
    with pytest.raises(NoAgent, match="MESOS_AGENT_ENDPOINT is not set"):
        ExecutorDriver(Recorder(), {})


def test_an_agent_that_crashes_at_each_call_is_left_alone() -> None:
    async def main() -> None:
        asked = 0

        async def end(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            nonlocal asked
            asked += 1
            await reader.readuntil(b"\r\n\r\n")
            writer.close()

        server = await asyncio.start_server(end, "127.0.0.1", 0)
        host, port = server.sockets[0].getsockname()
        variables = {
            "MESOS_AGENT_ENDPOINT": f"{host}:{port}",
            "MESOS_FRAMEWORK_ID": "f",
            "MESOS_EXECUTOR_ID": "x",
            "MESOS_CHECKPOINT": "1",
        }
        async with server:
            with pytest.raises(NoAgent, match="the agent crashed 2 times while handling a call"):
                await ExecutorDriver(Recorder(), variables).run()
        assert asked == 2

    asyncio.run(main())
