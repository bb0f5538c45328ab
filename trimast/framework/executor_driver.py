"""Keeps an executor subscribed to its agent, and retries unacknowledged status updates."""

import asyncio
import contextlib
import os
import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from types import TracebackType
from typing import Final, Self

import aiohttp

from trimast.framework.callbacks import Done, maybe_await
from trimast.mesos.codecs.statuses import task_state_to_proto
from trimast.mesos.codecs.tasks import task_info_from_proto
from trimast.mesos.json_parser import message_from_json
from trimast.mesos.json_writer import message_to_json
from trimast.mesos.recordio import RecordReader
from trimast.model.ids import ExecutorId, FrameworkId, TaskId
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import NS_PER_MS
from trimast.net.client.sessions import create_session
from trimast.process.clock import monotonic_ms, wall_ms
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.executor.executor_pb2 import Call, Event

PATH: Final = "/api/v1/executor"
RETRY_S: Final = 0.25
AGENT_RECOVERY_TIMEOUT_MS: Final = 15 * 60 * 1000
"""How long executors wait for a stopped agent before they exit."""
LAST_STATUSES_MS: Final = 5_000
"""How long an executor waits for acknowledgements of its last statuses before it exits."""

AGENT_CRASHES_MAX: Final = 2
"""Agent crashes after which a request is no longer retried, since it may be their cause."""


class NoAgent(Exception):
    """The agent rejected this executor, did not return in time, or crashes on each of its calls."""


@dataclass(frozen=True, slots=True)
class ExecutorEnvironment:
    """The variables that the agent sets in the executor's environment."""

    url: str
    framework_id: FrameworkId
    executor_id: ExecutorId
    token: str
    is_checkpointed: bool

    @classmethod
    def of(cls, environment: Mapping[str, str]) -> ExecutorEnvironment:
        """Parse the environment. Raises NoAgent if no agent started this process."""
        try:
            return cls(
                f"http://{environment['MESOS_AGENT_ENDPOINT']}{PATH}",
                FrameworkId(environment["MESOS_FRAMEWORK_ID"]),
                ExecutorId(environment["MESOS_EXECUTOR_ID"]),
                environment.get("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", ""),
                environment.get("MESOS_CHECKPOINT") == "1",
            )
        except KeyError as error:
            raise NoAgent(
                f"{error.args[0]} is not set; executors must be started by an agent"
            ) from None


class Executor:
    """The base class of executors. Override the callbacks that you need.

    Callbacks run one at a time, in event order, so start an asyncio task for long work. An
    exception in a callback propagates out of `ExecutorDriver.run`.
    """

    def launch(self, driver: ExecutorDriver, task: TaskInfo) -> Done:
        """Run the task, and report its state with `driver.update`."""
        return None

    def kill(self, driver: ExecutorDriver, task_id: TaskId, grace_ms: int | None) -> Done:
        """Stop the task and report it KILLED. May be called repeatedly, even after it has exited.

        Args:
            grace_ms: The grace period, or None to use the task's own kill policy.
        """
        return None

    def message(self, driver: ExecutorDriver, data: bytes) -> Done:
        """Handle a message from the framework."""
        return None

    def shutdown(self, driver: ExecutorDriver) -> Done:
        """Stop all tasks. `run` then returns, and the agent kills a process that does not exit."""
        return None


