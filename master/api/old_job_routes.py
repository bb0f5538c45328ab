"""The HTTP API for jobs and role settings. Followers redirect to the leader."""

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import asdict
from typing import Any

from aiohttp import web

from master.api.job_requests import (
    DESCRIPTION_BYTES_MAX,
    JobRefused,
    JobRequests,
    JobWaiters,
    parse_description,
)
from master.api.router import redirect_to_leader
from master.discovery.catalog import read_addresses
from master.registry.jobs.submission import JobAction
from master.server.grpc_status import http_status_of
from master.server.leader_check import LeaderCheck
from master.server.leadership import ActiveLeader
from master.server.operator_requests import LeadershipLost
from master.views.job_rows import explanation, has_ended, job_details, job_rows, warnings_about
from trimast.auth.identity_directory import MASTERS_HEADER
from trimast.mesos.calls import read_body
from trimast.model.framework import ROLE_SETTINGS
from trimast.model.refusal import RefusalReason
from trimast.net.http_server import json_error

_Handler = Callable[[web.Request, ActiveLeader], Awaitable[Any]]


class JobRoutes:
    def __init__(self, leader_check: LeaderCheck, requests: JobRequests, waits: JobWaiters) -> None:
        self._leader_check = leader_check
        self._requests = requests
        self._waits = waits

    def mount(self, app: web.Application) -> None:
        app.router.add_get("/jobs", self._wrap(self._list))
        app.router.add_post("/jobs", self._wrap(self._submit))
        app.router.add_get("/jobs/{name}", self._wrap(self._show))
        app.router.add_put("/jobs/{name}", self._wrap(self._control))
        app.router.add_delete("/jobs/{name}", self._wrap(self._delete))
        app.router.add_get("/jobs/{name}/explain", self._wrap(self._explain))
        # GET /roles is the Mesos endpoint. Role names may contain slashes.
        app.router.add_put("/roles/{name:.+}", self._wrap(self._set_role))
        app.router.add_delete("/roles/{name:.+}", self._wrap(self._reset_role))

    def _describe_masters(self) -> str:
        masters = self._leader_check.directory.masters
        return json.dumps({name: {"grpc": m.grpc, "http": m.http} for name, m in masters.items()})

    def _wrap(self, handler: _Handler) -> Callable[[web.Request], Awaitable[web.Response]]:
        async def handle(request: web.Request) -> web.Response:
            await self._wait(request)
            leader = self._leader_check.leadership.leader
            if leader is None:
                return redirect_to_leader(self._leader_check, request)
            if request.method == "GET" and not await self._leader_check.is_confirmed():
                return redirect_to_leader(self._leader_check, request)
            try:
                result = await handler(request, leader)
                return web.json_response(result, headers={MASTERS_HEADER: self._describe_masters()})
            except JobRefused as refused:
                return json_error(http_status_of(refused.reason), str(refused))
            except LeadershipLost as lost:
                return json_error(503, str(lost))

        return handle

    async def _wait(self, request: web.Request) -> None:
        """Delay `GET /jobs/NAME?wait_ms=500` until the job has finished or the time has passed."""
        wait_ms, leader = request.query.get("wait_ms", ""), self._leader_check.leadership.leader
        if wait_ms.isdecimal() and leader is not None:
            with suppress(JobRefused):
                job = self._requests.find(leader, request.match_info["name"])
                await self._waits.wait([job.info.name], int(wait_ms) / 1000, for_all=True)

    async def _list(self, request: web.Request, leader: ActiveLeader) -> Any:
        completed = request.query.get("completed", "") in {"1", "true"}
        rows = job_rows(leader.state.registry, completed=completed)
        return {"jobs": [asdict(row) for row in rows]}

    async def _submit(self, request: web.Request, leader: ActiveLeader) -> Any:
        name = await self._requests.submit(leader, await _read_description(request))
        return {
            "name": name,
            "has_ended": has_ended(leader.state, name),
            "warnings": warnings_about(leader.state, name),
        }

    async def _show(self, request: web.Request, leader: ActiveLeader) -> Any:
        job = self._requests.find(leader, request.match_info["name"])
        registry = leader.state.registry
        addresses = await read_addresses(registry, job.info.name)
        return asdict(job_details(registry, job, addresses=addresses))

    async def _control(self, request: web.Request, leader: ActiveLeader) -> Any:
        """Perform the action that the query names, as in `PUT /jobs/NAME?order=hold`."""
        job = self._requests.find(leader, request.match_info["name"])
        action, reason = request.query.get("order", ""), request.query.get("why", "")
        await self._requests.control(leader, job.info.name, action, reason)
        return {}

    async def _delete(self, request: web.Request, leader: ActiveLeader) -> Any:
        """Cancel a job, or forget it if it has finished."""
        job = self._requests.find(leader, request.match_info["name"])
        action = JobAction.CANCEL if job.ended_at_ms is None else JobAction.FORGET
        await self._requests.control(leader, job.info.name, action, "")
        return {"order": action.value}

    async def _explain(self, request: web.Request, leader: ActiveLeader) -> Any:
        job = self._requests.find(leader, request.match_info["name"])
        return {"lines": explanation(leader.state, job)}

    async def _set_role(self, request: web.Request, leader: ActiveLeader) -> Any:
        settings = parse_description(await _read_description(request))
        await self._requests.set_role(leader, request.match_info["name"], settings)
        return {}

    async def _reset_role(self, request: web.Request, leader: ActiveLeader) -> Any:
        await self._requests.set_role(leader, request.match_info["name"], ROLE_SETTINGS)
        return {}


async def _read_description(request: web.Request) -> str:
    body = await read_body(request)
    if len(body) > DESCRIPTION_BYTES_MAX:
        raise JobRefused(RefusalReason.INVALID, "the description is too large")
    return body.decode("utf-8", "replace")
