"""Describes a stored job by the fields that users write."""

from collections.abc import Callable
from typing import Any, Final

from msgspec.structs import asdict

from trimast.master.registry.jobs.images import current_image, find_pin, pinned_image_of
from trimast.master.registry.jobs.records import JobRecord, VersionRecord
from trimast.model.jobs.choices import COUNT_MAX, KILL_GRACE_S, OomPolicy
from trimast.model.jobs.context import CONTEXT_VARIABLE
from trimast.model.jobs.image_reference import is_tag
from trimast.model.jobs.info import JobInfo, JobPolicy, items_of
from trimast.model.jobs.names import name_of
from trimast.model.jobs.parser import OPTION_FIELDS
from trimast.model.jobs.process_options import DEFAULT_OPTIONS, ProcessOptions
from trimast.model.jobs.provenance import decode_provenance
from trimast.model.task import image_name_of
from trimast.model.units import duration_text, format_iso_timestamp
from trimast.model.value import Value

CHARS_MAX: Final = 4_000
ITEMS_SHOWN: Final = 20
_PUBLIC_OPTIONS: Final = {"kill_signal"}
"""The options that cannot contain a secret."""


def define_job(
    job: JobRecord, *, may_read_output: bool, show: Callable[[str], str] = name_of
) -> dict[str, Any]:
    """Return the main fields of a job, without most of those that have their default value.

    Args:
        may_read_output: Include the fields that may contain secrets, as the output may. The
            values of `env` are never included.
        show: Returns the name of a dependency, given its key.
    """
    info = job.info
    task = job.info.run.template
    scale = job.info.policy.scale
    amounts = {name: milli / 1000 for name, milli in task.resources.amounts.scalars}
    cpus, memory, gpus = (amounts.pop(name, 0) for name in ("cpus", "mem", "gpus"))
    mappings = task.container.port_mappings if task.container else ()
    grace_ms = None
    if task.kill_grace_ms != KILL_GRACE_S * 1000:
        grace_ms = task.kill_grace_ms
    command_fields: dict[str, Any] = {}
    if may_read_output:
        command_fields = _describe_command(info)
    dependencies: list[str] = []
    for dependency in info.explicit_dependencies:
        suffix = ":any" if dependency.may_fail else ""
        dependencies.append(dependency.describe(show(dependency.job)) + suffix)
    # False and empty values are dropped below, so `condition and value` is an optional field.
    fields = {
        **command_fields,
        "image": current_image(job),
        "user": task.command.user,
        "role": info.policy.role,
        "shared": info.policy.is_shared,
        "cpus": cpus,
        "memory": memory,
        "memory_limit": (dict(task.limits).get("mem") or 0) / 1000,
        "oom_policy": info.run.options.survives_oom and OomPolicy.CONTINUE,
        "gpus": gpus if gpus % 1 else round(gpus),
        "resources": amounts,
        "ports": info.run.ports - sum(1 for mapping in mappings if not mapping.host_port),
        "publish": [
            f"{mapping.host_port or ''}:{mapping.container_port}".lstrip(":")
            for mapping in mappings
        ],
        "volumes": _describe_volumes(info),
        "count": not info.policy.is_on_every_agent and info.count,
        "every_agent": info.policy.is_on_every_agent,
        "exclusive": info.policy.is_exclusive,
        "calls": info.run.calls,
        "max_parallel": info.policy.max_parallel < info.count and info.policy.max_parallel,
        "max_per_agent": not info.policy.is_on_every_agent and info.policy.max_per_agent,
        "gang": info.policy.is_gang,
        "service": info.policy.is_service,
        "cron": info.policy.cron
        and {"schedule": info.policy.cron.schedule, "time_zone": info.policy.cron.time_zone},
        "retries": "always" if info.policy.retries is None else info.policy.retries,
        "final_exit_codes": info.policy.final_exit_codes,
        "scale": scale and {"min": scale.min, "max": scale.max, "cpu": scale.cpu_milli / 1000},
        "update": _describe_update_limits(info.policy),
        "at_most_once": info.policy.is_at_most_once,
        "time_limit": info.time_limit_ms and duration_text(info.time_limit_ms),
        **_describe_options(info.run.options, may_read_output=may_read_output),
        "uses": [use.name for use in info.run.options.uses],
        "kill_grace": grace_ms is not None and duration_text(grace_ms),
        "priority": info.policy.priority,
        "strategy": info.policy.strategy,
        "constraints": list(map(str, info.policy.constraints)),
        "begin": info.policy.begin_ms and format_iso_timestamp(info.policy.begin_ms),
        "notify": may_read_output and info.policy.notify,
        "notify_on": info.policy.notify_on,
        "after": dependencies,
        "input_from": tuple(map(show, info.policy.input_from)),
        "outputs": may_read_output and info.run.outputs,
        "checkpoint": may_read_output and info.run.checkpoint,
        "results": info.run.store,
        "labels": dict(task.labels),
    }
    definition: dict[str, Any] = {name: value for name, value in fields.items() if value}
    if info.policy.has_nodes:
        for implied in ("count", "gang", "max_per_agent"):
            del definition[implied]
        return definition | {"nodes": info.count, "ntasks": info.policy.ntasks}
    # This field bypasses the filter above, because 0 is a limit too.
    if info.policy.max_failed < COUNT_MAX:
        definition["max_failed"] = info.policy.max_failed
    return definition


