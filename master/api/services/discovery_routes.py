"""Serves the addresses of services in the formats of Prometheus and load balancers.

Each master serves them from its own copy of the registry, so they work without a leader.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Literal

from aiohttp import web
from msgspec import Struct

from trimast.master.api.cluster.status_routes import TargetGroup
from trimast.master.api.errors import ApiError
from trimast.master.api.jobs.names import look_up
from trimast.master.api.router import WAIT_MAX_MS, Call, route
from trimast.master.discovery.catalog import AddressReader, ServiceAddresses, StaleRegistry
from trimast.master.registry.jobs.names import find_in_dns
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.services.addresses import InstanceAddress, services_of
from trimast.master.server.change_watch import (
    INTERVAL_MIN_S,
    SWEEP_S,
    ChangeWatch,
    job_subject,
    wait_until,
)
from trimast.model.access import Verb
from trimast.model.ids import JobName
from trimast.model.jobs.choices import PORTS_MAX
from trimast.net.errors import ErrorReason
from trimast.net.server.http_server import json_error

_Handler = Callable[[web.Request], Awaitable[web.Response]]


class Address(Struct, frozen=True):
    """The address of one instance.

    Attributes:
        address: `host:port`, with the first port.
        number: The number of the instance.
        host: The host name that its agent reports.
        ports: The values of PORT, PORT1 and so on in the instance.
        task_id: The id of its task.
        agent_id: The id of its agent.
    """

    address: str
    number: int
    host: str
    ports: tuple[int, ...]
    task_id: str
    agent_id: str


class Addresses(Struct, frozen=True):
    """The addresses of a service.

    Attributes:
        version: A string that changes whenever the addresses change.
        addresses: The addresses of its healthy instances.
    """

    version: str
    addresses: list[Address]


class ServiceRoutes:
    def __init__(self, reader: AddressReader, changes: ChangeWatch) -> None:
        self._changes = changes
        self._reader = reader

    def mount(self, app: web.Application) -> None:
        """Serve the routes that imitate other systems."""
        for path, handler in (
            # Nomad's endpoints, which Traefik queries.
            ("/v1/services", self._nomad_services),
            ("/v1/service/{name}", self._nomad_service),
            # Marathon's endpoint, which Prometheus queries for service discovery.
            ("/v2/apps", self._marathon_apps),
            ("/v2/apps/", self._marathon_apps),
        ):
            app.router.add_get(path, _require_current(handler))

    @route("GET", "/v1/jobs/{name}/addresses", Verb.VIEW, is_local=True)
    async def list_addresses(
        self,
        call: Call,
        name: str,
        *,
        wait: str = "",
        format: Literal["trimast", "prometheus"] = "trimast",  # noqa: A002
    ) -> Addresses | list[TargetGroup]:
        """List the addresses of a job's healthy instances. This works without a leader.

        Args:
            name: The name of the job.
            wait: Wait at most a minute for `version` to differ from this value.
            format: `prometheus` selects the format of `http_sd_configs`.
        """
        job = look_up(call, name)
        # A service may be submitted during the wait.
        key = JobName(name) if job is None else job.info.name
        try:
            found = await self._wait_for_change(key, wait)
        except StaleRegistry as error:
            raise ApiError(503, str(error)) from None
        job = look_up(call, name)
        if job is None or job.info.name != key or key not in call.registry.jobs.records:
            raise ApiError(404, f"there is no job {name}", reason=ErrorReason.JOB_UNKNOWN)
        if format == "prometheus":
            return prometheus_targets(key, found)
        return Addresses(found.version, [Address(address.first, *address) for address in found])

    async def _wait_for_change(self, name: JobName, known: str) -> ServiceAddresses:
        if not known:
            return await self._reader.addresses_of(name)
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + WAIT_MAX_MS / 1000
        with self._changes.subscribe([job_subject(name)]) as changed:
            while True:
                found = await self._reader.read_current(name)
                if found.version != known or loop.time() >= deadline_s:
                    return found
                await asyncio.sleep(INTERVAL_MIN_S)
                await wait_until(changed, min(deadline_s, loop.time() + SWEEP_S))
                changed.clear()

    async def _nomad_services(self, _request: web.Request) -> web.Response:
        self._reader.check_current()
        return web.json_response(nomad_services(services_of(self._reader.registry)))

    async def _nomad_service(self, request: web.Request) -> web.Response:
        name = JobName(request.match_info["name"])
        found = await self._reader.addresses_of(name)
        job = find_in_dns(self._reader.registry.jobs, name)
        if job is None:
            return web.json_response([])
        return web.json_response(nomad_service(job, found))

    async def _marathon_apps(self, _request: web.Request) -> web.Response:
        self._reader.check_current()
        apps = [
            marathon_app(job, await self._reader.addresses_of(job.info.name))
            for job in services_of(self._reader.registry)
        ]
        return web.json_response({"apps": apps})


def _require_current(handler: _Handler) -> _Handler:
    async def checked(request: web.Request) -> web.Response:
        try:
            return await handler(request)
        except StaleRegistry as error:
            return json_error(503, str(error))

    return checked


Document = dict[str, Any]


def prometheus_targets(name: JobName, addresses: Iterable[InstanceAddress]) -> list[TargetGroup]:
    """Return the targets for `http_sd_configs`. Source: Prometheus, "HTTP SD"."""
    return [
        TargetGroup(
            [address.first],
            {"__meta_trimast_job": name, "__meta_trimast_instance": str(address.number)},
        )
        for address in addresses
    ]


def nomad_services(jobs: Iterable[JobRecord]) -> list[Document]:
    """Return the response to `GET /v1/services`. Source: Nomad, "Services HTTP API"."""
    services = [{"ServiceName": job.info.name, "Tags": _tags(job)} for job in jobs]
    if not services:
        return []
    return [{"Namespace": "default", "Services": services}]


def nomad_service(job: JobRecord, addresses: Iterable[InstanceAddress]) -> list[Document]:
    """Return the response to `GET /v1/service/NAME`."""
    return [
        {
            "ID": f"_trimast-{address.task_id}",
            "ServiceName": job.info.name,
            "Namespace": "default",
            "NodeID": address.agent_id,
            "Datacenter": "trimast",
            "JobID": job.info.name,
            "AllocID": address.task_id,
            "Tags": _tags(job),
            "Address": address.host,
            "Port": address.ports[0],
            "CreateIndex": job.index,
            "ModifyIndex": job.index,
        }
        for address in addresses
    ]


def marathon_app(job: JobRecord, addresses: Iterable[InstanceAddress]) -> Document:
    """Return one app of `GET /v2/apps?embed=apps.tasks`, as `marathon_sd_configs` reads it."""
    tasks = [
        {"id": address.task_id, "host": address.host, "ports": list(address.ports)}
        for address in addresses
    ]
    return {
        "id": f"/{job.info.name}",
        "labels": dict(job.info.run.template.labels),
        "tasksRunning": len(tasks),
        "tasks": tasks,
        "portDefinitions": [
            {"port": 0, "labels": {}} for _ in range(min(PORTS_MAX, job.info.port_count))
        ],
        "requirePorts": False,
    }


def _tags(job: JobRecord) -> list[str]:
    """Return the job's labels as tags, such as `traefik.http.routers.web.rule=Host(...)`."""
    return [f"{key}={value}" for key, value in job.info.run.template.labels]
