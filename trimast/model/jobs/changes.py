"""Derives the next version of a batch job, in which only its code, memory or time limit differ."""

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from trimast.model.jobs.braces import escape
from trimast.model.jobs.choices import SLURM_SCRIPT, SLURM_SIGNAL
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.sandbox_paths import STDIN_FILE
from trimast.model.resources import Resources

_SLURM_MEMORY: Final = ("SLURM_MEM_PER_NODE", "SLURM_MEM_PER_CPU", "SLURM_MEM_PER_GPU")


def has_sent_code(job: JobInfo) -> bool:
    """Return whether a job has uploaded files, or the copy of a Slurm script."""
    uris = job.run.template.command.uris
    has_files = any(uri.is_stored and uri.path != STDIN_FILE for uri in uris)
    return has_files or SLURM_SCRIPT in _slurm_variables(job)


def with_code(job: JobInfo, fields: Mapping[str, Any]) -> JobInfo:
    """Return a job with other uploaded `uris`, `environment` and `provenance`.

    Raises:
        ValueError: A field is invalid.
    """
    parsed = _parse(fields)
    uploads = parsed.run.template.command.uris
    if not all(uri.is_stored for uri in uploads):
        raise ValueError("uris: must be uploaded files; the job keeps its other URIs")
    command = job.run.template.command
    kept = tuple(uri for uri in command.uris if not uri.is_stored or uri.path == STDIN_FILE)
    job = _with_template(job, command=replace(command, uris=kept + uploads))
    options = replace(job.run.options, environment=parsed.run.options.environment)
    return replace(job.with_run(options=options), provenance=parsed.provenance)


def with_script(job: JobInfo, script: str) -> JobInfo:
    """Return a job with another copy of its Slurm script. Raises ValueError."""
    if SLURM_SCRIPT not in _slurm_variables(job):
        raise ValueError(f"script: {job.name} runs no Slurm script; upload it as a file instead")
    if job.run.is_filled_in:
        script = escape(script, {"", *job.run.parameters})
    return _with_variables(job, {SLURM_SCRIPT: script})


def with_memory(job: JobInfo, memory: str | float) -> JobInfo:
    """Return a job with another `memory`. A higher `memory_limit` stays. Raises ValueError."""
    template = job.run.template
    old_milli = template.resources.scalar_milli("mem")
    new_milli = _parse({"memory": memory}).run.template.resources.scalar_milli("mem")
    resources = template.resources - Resources.of({"mem": old_milli})
    resources += Resources.of({"mem": new_milli})
    limits = dict(template.limits)
    if (limits.get("mem") or 0) < new_milli:
        limits.pop("mem", None)
    job = _with_template(job, resources=resources, limits=tuple(limits.items()))
    scaled = {
        name: str(int(value) * new_milli // old_milli)
        for name, value in _slurm_variables(job).items()
        if name in _SLURM_MEMORY and value.isdecimal() and old_milli
    }
    return _with_variables(job, scaled)


def with_time_limit(job: JobInfo, time_limit: str) -> JobInfo:
    """Return a job with another `time_limit`. Raises ValueError."""
    if job.run.calls:
        raise ValueError("time_limit: a map has sent that with its function; call `map` again")
    old_ms = job.run.template.max_completion_ms
    new_ms = parse_time_limit_ms(time_limit)
    job = job.with_policy(time_limit_change=None)
    job = _with_template(job, max_completion_ms=new_ms)
    delay, _, signal = _slurm_variables(job).get(SLURM_SIGNAL, "").partition(" ")
    if not (delay.isdecimal() and old_ms):
        return job
    # The warning of `#SBATCH --signal` keeps its distance from the limit.
    delay_s = max(1, int(delay) + (new_ms - old_ms) // 1000)
    return _with_variables(job, {SLURM_SIGNAL: f"{delay_s} {signal}"})


def parse_time_limit_ms(time_limit: str) -> int:
    """Parse a `time_limit` by the rules of a submission. Raises ValueError."""
    limit_ms = _parse({"time_limit": time_limit}).time_limit_ms
    assert limit_ms is not None
    return limit_ms


def _parse(fields: Mapping[str, Any]) -> JobInfo:
    """Validate some fields by the rules of a submission."""
    return job_from_fields({"name": "job", "command": "true", **fields})


def _slurm_variables(job: JobInfo) -> dict[str, str]:
    return dict(job.run.template.command.environment) if job.run.traits.is_for_slurm else {}


def _with_variables(job: JobInfo, changes: dict[str, str]) -> JobInfo:
    command = job.run.template.command
    variables = dict(command.environment) | changes
    return _with_template(job, command=replace(command, environment=tuple(variables.items())))


def _with_template(job: JobInfo, **changes: Any) -> JobInfo:
    return job.with_run(template=replace(job.run.template, **changes))
