"""Decides which service a name in `uses` leads to."""

from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.state import JobsState
from trimast.model.ids import JobName
from trimast.model.jobs.uses import ServiceUse


def find_used_service(jobs: JobsState, use: ServiceUse) -> JobRecord | None:
    """Return the service that was named, even after a handover, or its owner's next one."""
    service = jobs.records.get(JobName(use.name))
    if service is None or not service.info.policy.is_service:
        return None
    if service.index != use.index and service.owner != use.owner:
        return None
    return service
