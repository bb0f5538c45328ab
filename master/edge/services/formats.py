"""Addresses of services in the formats that other programs read."""

from collections.abc import Iterable
from typing import Any

from master.registry.jobs.records import JobRecord
from master.views.service_addresses import InstanceAddress
from trimast.model.ids import JobName

Document = dict[str, Any]


def prometheus_targets(name: JobName, addresses: Iterable[InstanceAddress]) -> list[Document]:
    """Return the targets for `http_sd_configs`. Source: Prometheus, "HTTP SD"."""
    return [
        {
            "targets": [each.first],
            "labels": {"__meta_trimast_job": name, "__meta_trimast_instance": str(each.number)},
        }
        for each in addresses
    ]


def nomad_services(jobs: Iterable[JobRecord]) -> list[Document]:
    """Return the response to `GET /v1/services`. Source: Nomad, "Services HTTP API"."""
    services = [{"ServiceName": job.info.name, "Tags": _tags(job)} for job in jobs]
    return [{"Namespace": "default", "Services": services}] if services else []


def nomad_service(job: JobRecord, addresses: Iterable[InstanceAddress]) -> list[Document]:
    """Return the response to `GET /v1/service/NAME`."""
    return [
        {
            "ID": f"_trimast-{each.task_id}",
            "ServiceName": job.info.name,
            "Namespace": "default",
            "NodeID": each.agent_id,
            "Datacenter": "trimast",
            "JobID": job.info.name,
            "AllocID": each.task_id,
            "Tags": _tags(job),
            "Address": each.host,
            "Port": each.ports[0],
            "CreateIndex": job.index,
            "ModifyIndex": job.index,
        }
        for each in addresses
    ]


def marathon_app(job: JobRecord, addresses: Iterable[InstanceAddress]) -> Document:
    """Return one app of `GET /v2/apps?embed=apps.tasks`, as `marathon_sd_configs` reads it."""
    tasks = [
        {"id": each.task_id, "host": each.host, "ports": list(each.ports)} for each in addresses
    ]
    return {
        "id": f"/{job.info.name}",
        "labels": dict(job.info.template.labels),
        "tasksRunning": len(tasks),
        "tasks": tasks,
        "portDefinitions": [{"port": 0, "labels": {}} for _ in range(job.info.ports)],
        "requirePorts": False,
    }


def _tags(job: JobRecord) -> list[str]:
    """Return the job's labels as tags, such as `traefik.http.routers.web.rule=Host(...)`."""
    return [f"{key}={value}" for key, value in job.info.template.labels]
