"""Estimates the memory that tasks and operations of frameworks take on each master."""

from typing import Final

from master.registry.jobs.sizes import size_of_strings
from master.registry.records import OperationRecord, TaskRecord

RECORD_BYTES: Final = 1_000
"""The minimum size of a task or an operation."""


def extra_size_of(task: TaskRecord | None) -> int:
    """Return the estimated bytes that a task needs in addition to `RECORD_BYTES`.

    This includes unacknowledged updates. For most tasks the result is 0 and is cheap to compute.
    """
    if task is None:
        return 0
    info, command = task.info, task.info.command
    size = len(info.data) + len(info.name) + len(command.value)
    if command.arguments or command.environment or command.uris:
        size += size_of_strings(command)
    if info.labels or info.container or info.executor or info.check or info.health_check:
        more = (info.labels, info.container, info.executor, info.check, info.health_check)
        size += sum(map(size_of_strings, more))
    if info.discovery is not None:
        size += size_of_strings(info.discovery)
    for update in task.reports or ((task.latest,) if task.latest is not None else ()):
        size += len(update.data) + len(update.message)
        if update.labels:
            size += size_of_strings(update.labels)
    return size if size > RECORD_BYTES else 0


def size_of_operation(record: OperationRecord) -> int:
    return RECORD_BYTES + len(str(record.operation.resources))
