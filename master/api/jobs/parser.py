"""Parses submitted jobs, and checks that agents would accept their tasks.

A value is accepted only if the log can store it and an agent can read it. Otherwise the request is
refused with the name of the field, before anything changes.
"""

import json
from collections.abc import Mapping
from typing import Any, Final

from msgspec import Struct, convert
from msgspec.structs import replace

from trimast.model.encodable import validate_storable
from trimast.model.ids import ID_CHARS_MAX, AgentId
from trimast.model.jobs.bodies import unpack_job
from trimast.model.jobs.choices import Strategy
from trimast.model.jobs.info import JobInfo, options_of, run_info, task_of
from trimast.model.jobs.launch_rules import check_launch
from trimast.model.jobs.parser import is_balanced_by_default, job_from_fields
from trimast.model.jobs.validation import sample_ports
from trimast.net.server.large_input import read_input

ATTEMPT_MAX: Final = 10**9
_FORMER_GRACE_MS: Final = 10_000
"""A running service may have this default. Submitting its file again must not restart it."""


def parse_job(
    description: str, default_store: str = "", defaults: Mapping[str, Any] = {}
) -> JobInfo:
    """Parse and validate a job description in JSON, or raise ValueError.

    Args:
        defaults: The values of fields that the description lacks.
    """
    try:
        given = json.loads(description)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"the description is not valid JSON: {error}") from None
    if not isinstance(given, dict):
        raise ValueError("the description must be a JSON object")
    try:
        given = unpack_job(given)
    except RecursionError:
        raise ValueError("the description is nested too deeply") from None
    given |= {name: value for name, value in defaults.items() if given.get(name) is None}
    job = job_from_fields(given, default_store)
    check_launchable(job)
    if not job.name:
        raise ValueError("name: is required")
    return job


class SubmittedFields(Struct):
    """The fields of a valid description that `parse_job` leaves to the route."""

    inherited_env: dict[str, str] | None = None
    network: str | None = None


def read_submitted_fields(description: str) -> SubmittedFields:
    """Call this after `parse_job` has accepted the description."""
    return convert(json.loads(description), SubmittedFields)


def check_launchable(job: JobInfo) -> None:
    """Check the job before it is proposed, so that it cannot fail later on every agent.

    Raises:
        ValueError: A field cannot be stored, or an agent would reject it. The message names
            the field.
    """
    error = validate_storable(job)
    if error is not None:
        raise ValueError(error)
    # The largest task stands for all: it has the longest item, numbers, ports and agent id.
    number = _largest_instance(job)
    task = task_of(job, number, ATTEMPT_MAX, AgentId("x" * ID_CHARS_MAX), sample_ports(job))
    task = run_info(job, number, ATTEMPT_MAX, task)
    check_launch(task, options_of(job, number, task))


def _largest_instance(job: JobInfo) -> int:
    if job.run.items:
        return job.run.items.index(max(job.run.items, key=len))
    return max(0, job.count - 1)


async def keep_stored_grace(job: JobInfo, stored: JobInfo, document: str) -> JobInfo:
    """Return a parsed job with the stored tasks, if only the default of `health.grace` differs."""
    health = job.run.template.health_check
    if health is None:
        return job
    former_health = replace(health, grace_ms=_FORMER_GRACE_MS)
    former_job = job.with_run(template=replace(job.run.template, health_check=former_health))
    if not former_job.runs_like(stored) or await read_input(len(document), _sets_grace, document):
        return job
    return former_job


def _sets_grace(document: str) -> bool:
    health = json.loads(document).get("health")
    return isinstance(health, dict) and "grace" in health


async def keep_stored_strategy(job: JobInfo, stored: JobInfo, document: str) -> JobInfo:
    """Return a parsed array with the stored strategy, if only the default of that differs."""
    if job.policy.strategy is not Strategy.BALANCE or stored.policy.strategy is not Strategy.PACK:
        return job
    if stored.count > 1 and await read_input(len(document), _is_balanced_by_default, document):
        return job.with_policy(strategy=Strategy.PACK)
    return job


def _is_balanced_by_default(document: str) -> bool:
    return is_balanced_by_default(json.loads(document))
