"""Binds the names in `uses` to the owners of those services."""

from msgspec.structs import replace

from trimast.master.api.errors import ApiError
from trimast.master.api.router import Call
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.teams import choose_owner
from trimast.master.registry.services.uses import find_used_service
from trimast.model.ids import JobName
from trimast.model.jobs.info import Dependency, JobInfo
from trimast.model.jobs.uses import ServiceUse


def bind_uses(call: Call, info: JobInfo) -> JobInfo:
    """Return a job with bound `uses`, and with the dependencies that they imply.

    Args:
        info: A submitted job that has its key.

    Raises:
        ApiError: A name is not that of a service which the job can use.
    """
    if not info.run.options.uses:
        return info
    known = call.registry.jobs.records.get(info.name)
    uses = sorted(_bind(call, info, use.name, known) for use in info.run.options.uses)
    named = {dependency.job for dependency in info.policy.after}
    services = (find_used_service(call.registry.jobs, use) for use in uses)
    implied = (
        Dependency(service.info.name, is_implied=True)
        for service in services
        if service is not None and service.info.name not in named and _may_await(known, service)
    )
    bound = info.with_run(options=replace(info.run.options, uses=tuple(uses)))
    return bound.with_policy(after=(*info.policy.after, *implied))


def _may_await(known: JobRecord | None, service: JobRecord) -> bool:
    """A job waits only for older ones, so there is no cycle. The runs of a cron job are new."""
    return known is None or known.schedule is not None or service.index < known.index


def _bind(call: Call, info: JobInfo, text: str, known: JobRecord | None) -> ServiceUse:
    jobs = call.registry.jobs
    named_owner, _, name = text.rpartition("/")
    owner = choose_owner(call.registry, info, call.user) if known is None else known.owner
    if name == info.name and info.policy.is_service and not named_owner:
        _check_port(name, info)
        return ServiceUse(name, owner)
    earlier_uses = () if known is None else known.info.run.options.uses
    earlier = next((use for use in earlier_uses if use.name == name), None)
    service = jobs.records.get(JobName(name))
    is_service = service is not None and service.info.policy.is_service
    if service is None or not is_service or named_owner not in ("", service.owner, service.user):
        if earlier is not None and named_owner in ("", earlier.owner):
            return earlier  # A job can be updated while the service is gone.
        raise ApiError(400, f"uses: there is no service {text:.250}; submit it first")
    _check_port(name, service.info)
    if earlier is None:
        if service.cancelled or service.ended_at_ms is not None:
            raise ApiError(400, f"uses: {name} has stopped; first run: trimast job retry {name}")
    elif earlier.owner == service.owner:
        return earlier  # Another index would replace the job's instances.
    elif earlier.index != service.index and service.owner != owner and not named_owner:
        raise ApiError(
            409,
            f"uses: the name {name} has passed from {earlier.owner} to {service.user}; to use that"
            f" service, write {service.user}/{name}",
        )
    return ServiceUse(name, service.owner, service.index)


def _check_port(name: str, service: JobInfo) -> None:
    if not service.port_count:
        raise ApiError(400, f"uses: {name} has no port; give it `ports` or `publish`")
