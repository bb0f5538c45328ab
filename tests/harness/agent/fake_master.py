"""A master in this process, with a stream to one agent and a record of its messages."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any, Self

import grpc.aio

from trimast.link.orders import LINK_VERSION
from trimast.master.server.agent_service import event_from_message, messages_from_orders
from trimast.model.agent_link import (
    AgentRejected,
    Hello,
    KillTask,
    LinkId,
    Order,
    ReportsTaken,
    RunTask,
    StatusReports,
    Welcome,
)
from trimast.model.checks import HealthCheck
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo
from trimast.model.ids import AgentId, FrameworkId, MasterId, TaskId
from trimast.model.resources import Resources
from trimast.model.status_update import StatusUpdate
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState
from trimast.net.grpc.server import new_grpc_server, start_grpc_server
from trimast.protos.trimast.v1 import (
    agent_link_pb2,
    agent_link_pb2_grpc,
    cluster_pb2,
    cluster_pb2_grpc,
)

AGENT_ID = AgentId("agent-1")
CLUSTER_UUID = "0123456789abcdef0123456789abcdef"
WAIT_MAX_S = 60.0

_FRAMEWORK_ID = FrameworkId("f")
_Context = grpc.aio.ServicerContext[Any, Any]


class FakeMaster(agent_link_pb2_grpc.AgentLinkServicer):
    """A master that sends the orders of a test, and records the agent's messages.

    It encodes and decodes with the functions of the real master.

    Args:
        cluster_uuid: The id of its cluster, which is "" before release 1.2.

    Attributes:
        takes_reports: Acknowledge each report at once.
        said: All messages of agents, in order, over all links.
        reports: All reports, also repeated ones.
    """

    def __init__(
        self,
        *,
        epoch: int = 1,
        takes_reports: bool = True,
        name: str = "m-1",
        cluster_uuid: str = CLUSTER_UUID,
    ) -> None:
        self.epoch = epoch
        self.name = name
        self.cluster_uuid = cluster_uuid
        self.is_leading = bool(epoch)
        self.takes_reports = takes_reports
        self.send_inventory = False
        self.link_timeout_ms = 10_000
        self.rejection: AgentRejected | None = None
        self.said: list[agent_link_pb2.AgentMessage] = []
        self.reports: list[StatusUpdate] = []
        self.links = 0
        self.port = 0
        self._outbox: asyncio.Queue[agent_link_pb2.MasterMessage | None] = asyncio.Queue()
        self._changed = asyncio.Condition()
        self._server: grpc.aio.Server | None = None

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    async def __aenter__(self) -> Self:
        self._server = server = new_grpc_server()
        agent_link_pb2_grpc.add_AgentLinkServicer_to_server(self, server)
        who_leads = _GetLeader(self)  # type: ignore[abstract]
        cluster_pb2_grpc.add_ClusterServicer_to_server(who_leads, server)
        self.port = await start_grpc_server(server, host="127.0.0.1", port=self.port)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def stop(self) -> None:
        if self._server is not None:
            await self._server.stop(None)

    async def Connect(  # noqa: N802 (named in the .proto)
        self,
        request_iterator: AsyncIterator[agent_link_pb2.AgentMessage],
        context: _Context,
    ) -> AsyncIterator[agent_link_pb2.MasterMessage]:
        master = cluster_pb2.GetLeaderReply(master_id=self.name, leading=self.is_leading)
        greeting = agent_link_pb2.Greeting(
            master=master,
            is_invitation=self.is_leading,
            link_version=LINK_VERSION,
            cluster_uuid=self.cluster_uuid,
        )
        yield agent_link_pb2.MasterMessage(epoch=self.epoch, greeting=greeting)
        if not greeting.is_invitation:
            await self.until(lambda: self.is_leading)
            greeting.is_invitation = True
            yield agent_link_pb2.MasterMessage(epoch=self.epoch, greeting=greeting)
        self.links += 1
        outbox: asyncio.Queue[agent_link_pb2.MasterMessage | None] = asyncio.Queue()
        reading = asyncio.create_task(self._read(request_iterator, outbox))
        try:
            while (message := await outbox.get()) is not None:
                yield message
        finally:
            reading.cancel()

    async def lead(self, epoch: int) -> None:
        """Invite the agent that waits at this master, which was created with epoch 0."""
        self.epoch, self.is_leading = epoch, True
        async with self._changed:
            self._changed.notify_all()

    def order(self, *orders: Order) -> None:
        """Send orders over the present link, in as few messages as a real master does."""
        for message in messages_from_orders(orders, epoch=self.epoch):
            self.send(message)

    def send(self, message: agent_link_pb2.MasterMessage) -> None:
        self._outbox.put_nowait(message)

    def close_link(self) -> None:
        self._outbox.put_nowait(None)

    def run(self, task_id: str, command: str, *, fence: int = 1, **more: Any) -> None:
        self.order(run_task(task_id, command, fence, **more))

    def kill(self, task_id: str, grace_ms: int | None = None) -> None:
        self.order(KillTask(_FRAMEWORK_ID, TaskId(task_id), grace_ms))

    async def until(self, is_true: Callable[[], bool]) -> None:
        """Wait until messages of the agent make this true."""
        async with asyncio.timeout(WAIT_MAX_S), self._changed:
            await self._changed.wait_for(is_true)

    async def until_reported(self, task_id: str, state: TaskState) -> StatusUpdate:
        def found() -> list[StatusUpdate]:
            return [r for r in self.reports if (r.task_id, r.state) == (task_id, state)]

        await self.until(lambda: bool(found()))
        return found()[-1]

    async def until_welcomed(self, links: int = 1) -> None:
        """Wait until the agent is registered over the link with this number."""
        await self.until(lambda: len(self.of_kind("hello")) >= links)

    def of_kind(self, kind: str) -> list[agent_link_pb2.AgentMessage]:
        return [message for message in self.said if message.WhichOneof("what") == kind]

    async def _read(
        self,
        messages: AsyncIterator[agent_link_pb2.AgentMessage],
        outbox: asyncio.Queue[agent_link_pb2.MasterMessage | None],
    ) -> None:
        async for message in messages:
            if message.HasField("hello"):  # The agent may decline an invitation.
                self._outbox = outbox
            self.said.append(message)
            self._respond(message)
            async with self._changed:
                self._changed.notify_all()

    def _respond(self, message: agent_link_pb2.AgentMessage) -> None:
        if message.HasField("standby"):  # The agent has sent this before its invitation.
            return
        event = event_from_message(LinkId(self.links), message)
        if isinstance(event, Hello):
            self._on_hello(event)
        elif isinstance(event, StatusReports):
            self._on_reports(event.reports)

    def _on_hello(self, hello: Hello) -> None:
        if self.rejection is not None:
            self.order(self.rejection)
            return
        welcome = Welcome(
            agent_id=hello.agent_id or AGENT_ID,
            master_id=MasterId(self.name),
            link_timeout_ms=self.link_timeout_ms,
            send_inventory=self.send_inventory,
            cluster_uuid=self.cluster_uuid,
        )
        self.order(welcome)

    def _on_reports(self, reports: Sequence[StatusUpdate]) -> None:
        self.reports += reports
        if self.takes_reports:
            uuids = tuple(report.uuid for report in reports)
            self.order(ReportsTaken(uuids))


class _GetLeader(cluster_pb2_grpc.ClusterServicer):
    def __init__(self, master: FakeMaster) -> None:
        self._master = master

    async def GetLeader(  # noqa: N802 (named in the .proto)
        self, request: cluster_pb2.GetLeaderRequest, context: _Context
    ) -> cluster_pb2.GetLeaderReply:
        master = self._master
        return cluster_pb2.GetLeaderReply(
            master_id=master.name, leading=master.is_leading, epoch=master.epoch, term=master.epoch
        )


def run_task(
    task_id: str,
    command: str,
    fence: int = 1,
    *,
    framework_id: FrameworkId = _FRAMEWORK_ID,
    container: ContainerInfo | None = None,
    health_check: HealthCheck | None = None,
    **command_fields: Any,
) -> RunTask:
    task = TaskInfo(
        task_id=TaskId(task_id),
        name=task_id,
        agent_id=AGENT_ID,
        resources=Resources.of({"cpus": 100}),
        command=CommandInfo(command, **command_fields),
        container=container,
        health_check=health_check,
    )
    return RunTask(framework_id, task, fence, user="")
