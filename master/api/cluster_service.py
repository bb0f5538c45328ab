"""The gRPC service for operators: leader lookup, waiting for a new leader, listings, commands."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from functools import lru_cache
from hashlib import sha256
from typing import Any, Final

import grpc
import grpc.aio

from master.api.backups import BackupSender
from master.api.listings import LeaderProxy, ListingSender, RowSource, message_of
from master.api.membership import change_members, members_reply
from master.api.offer_explanations import explain_offers
from master.leader.effects import RespondToOperator
from master.leader.events import CommandRequested, LeaderEvent, PauseRequested
from master.registry.command import Command
from master.registry.epochs import ConfirmQuorum
from master.registry.frameworks import RemoveFramework
from master.registry.tasks import RequestKill
from master.server.grpc_status import abort, status_of
from master.server.leader_check import LeaderCheck, transfer_leadership
from master.server.leadership import ActiveLeader
from master.server.operator_requests import LeadershipLost, OperatorRequests
from master.server.partitioned_agents import PartitionedAgents, partitioned_agent
from master.server.registry_log import RegistryLog
from master.views.rows import agent_rows, framework_rows, offer_rows, task_rows
from master.views.usage import UsageBy, usage_rows
from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from replication.replicated_log import TransferOutcome
from trimast.auth.access_log import record_read
from trimast.auth.principal import current_principal
from trimast.model.ids import AgentId, FrameworkId, TaskId
from trimast.model.refusal import Refused
from trimast.process.clock import wall_ms
from trimast.process.event_loop import rest
from trimast.process.fatal import start_critical_task

_Context = grpc.aio.ServicerContext[Any, Any]

_TRANSFER_FAILURES = {
    TransferOutcome.NOT_LEADING: "this master has just lost leadership",
    TransferOutcome.UNKNOWN_REPLICA: "there is no such master",
    TransferOutcome.UNREACHABLE: "the leader is not connected to that master",
    TransferOutcome.SHORT_OF_SPACE: "that master is short of disk space; see: trimast masters",
    TransferOutcome.IN_PROGRESS: "another transfer is in progress",
    TransferOutcome.TIMED_OUT: ("that master did not take over in time; see: trimast masters"),
}


class ClusterService(cluster_pb2_grpc.ClusterServicer):
    def __init__(
        self,
        leader_check: LeaderCheck,
        registry_log: RegistryLog,
        backup_sender: BackupSender,
        operator_requests: OperatorRequests,
    ) -> None:
        self._leader_check = leader_check
        self._registry_log = registry_log
        self._backup_sender = backup_sender
        self._operator_requests = operator_requests
        self._listings = ListingSender()
        self._partitioned_agents = PartitionedAgents(time.monotonic)
        self.leader_watch = LeaderWatch(lambda: registry_log.state.epoch)
        self._leader_proxy = LeaderProxy(leader_check)

    async def GetLeader(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.GetLeaderRequest, context: _Context
    ) -> cluster_pb2.GetLeaderReply:
        leader_check = self._leader_check
        status = leader_check.replicated_log.status()
        agent = partitioned_agent(current_principal(), request.partitioned_agent)
        if agent:
            self._partitioned_agents.record(agent, status.leader_id or "")
        leader = leader_check.directory.find(status.leader_id)
        return cluster_pb2.GetLeaderReply(
            master_id=leader_check.directory.own_id,
            leading=leader_check.leadership.leader is not None,
            leader_id=status.leader_id or "",
            leader_grpc=leader.grpc if leader else "",
            leader_http=leader.http if leader else "",
            term=status.term,
            epoch=self._registry_log.state.epoch,
            commit_index=status.commit_index,
            applied_index=status.applied_index,
            masters=[
                cluster_pb2.MasterAddress(id=master_id, grpc=address.grpc, http=address.http)
                for master_id, address in leader_check.directory.masters.items()
            ],
            short_of_space=status.is_short_of_space,
            partitioned_agents=self._partitioned_agents.count(status.leader_id or ""),
            authorities=_digest(self._registry_log.state.access.rules.authorities_pem),
        )

    async def WatchLeader(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.WatchLeaderRequest, context: _Context
    ) -> cluster_pb2.WatchLeaderReply:
        own_id = self._leader_check.directory.own_id
        if self._leader_check.leadership.leader is not None:
            await abort(
                context,
                grpc.StatusCode.FAILED_PRECONDITION,
                f"{own_id} leads, so it cannot report its own failure: ask another master",
            )
        try:
            epoch = await self.leader_watch.wait_for_epoch_after(request.epoch)
        except TooManyWatchers:
            await abort(
                context,
                grpc.StatusCode.RESOURCE_EXHAUSTED,
                f"{own_id} already has {WATCHERS_MAX} waiting clients: ask another master",
            )
        return cluster_pb2.WatchLeaderReply(epoch=epoch)

    # These methods write replies themselves instead of yielding them, so that slow readers time
    # out.
    async def ListAgents(  # type: ignore[override] # noqa: N802 - gRPC's name
        self, request: cluster_pb2.ListAgentsRequest, context: _Context
    ) -> None:
        if request.ask_leader and not self._is_leader:
            forwarded = cluster_pb2.ListAgentsRequest(agent_id=request.agent_id)
            await self._leader_proxy.stream(context, lambda leader: leader.ListAgents(forwarded))
            return
        leading = await self._confirm_leading()
        agent_id = AgentId(request.agent_id) if request.agent_id else None

        def begin() -> RowSource[cluster_pb2.AgentRow]:
            registry, leader = self._registry_log.state, self._leader_check.leadership.leader
            if leader is None:
                rows = agent_rows(registry, agent_id=agent_id)
            else:
                agents = leader.state.agents
                connected = frozenset(agents.link_of)
                rows = agent_rows(registry, agents.short_of_space(), connected, agent_id=agent_id)
            index = self._applied_index
            return RowSource(
                (message_of(cluster_pb2.AgentRow, row) for row in rows),
                lambda agents: cluster_pb2.ListAgentsReply(
                    agents=agents, leading=leading, applied_index=index
                ),
            )

        await self._listings.send(context, begin)

    async def ListFrameworks(  # type: ignore[override] # noqa: N802 - gRPC's name
        self, request: cluster_pb2.ListFrameworksRequest, context: _Context
    ) -> None:
        if request.ask_leader and not self._is_leader:
            forwarded = cluster_pb2.ListFrameworksRequest(completed=request.completed)
            await self._leader_proxy.stream(
                context, lambda leader: leader.ListFrameworks(forwarded)
            )
            return
        leading = await self._confirm_leading()

        def begin() -> RowSource[cluster_pb2.FrameworkRow]:
            leader = self._leader_check.leadership.leader
            connected = None if leader is None else leader.state.frameworks.stream_of
            rows = framework_rows(self._registry_log.state, connected, completed=request.completed)
            index = self._applied_index
            return RowSource(
                (message_of(cluster_pb2.FrameworkRow, row) for row in rows),
                lambda frameworks: cluster_pb2.ListFrameworksReply(
                    frameworks=frameworks, leading=leading, applied_index=index
                ),
            )

        await self._listings.send(context, begin)

    async def ListTasks(  # type: ignore[override] # noqa: N802 - gRPC's name
        self, request: cluster_pb2.ListTasksRequest, context: _Context
    ) -> None:
        if request.ask_leader and not self._is_leader:
            forwarded = cluster_pb2.ListTasksRequest(
                framework_id=request.framework_id,
                completed=request.completed,
                task_id=request.task_id,
            )
            await self._leader_proxy.stream(context, lambda leader: leader.ListTasks(forwarded))
            return
        leading = await self._confirm_leading()
        framework_id = FrameworkId(request.framework_id) if request.framework_id else None
        task_id = TaskId(request.task_id) if request.task_id else None

        def begin() -> RowSource[cluster_pb2.TaskRow]:
            rows = task_rows(
                self._registry_log.state,
                framework_id,
                completed=request.completed,
                task_id=task_id,
            )
            index = self._applied_index
            return RowSource(
                (None if row is None else message_of(cluster_pb2.TaskRow, row) for row in rows),
                lambda tasks: cluster_pb2.ListTasksReply(
                    tasks=tasks, leading=leading, applied_index=index
                ),
            )

        await self._listings.send(context, begin)

    async def ListUsage(  # type: ignore[override] # noqa: N802 - gRPC's name
        self, request: cluster_pb2.ListUsageRequest, context: _Context
    ) -> None:
        if request.by not in {each.value for each in UsageBy}:
            known = ", ".join(each.value for each in UsageBy)
            detail = f"cannot group usage by {request.by!r}; use one of {known}"
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, detail)
        by, now_ms = UsageBy(request.by), wall_ms()

        def begin() -> RowSource[cluster_pb2.UsageRow]:
            since_ms = max(0, now_ms - request.since_ms)
            rows = usage_rows(self._registry_log.state, since_ms, now_ms, by)
            return RowSource(
                (None if row is None else message_of(cluster_pb2.UsageRow, row) for row in rows),
                lambda usage: cluster_pb2.ListUsageReply(usage=usage),
            )

        await self._listings.send(context, begin)

    async def ListOffers(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.ListOffersRequest, context: _Context
    ) -> cluster_pb2.ListOffersReply:
        if request.ask_leader and not self._is_leader:
            forwarded = cluster_pb2.ListOffersRequest()
            return await self._leader_proxy.once(
                context, lambda leader: leader.ListOffers(forwarded)
            )
        leader = await self._leader_check.leader_or_redirect(context)
        rows = offer_rows(leader.state.ledger)
        return cluster_pb2.ListOffersReply(
            offers=[message_of(cluster_pb2.OfferRow, row) for row in rows]
        )

    async def ConfirmQuorum(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.ConfirmQuorumRequest, context: _Context
    ) -> cluster_pb2.ConfirmQuorumReply:
        response = await self._commit(ConfirmQuorum(), context)
        epoch = self._registry_log.state.epoch
        return cluster_pb2.ConfirmQuorumReply(index=response.index, epoch=epoch)

    async def TransferLeadership(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.TransferLeadershipRequest, context: _Context
    ) -> cluster_pb2.TransferLeadershipReply:
        leader = await self._leader_check.leader_or_redirect(context)
        own_id = self._leader_check.directory.own_id
        if request.to != own_id:
            await self._record(leader, f"transfer leadership to {request.to or 'anybody'}", context)
            outcome = await transfer_leadership(
                self._leader_check.replicated_log, to=request.to or None
            )
            if outcome is not TransferOutcome.TRANSFERRED:
                detail = f"{own_id} still leads: {_TRANSFER_FAILURES[outcome]}"
                await abort(context, status_of(outcome), detail)
        leader_id = self._leader_check.replicated_log.status().leader_id
        new = self._leader_check.directory.find(leader_id)
        return cluster_pb2.TransferLeadershipReply(
            leader_id=leader_id or "", leader_grpc=new.grpc if new else ""
        )

    async def ListMembers(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.ListMembersRequest, context: _Context
    ) -> cluster_pb2.ListMembersReply:
        return members_reply(self._leader_check)

    async def ChangeMembers(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.ChangeMembersRequest, context: _Context
    ) -> AsyncIterator[cluster_pb2.ChangeMembersProgress]:
        leader = await self._leader_check.leader_or_redirect(context)
        changes = [f"add master {member.id}" for member in request.add]
        changes += [f"remove master {name}" for name in request.remove]
        await self._record(leader, ", ".join(changes), context)
        async for progress in change_members(self._leader_check, request, context):
            yield progress

    async def Teardown(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.TeardownRequest, context: _Context
    ) -> cluster_pb2.TeardownReply:
        await self._commit(RemoveFramework(FrameworkId(request.framework_id), None), context)
        return cluster_pb2.TeardownReply()

    async def KillTask(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.OperatorKillTaskRequest, context: _Context
    ) -> cluster_pb2.OperatorKillTaskReply:
        grace_ms = request.grace_ms if request.HasField("grace_ms") else None
        framework_id, task_id = FrameworkId(request.framework_id), TaskId(request.task_id)
        await self._commit(RequestKill(framework_id, task_id, grace_ms), context)
        return cluster_pb2.OperatorKillTaskReply()

    async def PauseTask(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.OperatorPauseTaskRequest, context: _Context
    ) -> cluster_pb2.OperatorPauseTaskReply:
        key = FrameworkId(request.framework_id), TaskId(request.task_id)
        await self._submit(lambda number: PauseRequested(number, *key, request.paused), context)
        return cluster_pb2.OperatorPauseTaskReply()

    async def ExplainFramework(  # noqa: N802 - gRPC's name
        self, request: cluster_pb2.ExplainFrameworkRequest, context: _Context
    ) -> cluster_pb2.ExplainFrameworkReply:
        leader = await self._leader_check.leader_or_redirect(context)
        framework_id = FrameworkId(request.framework_id)
        if framework_id not in leader.state.registry.frameworks:
            await abort(
                context, grpc.StatusCode.NOT_FOUND, f"no framework {framework_id} is registered"
            )
        lines = await explain_offers(leader.state, framework_id)
        return cluster_pb2.ExplainFrameworkReply(lines=lines)

    # Writes replies itself instead of yielding them, so that slow readers time out.
    async def Backup(  # type: ignore[override] # noqa: N802 - gRPC's name
        self, request: cluster_pb2.BackupRequest, context: _Context
    ) -> None:
        leading = False
        if request.any_master:
            record_read("the whole registry of this master, for a backup")
        else:
            leader = await self._leader_check.leader_or_redirect(context)
            await self._record(leader, "back up the registry", context)
            leading = await self._confirm_leading()
            if not leading:
                await abort(
                    context,
                    grpc.StatusCode.UNAVAILABLE,
                    "no quorum confirms that this master leads; try again, or use --any",
                )
        await self._backup_sender.send(context, leading=leading)

    @property
    def _is_leader(self) -> bool:
        return self._leader_check.leadership.leader is not None

    async def _confirm_leading(self) -> bool:
        """Return whether a quorum confirms this master's leadership, so its state is current."""
        if not self._is_leader:
            return False
        return await self._leader_check.is_confirmed()

    @property
    def _applied_index(self) -> int:
        return self._leader_check.replicated_log.status().applied_index

    async def _commit(self, command: Command, context: _Context) -> RespondToOperator:
        """Commit a command, or abort the call with the reason."""
        return await self._submit(lambda number: CommandRequested(number, command), context)

    async def _record(self, leader: ActiveLeader, action: str, context: _Context) -> None:
        """Record an action in the audit log before it is performed, or abort the call."""
        try:
            await self._operator_requests.record(leader, action)
        except LeadershipLost as lost:
            await abort(context, grpc.StatusCode.UNAVAILABLE, str(lost))

    async def _submit(
        self, event: Callable[[int], LeaderEvent], context: _Context
    ) -> RespondToOperator:
        """Submit an event with a new request number and return the response, or abort the call."""
        leader = await self._leader_check.leader_or_redirect(context)
        try:
            response = await self._operator_requests.execute(leader, event)
        except LeadershipLost as lost:
            await abort(context, grpc.StatusCode.UNAVAILABLE, str(lost))
        if isinstance(response.outcome, Refused):
            detail = f"{response.outcome.reason}: {response.outcome.detail}"
            await abort(context, status_of(response.outcome.reason), detail)
        return response


