"""A master in this process, with a stream to one agent and a record of its messages."""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any, Self

import grpc.aio

from trimast.link.compat.mesos_messages import status_report_from_proto
from trimast.mesos.codecs.resources import resources_to_proto
from trimast.model.resources import Resources
from trimast.model.status_update import StatusUpdate
from trimast.model.task_lifecycle import TaskState
from trimast.net.grpc_server import new_grpc_server, start_grpc_server
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.trimast.v1 import (
    agent_link_pb2,
    agent_link_pb2_grpc,
    cluster_pb2,
    cluster_pb2_grpc,
)

AGENT_ID = "agent-1"
WAIT_MAX_S = 60.0

_Context = grpc.aio.ServicerContext[Any, Any]


class FakeMaster(agent_link_pb2_grpc.AgentLinkServicer):
    """A master that sends the orders of a test, and records the agent's messages.

    It announces no version of the link, so agents treat it as a master of release 1.0.

    Attributes:
        takes_reports: Acknowledge each report at once.
        said: All messages of agents, in order, over all links.
        reports: All reports, also repeated ones.
    """

    def __init__(self, *, epoch: int = 1, takes_reports: bool = True, name: str = "m-1") -> None:
        self.epoch = epoch
        self.name = name
        self.is_leading = bool(epoch)
        self.takes_reports = takes_reports
        self.send_inventory = False
        self.link_timeout_ms = 10_000
        self.rejection: agent_link_pb2.AgentRejected | None = None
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
        greeting = agent_link_pb2.Greeting(master=master, is_invitation=self.is_leading)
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

    def order(self, **what: Any) -> None:
        """Send an order over the present link, for example `run=...`."""
        self.send(agent_link_pb2.MasterMessage(epoch=self.epoch, **what))

    def send(self, message: agent_link_pb2.MasterMessage) -> None:
        self._outbox.put_nowait(message)

    def close_link(self) -> None:
        self._outbox.put_nowait(None)

    def run(self, task_id: str, command: str, *, fence: int = 1, **more: Any) -> None:
        self.order(run=agent_link_pb2.RunTasks(tasks=[run_task(task_id, command, fence, **more)]))

    def kill(self, task_id: str, grace_ms: int | None = None) -> None:
        kill = agent_link_pb2.KillTask(framework_id="f", task_id=task_id, grace_ms=grace_ms)
        self.order(kill=agent_link_pb2.KillTasks(tasks=[kill]))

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
        if message.HasField("hello"):
            if self.rejection is not None:
                self.order(rejected=self.rejection)
                return
            self.order(
                welcome=agent_link_pb2.Welcome(
                    agent_id=message.hello.agent_id or AGENT_ID,
                    master_id="m-1",
                    link_timeout_ms=self.link_timeout_ms,
                    send_inventory=self.send_inventory,
                )
            )
        if message.HasField("reports"):
            reports = [status_report_from_proto(report) for report in message.reports.reports]
            self.reports += reports
            if self.takes_reports:
                uuids = [report.uuid for report in reports]
                self.order(taken=agent_link_pb2.ReportsTaken(uuids=uuids))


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
    framework_id: str = "f",
    container: mesos_pb2.ContainerInfo | None = None,
    **more: Any,
) -> agent_link_pb2.RunTask:
    return agent_link_pb2.RunTask(
        framework_id=framework_id,
        fence=fence,
        task=mesos_pb2.TaskInfo(
            name=task_id,
            task_id=mesos_pb2.TaskID(value=task_id),
            agent_id=mesos_pb2.AgentID(value=AGENT_ID),
            resources=resources_to_proto(Resources.of({"cpus": 100})),
            command=mesos_pb2.CommandInfo(value=command, **more),
            container=container,
        ),
    )
