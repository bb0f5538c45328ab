"""Describes a stored job by the fields that users write."""

from typing import Any, Final

from trimast.master.registry.jobs.records import JobRecord
from trimast.model.jobs.choices import COUNT_MAX, KILL_GRACE_S, OomPolicy
from trimast.model.jobs.info import JobInfo
from trimast.model.units import duration_text

CHARS_MAX: Final = 4_000
ITEMS_SHOWN: Final = 20


def define_job(job: JobRecord, *, may_read_output: bool) -> dict[str, Any]:
    """Return the main fields of a job, without most of those that have their default value.

    Args:
        may_read_output: Include the fields that may contain secrets, as the output may. The
            values of `env` are never included.
    """
    info = job.info
    task = job.info.template
    scale = job.info.scale
    amounts = {name: milli / 1000 for name, milli in task.resources.amounts.scalars}
    cpus, memory, gpus = (amounts.pop(name, 0) for name in ("cpus", "mem", "gpus"))
    image = task.container.image if task.container else None
    mappings = task.container.port_mappings if task.container else ()
    grace_ms = None
    if task.kill_grace_ms != KILL_GRACE_S * 1000:
        grace_ms = task.kill_grace_ms
    command_fields: dict[str, Any] = {}
    if may_read_output:
        command_fields = _describe_command(info)
    volumes: list[str] = []
    if image:
        for volume in image.volumes:
            suffix = ":ro" if volume.read_only else ""
            volumes.append(f"{volume.host_path}:{volume.container_path}{suffix}")
    dependencies: list[str] = []
    for dependency in info.after:
        suffix = ":any" if dependency.may_fail else ""
        dependencies.append(dependency.job + suffix)
    # False and empty values are dropped below, so `condition and value` is an optional field.
    fields = {
        **command_fields,
        "image": image and image.name,
        "user": task.command.user,
        "role": info.role,
        "cpus": cpus,
        "memory": memory,
        "memory_limit": (dict(task.limits).get("mem") or 0) / 1000,
        "oom_policy": info.oom_policy is not OomPolicy.KILL and info.oom_policy,
        "gpus": round(gpus),
        "resources": amounts,
        "ports": info.ports - sum(1 for mapping in mappings if not mapping.host_port),
        "publish": [
            f"{mapping.host_port or ''}:{mapping.container_port}".lstrip(":")
            for mapping in mappings
        ],
        "volumes": volumes,
        "count": info.count,
        "calls": info.calls,
        "max_parallel": info.max_parallel < info.count and info.max_parallel,
        "max_per_agent": info.max_per_agent,
        "gang": info.is_gang,
        "service": info.is_service,
        "cron": info.cron and {"schedule": info.cron.schedule, "time_zone": info.cron.time_zone},
        "retries": "always" if info.retries is None else info.retries,
        "final_exit_codes": info.final_exit_codes,
        "scale": scale and {"min": scale.min, "max": scale.max, "cpu": scale.cpu_milli / 1000},
        "at_most_once": info.is_at_most_once,
        "time_limit": task.max_completion_ms and duration_text(task.max_completion_ms),
        "kill_signal": info.kill_signal != "SIGTERM" and info.kill_signal,
        "kill_grace": grace_ms is not None and duration_text(grace_ms),
        "priority": info.priority,
        "strategy": info.strategy,
        "constraints": list(map(str, info.constraints)),
        "after": dependencies,
        "input_from": info.input_from,
        "outputs": may_read_output and info.outputs,
        "results": info.store,
        "labels": dict(task.labels),
    }
    definition: dict[str, Any] = {name: value for name, value in fields.items() if value}
    # This field bypasses the filter above, because 0 is a limit too.
    if info.max_failed < COUNT_MAX:
        definition["max_failed"] = info.max_failed
    return definition


def _describe_command(info: JobInfo) -> dict[str, Any]:
    command = info.template.command
    check = info.template.health_check
    probe = check and check.check.probe
    health = probe and {"http": probe.path, "command": probe.command and probe.command.value}
    command_key = "command" if command.value else "args"
    command_line = command.value if command.shell else list(command.arguments)
    return {
        command_key: command_line,
        "cwd": info.cwd,
        "output": info.output,
        "error": info.error,
        "stdin": info.has_stdin,
        "env": sorted(name for name, _ in command.environment),
        "secrets": [
            {"name": use.name, "env": use.variable or None, "file": use.file or None}
            for use in info.secrets
        ],
        "items": [item[:CHARS_MAX] for item in info.items[:ITEMS_SHOWN]],
        "health": health and ({key: value for key, value in health.items() if value} or "tcp"),
    }