@lru_cache(maxsize=2)
def _digest(authorities_pem: bytes) -> bytes:
    """Return the SHA-256 of the authorities, or b"" if the cluster has no certificate authority."""
    return sha256(authorities_pem).digest() if authorities_pem else b""


WATCHERS_MAX: Final = 10_000
BATCH: Final = 50
"""The number of calls that are completed in one event loop iteration."""


class TooManyWatchers(Exception):
    """This master holds too many waiting calls."""


class LeaderWatch:
    """Notifies waiting clients when another master becomes the leader.

    Waiting calls need no timers or messages. When an epoch begins, they are completed in batches,
    because a follower may hold thousands of them and must still respond to the new leader's
    heartbeats.

    Args:
        epoch: Returns the latest epoch that this master has applied.
    """

    def __init__(self, epoch: Callable[[], int]) -> None:
        self._epoch = epoch
        self._waiting: dict[asyncio.Future[None], None] = {}
        self._notifying: asyncio.Task[None] | None = None

    async def wait_for_epoch_after(self, epoch: int) -> int:
        """Wait for an epoch later than `epoch`, and return it.

        Raises:
            TooManyWatchers: The client should try another master.
        """
        while self._epoch() <= epoch:
            if len(self._waiting) >= WATCHERS_MAX:
                raise TooManyWatchers
            waiter = asyncio.get_running_loop().create_future()
            self._waiting[waiter] = None
            try:
                await waiter
            finally:
                del self._waiting[waiter]
        return self._epoch()

    def epoch_begun(self) -> None:
        if self._waiting and (self._notifying is None or self._notifying.done()):
            self._notifying = start_critical_task(self._notify())

    async def _notify(self) -> None:
        notified_epoch = -1
        while notified_epoch < self._epoch():  # Another epoch may begin in the meantime.
            notified_epoch = self._epoch()
            waiting = list(self._waiting)
            for start in range(0, len(waiting), BATCH):
                for waiter in waiting[start : start + BATCH]:
                    if not waiter.done():
                        waiter.set_result(None)
                await rest()
