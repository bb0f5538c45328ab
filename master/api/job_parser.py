"""Parses submitted jobs, and checks that agents would understand their tasks."""

import json
from typing import Any, Final

from msgspec.structs import fields

from trimast.mesos.codecs.tasks import task_info_from_proto, task_info_to_proto
from trimast.model.encodable import validate_storable
from trimast.model.ids import ID_CHARS_MAX, AgentId
from trimast.model.jobs.info import JobInfo, run_info, task_of
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.validation import sample_ports
from trimast.model.task import TaskInfo

ATTEMPT_MAX: Final = 10**9


def parse_job(description: str, default_store: str = "") -> JobInfo:
    """Parse and validate a job description in JSON, or raise ValueError."""
    try:
        given = json.loads(description)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"the description is not valid JSON: {error}") from None
    if not isinstance(given, dict):
        raise ValueError("the description must be a JSON object")
    job = job_from_fields(given, default_store)
    check_launchable(job)
    if not job.name:
        raise ValueError("name: is required")
    return job


def check_launchable(job: JobInfo) -> None:
    """Check the job before it is proposed, so that it cannot fail later on every agent.

    Raises:
        ValueError: A field cannot be stored, or an agent would reject or misread it. The message
            names the field.
    """
    error = validate_storable(job)
    if error is not None:
        raise ValueError(error)
    task = _largest_task(job)
    _check_round_trip(task, task_info_from_proto(task_info_to_proto(task)))


def _largest_task(job: JobInfo) -> TaskInfo:
    """Return the task of the instance with the longest item, with everything that masters add."""
    number = max(
        range(len(job.items)), key=lambda n: len(job.items[n]), default=max(0, job.count - 1)
    )
    ports = sample_ports(job)
    task = task_of(job, number, ATTEMPT_MAX, AgentId("x" * ID_CHARS_MAX), ports)
    return run_info(job, number, ATTEMPT_MAX, task)


def _check_round_trip(sent: TaskInfo, received: TaskInfo) -> None:
    for each in fields(sent):
        before: Any = getattr(sent, each.name)
        after: Any = getattr(received, each.name)
        if before != after:
            raise ValueError(f"{each.name}: {before!r} would be read as {after!r}")