class ExecutorDriver:
    """Runs one executor, until the agent shuts it down or `stop` is called.

    Args:
        environment: Set by the agent; default: the environment of this process.
    """

    def __init__(self, executor: Executor, environment: Mapping[str, str] | None = None) -> None:
        self._executor = executor
        if environment is None:
            environment = os.environ
        self._environment = ExecutorEnvironment.of(environment)
        self._unacknowledged: dict[bytes, mesos_pb2.TaskStatus] = {}
        self._unsent: dict[bytes, None] = {}
        self._tasks: dict[str, mesos_pb2.TaskInfo] = {}
        self._messages: list[bytes] = []
        self._to_send = asyncio.Event()
        self._settled = asyncio.Event()
        self._settled.set()
        self._is_stopping = asyncio.Event()
        self._is_subscribed = False
        self._agent_crashes = 0

    @property
    def framework_id(self) -> FrameworkId:
        return self._environment.framework_id

    @property
    def executor_id(self) -> ExecutorId:
        return self._environment.executor_id

    def update(
        self,
        task_id: str,
        state: TaskState,
        *,
        message: str = "",
        data: bytes = b"",
        healthy: bool | None = None,
    ) -> None:
        """Report the state of a task.

        Updates are retried in order, even across agent restarts, until a master commits them.
        """
        status = mesos_pb2.TaskStatus(
            task_id=mesos_pb2.TaskID(value=task_id),
            state=task_state_to_proto(state),
            source=mesos_pb2.TaskStatus.SOURCE_EXECUTOR,
            executor_id=mesos_pb2.ExecutorID(value=self.executor_id),
            uuid=uuid.uuid4().bytes,
            timestamp=wall_ms() / 1000,
        )
        if message:
            status.message = message
        if data:
            status.data = data
        if healthy is not None:
            status.healthy = healthy
        self._unacknowledged[status.uuid] = status
        self._unsent[status.uuid] = None
        self._settled.clear()
        self._to_send.set()

    def send_message(self, data: bytes) -> None:
        """Send a message to the framework. Delivery is not guaranteed."""
        self._messages.append(data)
        self._to_send.set()

    def stop(self) -> None:
        """Make `run` return after the last statuses are acknowledged."""
        self._is_stopping.set()

    async def run(self) -> None:
        """Run the executor until it is stopped.

        Raises:
            NoAgent: The agent rejected this executor, or did not return in time.
        """
        try:
            async with create_session() as session, asyncio.TaskGroup() as group:
                following = group.create_task(self._stay_subscribed(session))
                sending = group.create_task(self._keep_sending(session))
                await self._is_stopping.wait()
                # The agent detects the exit of tasks whose last status was not acknowledged.
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._settled.wait(), LAST_STATUSES_MS / 1000)
                following.cancel()
                sending.cancel()
        except BaseExceptionGroup as failures:
            raise failures.exceptions[0] from None

    async def __aenter__(self) -> Self:
        self._group = asyncio.TaskGroup()
        await self._group.__aenter__()
        self._group.create_task(self.run())
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.stop()
        await self._group.__aexit__(kind, error, traceback)

    async def _stay_subscribed(self, session: aiohttp.ClientSession) -> None:
        lost_ms = monotonic_ms()
        while True:
            try:
                await self._follow(session)
                lost_ms = monotonic_ms()
            except (aiohttp.ClientError, ConnectionError, TimeoutError) as error:
                if not self._is_subscribed:
                    self._on_no_response(error)
            was_subscribed = self._is_subscribed
            self._is_subscribed = False
            if was_subscribed:
                lost_ms = monotonic_ms()
            timeout_ms = AGENT_RECOVERY_TIMEOUT_MS if self._environment.is_checkpointed else 0
            if monotonic_ms() - lost_ms > timeout_ms:
                raise NoAgent("the agent did not come back in time")
            await asyncio.sleep(RETRY_S)

    async def _follow(self, session: aiohttp.ClientSession) -> None:
        """Serve one stream until it closes."""
        call = self._call(Call.SUBSCRIBE)
        call.subscribe.SetInParent()
        call.subscribe.unacknowledged_tasks.extend(self._tasks.values())
        for status in self._unacknowledged.values():
            call.subscribe.unacknowledged_updates.add().status.CopyFrom(status)
        resent = list(self._unacknowledged)
        no_timeout = aiohttp.ClientTimeout(total=None, sock_connect=5)
        async with self._post(session, call, no_timeout) as response:
            if response.status != 200:
                await self._raise_if_refused(response)
                return
            for status_uuid in resent:
                self._unsent.pop(status_uuid, None)
            records = RecordReader()
            async for data in response.content.iter_any():
                for record in records.feed(data):
                    await self._on_event(message_from_json(record, Event))

    async def _on_event(self, event: Event) -> None:
        match event.type:
            case Event.SUBSCRIBED:
                self._is_subscribed = True
                self._agent_crashes = 0
                self._to_send.set()
            case Event.LAUNCH:
                await self._launch(event.launch.task)
            case Event.LAUNCH_GROUP:
                for task in event.launch_group.task_group.tasks:
                    await self._launch(task)
            case Event.KILL:
                await self._kill(event.kill)
            case Event.ACKNOWLEDGED:
                self._acknowledged(event.acknowledged)
            case Event.MESSAGE:
                await maybe_await(self._executor.message(self, event.message.data))
            case Event.SHUTDOWN:
                await maybe_await(self._executor.shutdown(self))
                self.stop()
            case Event.ERROR:
                raise NoAgent(event.error.message)
            case _:
                pass  # Heartbeats, and events that only newer drivers know.

    async def _launch(self, task: mesos_pb2.TaskInfo) -> None:
        self._tasks[task.task_id.value] = task
        await maybe_await(self._executor.launch(self, task_info_from_proto(task)))

    async def _kill(self, kill: Event.Kill) -> None:
        policy = kill.kill_policy
        grace_ms: int | None = None
        if policy.HasField("grace_period"):
            grace_ms = policy.grace_period.nanoseconds // NS_PER_MS
        await maybe_await(self._executor.kill(self, TaskId(kill.task_id.value), grace_ms))

    def _acknowledged(self, acknowledged: Event.Acknowledged) -> None:
        self._tasks.pop(acknowledged.task_id.value, None)
        self._unsent.pop(acknowledged.uuid, None)
        self._unacknowledged.pop(acknowledged.uuid, None)
        if not self._unacknowledged:
            self._settled.set()

    async def _keep_sending(self, session: aiohttp.ClientSession) -> None:
        while True:
            await self._to_send.wait()
            self._to_send.clear()
            while self._is_subscribed and (self._unsent or self._messages):
                if not await self._send_next(session):
                    await asyncio.sleep(RETRY_S)

    async def _send_next(self, session: aiohttp.ClientSession) -> bool:
        """Send one status, or else one message. Return False if it was not accepted."""
        if self._unsent:
            status_uuid = next(iter(self._unsent))
            call = self._call(Call.UPDATE)
            call.update.status.CopyFrom(self._unacknowledged[status_uuid])
        else:
            status_uuid = None
            call = self._call(Call.MESSAGE)
            call.message.data = self._messages.pop(0)
        try:
            async with self._post(session, call, aiohttp.ClientTimeout(total=10)) as response:
                if response.status != 202:
                    await self._raise_if_refused(response)
                    return False
        except (aiohttp.ClientError, ConnectionError, TimeoutError) as error:
            self._on_no_response(error)
            return False
        self._agent_crashes = 0
        if status_uuid is not None:
            self._unsent.pop(status_uuid, None)
        return True

    def _on_no_response(self, error: Exception) -> None:
        """Raise NoAgent if the agent has repeatedly crashed while handling a call.

        Unacknowledged statuses are part of the next subscription.
        """
        if isinstance(error, aiohttp.ClientConnectorError | TimeoutError):
            return  # It was not sent, or the agent is only slow.
        self._agent_crashes += 1
        if self._agent_crashes >= AGENT_CRASHES_MAX:
            raise NoAgent(
                f"the agent crashed {self._agent_crashes} times while handling a call of "
                "this executor; check its log for the cause"
            )

    async def _raise_if_refused(self, response: aiohttp.ClientResponse) -> None:
        """Raise NoAgent, unless the status means that the agent is still restarting."""
        if response.status in {403, 503}:
            return
        raise NoAgent(f"{response.status}: {await response.text()}")

    def _post(
        self, session: aiohttp.ClientSession, call: Call, timeout: aiohttp.ClientTimeout
    ) -> aiohttp.client._RequestContextManager:
        headers = {"Content-Type": "application/json", "Accept": "application/json"}
        if self._environment.token:
            headers["Authorization"] = f"Bearer {self._environment.token}"
        body = message_to_json(call)
        return session.post(self._environment.url, data=body, headers=headers, timeout=timeout)

    def _call(self, kind: Call.Type.ValueType) -> Call:
        return Call(
            type=kind,
            framework_id=mesos_pb2.FrameworkID(value=self.framework_id),
            executor_id=mesos_pb2.ExecutorID(value=self.executor_id),
        )
