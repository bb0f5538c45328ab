"""Adds the parsed routes to services that release 1.0 has stored, or has sent in a snapshot.

That release parsed the labels whenever it applied a submission. Both ways give the same outcomes,
so masters of both releases can share a log.
"""

from msgspec.structs import force_setattr

from trimast.master.registry.jobs.records import JobRecord
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.routes import parse_routes


def add_routes(info: JobInfo) -> None:
    """Complete a job that was just decoded, and that nothing else refers to yet."""
    if info.is_service and info.routes is None:
        force_setattr(info, "routes", parse_routes(info.name, info.template.labels))


def add_routes_to_versions(job: JobRecord) -> JobRecord:
    for info in job.versions:
        add_routes(info)
    return job
