"""Sends job requests to the leader, retrying across failovers."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from random import Random
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar

import grpc
import grpc.aio

from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc, jobs_pb2, jobs_pb2_grpc
from trimast.jobs.bundle import bundle
from trimast.jobs.description import NewName, check_description
from trimast.jobs.environment import resolve_client_fields
from trimast.jobs.poll import long_poll_waits_s
from trimast.model.jobs.names import LAST
from trimast.model.resource_syntax import resources_from_text
from trimast.net.content import store_content
from trimast.net.failover import Outcome, query_leader, submit_to_leader
from trimast.net.http_peer import HttpPeer
from trimast.net.leader_finder import LeaderFinder

if TYPE_CHECKING:  # See `trimast/net/http_peer.py`.
    from trimast.auth.own_identity import OwnIdentity

_Reply = TypeVar("_Reply")
_Request = Callable[[jobs_pb2_grpc.JobsStub], Awaitable[_Reply]]


class JobClient:
    """An asynchronous client of the jobs service.

    Args:
        masters: gRPC addresses of one or more masters.
        timeout_s: the timeout for finding the leader, and for each request.
        is_local: run jobs in the current directory; see `inherit_environment`.
        identity: see `LeaderFinder`.
    """

    def __init__(
        self,
        masters: Sequence[str],
        timeout_s: float,
        *,
        is_local: bool = False,
        identity: "OwnIdentity | None" = None,
    ) -> None:
        self._is_local = is_local
        self._finder = LeaderFinder(masters, random=Random(), identity=identity)
        self._timeout_s = timeout_s

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

    async def close(self) -> None:
        await self._finder.close()

    async def submit(self, fields: Mapping[str, Any]) -> str:
        """Submit a job and return its name."""
        return (await self.submission(fields)).name

    async def submission(
        self, fields: Mapping[str, Any], lost: Sequence[str] = ()
    ) -> jobs_pb2.SubmitJobReply:
        """Submit a job and return the full reply.

        Args:
            lost: see `submit_to_leader`.

        Raises:
            BadDescription: the job is invalid. Nothing was sent.
        """
        check_description(fields)
        fields = await self._prepare(fields)
        request = jobs_pb2.SubmitJobRequest(description=json.dumps(fields))
        name = fields.get("name", "")

        async def find_outcome(jobs: jobs_pb2_grpc.JobsStub) -> jobs_pb2.SubmitJobReply | Outcome:
            if await _find_job(jobs, name) is None:
                return Outcome.NOTHING_DONE
            # A name that the user chose may belong to an earlier job.
            is_this = isinstance(name, NewName)
            return jobs_pb2.SubmitJobReply(name=name) if is_this else Outcome.UNKNOWN

        return await self._write(lambda jobs: jobs.Submit(request), find_outcome, lost)

    async def _prepare(self, fields: Mapping[str, Any]) -> Mapping[str, Any]:
        """Upload the job's files, and return the job without its client-side fields."""
        rest = resolve_client_fields(fields, is_local=self._is_local)
        files = fields.get("files")
        if not files:
            return rest
        packed = await asyncio.to_thread(bundle, [files] if isinstance(files, str) else files)
        uri = {"value": await self.store(packed), "output_file": "files.tar.gz", "cache": True}
        return {**rest, "uris": [*(fields.get("uris") or ()), uri]}

    async def store(self, data: bytes) -> str:
        """Upload data and return its URI; see `store_content`."""
        return await store_content(self._finder, data, self._timeout_s)

    async def jobs(self, *, completed: bool) -> Sequence[jobs_pb2.JobRow]:
        request = jobs_pb2.ListJobsRequest(completed=completed)
        return (await self._read(lambda jobs: jobs.List(request))).jobs

    async def show(
        self, name: str, number: int | None = None, *, wait_s: float = 0
    ) -> jobs_pb2.ShowJobReply:
        """Return the state of a job.

        Args:
            number: show only this instance.
            wait_s: how long the master may wait for the job to finish.
        """
        wait_ms = round(wait_s * 1000)
        request = jobs_pb2.ShowJobRequest(name=name, number=number, wait_ms=wait_ms)
        return await self._read(lambda jobs: jobs.Show(request))

    async def explain(self, name: str) -> Sequence[str]:
        request = jobs_pb2.ExplainJobRequest(name=name)
        return (await self._read(lambda jobs: jobs.Explain(request))).lines

    async def order(self, name: str, order: str, reason: str = "") -> str:
        """Apply an action such as "cancel" to a job, and return its name with `last` resolved."""
        name = await self._resolve_name(name)
        request = jobs_pb2.OrderJobRequest(name=name, order=order, why=reason)

        async def find_outcome(jobs: jobs_pb2_grpc.JobsStub) -> jobs_pb2.OrderJobReply | Outcome:
            shown = await _find_job(jobs, name)
            if order == "forget":
                was_applied = shown is None
            elif order == "cancel" and shown is not None:
                was_applied = shown.job.state == "cancelled" or shown.job.HasField("ended_at_ms")
            else:
                return Outcome.UNKNOWN
            return jobs_pb2.OrderJobReply() if was_applied else Outcome.NOTHING_DONE

        await self._write(lambda jobs: jobs.Order(request), find_outcome)
        return name

    async def move(self, name: str, numbers: Sequence[int]) -> None:
        request = jobs_pb2.MoveInstancesRequest(
            name=await self._resolve_name(name), numbers=numbers
        )
        await self._write(lambda jobs: jobs.Move(request))

    async def drain(self, agent_id: str, *, activate: bool, deadline_ms: int | None) -> None:
        request = jobs_pb2.DrainAgentRequest(
            agent_id=agent_id, activate=activate, deadline_ms=deadline_ms
        )
        await self._write(lambda jobs: jobs.Drain(request))

    async def remove_agent(self, agent_id: str) -> None:
        request = jobs_pb2.RemoveAgentRequest(agent_id=agent_id)
        await self._write(lambda jobs: jobs.RemoveAgent(request))

    async def trust_agent(
        self, agent_id: str, resources: str, attributes: str
    ) -> jobs_pb2.TrustAgentReply:
        """Set the resources and attributes that an agent may claim.

        An empty string leaves that value unchanged. If both are empty, all current claims are
        accepted.
        """
        request = jobs_pb2.TrustAgentRequest(
            agent_id=agent_id, resources=resources, attributes=attributes
        )
        return await self._write(lambda jobs: jobs.TrustAgent(request))

    async def roles(self) -> Sequence[jobs_pb2.RoleRow]:
        return (await self._read(lambda jobs: jobs.ListRoles(jobs_pb2.ListRolesRequest()))).roles

    async def set_role(
        self,
        name: str,
        *,
        weight: str | None,
        limit: str | None,
        guarantee: str | None,
        force: bool,
    ) -> None:
        """Change the settings of a role. None leaves a setting unchanged."""
        request = jobs_pb2.SetRoleRequest(
            name=name, weight=weight, limit=limit, guarantee=guarantee, force=force
        )
        await self._write(lambda jobs: jobs.SetRole(request))

    async def wait(
        self, name: str, on_progress: Callable[[jobs_pb2.ShowJobReply], None] | None = None
    ) -> jobs_pb2.ShowJobReply:
        """Wait until the job has finished, polling with backoff."""
        waits_s = long_poll_waits_s()
        name = await self._resolve_name(name)
        while True:
            shown = await self.show(name, wait_s=next(waits_s))
            if on_progress is not None:
                on_progress(shown)
            if shown.job.HasField("ended_at_ms"):
                return shown

    async def agents(self, *, unreachable: bool = False) -> list[HttpPeer]:
        """Return the reachable agents, or with `unreachable` only the unreachable ones."""
        rows = [row for row in await self._agents() if (row.state == "unreachable") is unreachable]
        return [HttpPeer(row.http, self._finder.identity) for row in rows if row.http]

    async def agents_of(self, shown: jobs_pb2.ShowJobReply) -> list[HttpPeer]:
        """Return the agents, often just one, that may have the latest files of an instance.

        Args:
            shown: the result of `show` for that instance.
        """
        newest = newest_task(shown)
        if newest is None:
            return await self.agents()
        return [HttpPeer(newest.agent_http, self._finder.identity)]

    async def cpus(self) -> float:
        """Return the total number of CPUs of all agents, including those in use."""
        totals = [resources_from_text(row.resources) for row in await self._agents()]
        return sum(total.amounts.scalar_milli("cpus") for total in totals) / 1000

    async def _agents(self) -> list[cluster_pb2.AgentRow]:
        async def query(channel: grpc.aio.Channel) -> list[cluster_pb2.AgentRow]:
            batches = cluster_pb2_grpc.ClusterStub(channel).ListAgents(
                cluster_pb2.ListAgentsRequest()
            )
            return [row async for batch in batches for row in batch.agents]

        return await query_leader(self._finder, query, timeout_s=self._timeout_s)

    async def _resolve_name(self, name: str) -> str:
        """Resolve `last`, which could mean another job by the time a request is retried."""
        return (await self.show(name)).job.name if name == LAST else name

    async def _read(self, query: _Request[_Reply]) -> _Reply:
        return await query_leader(self._finder, _with_stub(query), timeout_s=self._timeout_s)

    async def _write(
        self,
        order: _Request[_Reply],
        find_outcome: _Request[_Reply | Outcome] | None = None,
        lost: Sequence[str] = (),
    ) -> _Reply:
        """Send a write request; see `submit_to_leader`."""
        outcome_query = None if find_outcome is None else _with_stub(find_outcome)
        return await submit_to_leader(
            self._finder, _with_stub(order), outcome_query, lost, timeout_s=self._timeout_s
        )


def newest_task(shown: jobs_pb2.ShowJobReply) -> jobs_pb2.InstanceRow | None:
    """Return the latest task of the shown instance, or None if its agent is no longer known."""
    rows = [*shown.instances] or [*shown.failures, *shown.successes]
    return rows[-1] if rows and rows[-1].agent_http else None


def _with_stub(request: _Request[_Reply]) -> Callable[[grpc.aio.Channel], Awaitable[_Reply]]:
    return lambda channel: request(jobs_pb2_grpc.JobsStub(channel))


async def _find_job(jobs: jobs_pb2_grpc.JobsStub, name: str) -> jobs_pb2.ShowJobReply | None:
    """Return the state of a job, or None if there is no such job."""
    try:
        return await jobs.Show(jobs_pb2.ShowJobRequest(name=name))
    except grpc.aio.AioRpcError as error:
        if error.code() is not grpc.StatusCode.NOT_FOUND:
            raise
        return None