def _describe_update_limits(policy: JobPolicy) -> dict[str, Any]:
    described: dict[str, Any] = {}
    if policy.max_unavailable is not None:
        described["max_unavailable"] = policy.max_unavailable
    if policy.progress_deadline_ms is None:
        described["progress_deadline"] = "never"
    elif policy.progress_deadline_ms:
        described["progress_deadline"] = duration_text(policy.progress_deadline_ms)
    return described


def _describe_volumes(info: JobInfo) -> list[str]:
    claims = info.run.claims
    described: list[str] = []
    for claim in claims:
        name = claim.name if claim.number is None else f"{claim.name}#{claim.number}"
        if claim.path:
            described.append(f"{name}:{claim.path}:{claim.size_mib}M")
    container = info.run.template.container
    if container is None or container.image is None:
        return described
    is_shared = info.policy.is_service and all(claim.path for claim in claims)
    for volume in container.image.volumes:
        text = f"{volume.host_path}:{volume.container_path}"
        is_on_host = text.startswith("/")
        if not is_on_host:
            text = f"./{text}"
        if volume.read_only:
            text += ":ro"
        elif is_on_host and is_shared:
            text += ":shared"
        described.append(text)
    return described


def warn_about_kept_image(job: JobRecord) -> list[str]:
    """Return the warnings for a submission that has not changed the task."""
    name = image_name_of(job.info.run.template)
    if not job.info.policy.is_service or not name or "@" in name:
        return []
    warning = (
        f"version {job.version} keeps its image {current_image(job)}; to roll out a newer image "
        f"with that tag: trimast job pull {job.info.name}"
    )
    return [warning]


def warn_about_unpinned_image(before: JobRecord, job: JobRecord) -> list[str]:
    """Return the warnings for an update whose pull moves the tag under the previous version."""
    name = image_name_of(before.info.run.template)
    if not before.info.policy.is_service or name != image_name_of(job.info.run.template):
        return []
    if job.version == before.version or find_pin(job, job.version) is None:
        return []
    pin = find_pin(before, before.version)
    if pinned_image_of(before, before.version) or (pin is not None and not pin.has_run):
        return []
    warning = (
        f"version {before.version} is not pinned to an image, so a rollback may run the new {name};"
        " to return to the old image, submit it with --image NAME@DIGEST"
    )
    return [warning]


def warn_about_unpinned_rollback(job: JobRecord, version: VersionRecord) -> list[str]:
    """Return the warnings for a rollback to a version whose image was never recorded."""
    name = image_name_of(version.info.run.template)
    if version.number == job.version or not is_tag(name) or pinned_image_of(job, version.number):
        return []
    warning = (
        f"version {version.number} is not pinned to an image, so this may run a newer {name};"
        " to return to the old image, submit it with --image NAME@DIGEST"
    )
    return [warning]


def _describe_options(options: ProcessOptions, *, may_read_output: bool) -> dict[str, Any]:
    described: dict[str, Any] = {}
    for name in OPTION_FIELDS:
        value = getattr(options, name)
        is_visible = may_read_output or name in _PUBLIC_OPTIONS
        if is_visible and value != getattr(DEFAULT_OPTIONS, name):
            described[name] = asdict(value) if isinstance(value, Value) else value
    return described


def _describe_command(info: JobInfo) -> dict[str, Any]:
    command = info.run.template.command
    check = info.run.template.health_check
    probe = check and check.check.probe
    health = probe and {"http": probe.path, "command": probe.command and probe.command.value}
    shown_items = range(min(len(info.run.items), ITEMS_SHOWN))
    command_key = "command" if command.value else "args"
    command_line = command.value if command.shell else list(command.arguments)
    return {
        command_key: command_line,
        "provenance": decode_provenance(info.provenance),
        "cwd": info.run.cwd,
        "stdin": info.run.options.has_stdin,
        "env": sorted(name for name, _ in command.environment if name != CONTEXT_VARIABLE),
        "secrets": [
            {"name": use.name, "env": use.variable or None, "file": use.file or None}
            for use in info.run.secrets
        ],
        "items": [items_of(info).describe(number)[:CHARS_MAX] for number in shown_items],
        "omitted_items": len(info.run.items) - len(shown_items),
        "health": health and ({key: value for key, value in health.items() if value} or "tcp"),
    }
