"""Checks that a job survives its way to the log and to the agents, before anything changes."""

from typing import Any, Final, TypeVar

from msgspec.structs import fields

from master.edge.jobs.codec import JOB
from trimast.edge.wire.task_codec import task_info_from_proto, task_info_to_proto
from trimast.model.ids import ID_CHARS_MAX, AgentId
from trimast.model.job import JobInfo, run_info, task_of
from trimast.model.task import TaskInfo
from trimast.model.text import bad_text_in

ATTEMPT_MAX: Final = 10**9
PORT_MAX: Final = 65_535
_ValueT = TypeVar("_ValueT", JobInfo, TaskInfo)


def check_way(job: JobInfo) -> None:
    """
    Raises:
        ValueError: a field cannot be written, or would be read as something else. The text names
            the field.
    """
    place = bad_text_in(job)
    if place is not None:
        raise ValueError(f"{place} is not valid UTF-8")
    _compare(job, JOB.read(JOB.write(job)))
    task = _largest_task(job)
    _compare(task, task_info_from_proto(task_info_to_proto(task)))


def _largest_task(job: JobInfo) -> TaskInfo:
    """The task of the instance with the longest item, with all that masters add to it."""
    number = max(range(len(job.items)), key=lambda n: len(job.items[n]), default=job.count - 1)
    ports = tuple(range(PORT_MAX - job.ports + 1, PORT_MAX + 1))
    task = task_of(job, number, ATTEMPT_MAX, AgentId("x" * ID_CHARS_MAX), ports)
    return run_info(job, number, ATTEMPT_MAX, task)


def _compare(sent: _ValueT, received: _ValueT) -> None:
    for each in fields(sent):
        before: Any = getattr(sent, each.name)
        after: Any = getattr(received, each.name)
        if before != after:
            raise ValueError(f"{each.name}: {before!r} would be read as {after!r}")
