"""Limits the memory of the registry: estimates record sizes and trims finished records.

Masters keep thousands of these records for listings, and users control their contents.
"""

from typing import Final

from msgspec.structs import replace

from trimast.master.registry.jobs.sizes import size_of_strings
from trimast.master.registry.records import FrameworkRecord, OperationRecord, TaskRecord
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo
from trimast.model.framework import FrameworkInfo
from trimast.model.resource_kind import plain
from trimast.model.resources import Resources
from trimast.model.status_update import StatusUpdate
from trimast.model.task import DiscoveryInfo, ExecutorInfo, TaskInfo

TEXT_CHARS_MAX: Final = 300
RESOURCES_CHARS_MAX: Final = 500
LABELS_BYTES_MAX: Final = 2_000
ITEMS_MAX: Final = 10

_Labels = tuple[tuple[str, str], ...]


def truncate_task(task: TaskRecord) -> TaskRecord:
    """Return the task truncated to what listings show, or the same record if it is small.

    Status updates, including the latest one, stay intact until they are acknowledged.
    """
    info = _truncate_info(task.info)
    latest = task.latest
    if latest is not None and not task.reports:
        latest = truncate_update(latest)
    if info is task.info and latest is task.latest:
        return task
    return replace(task, info=info, latest=latest)


def truncate_framework(framework: FrameworkRecord) -> FrameworkRecord:
    """Return the framework truncated for listings. Its principal still owns its tasks."""
    return replace(framework, info=truncate_framework_info(framework.info))


def truncate_framework_info(info: FrameworkInfo) -> FrameworkInfo:
    return replace(
        info,
        name=info.name[:TEXT_CHARS_MAX],
        user=info.user[:TEXT_CHARS_MAX],
        roles=info.roles[:ITEMS_MAX],
        hostname=info.hostname[:TEXT_CHARS_MAX],
        webui_url=info.webui_url[:TEXT_CHARS_MAX],
        labels=_truncate_labels(info.labels),
    )


def _truncate_info(info: TaskInfo) -> TaskInfo:
    command = _truncate_command(info.command)
    resources = _truncate_resources(info.resources)
    container = info.container
    executor = info.executor
    has_more = bool(info.data or info.labels or container or executor or info.discovery)
    has_more = has_more or bool(info.check or info.health_check)
    is_same = command is info.command and resources is info.resources
    if is_same and not has_more and len(info.name) <= TEXT_CHARS_MAX:
        return info
    if container is not None:
        image = container.image
        container = ContainerInfo(image=image and ImageInfo(image.name, is_docker=image.is_docker))
    if executor is not None:
        program = executor.command and _truncate_command(executor.command)
        executor = ExecutorInfo(executor.executor_id, executor.kind, program)
    return TaskInfo(
        task_id=info.task_id,
        name=info.name[:TEXT_CHARS_MAX],
        agent_id=info.agent_id,
        resources=resources,
        command=command,
        kill_grace_ms=info.kill_grace_ms,
        labels=_truncate_labels(info.labels),
        limits=info.limits,
        container=container,
        executor=executor,
        max_completion_ms=info.max_completion_ms,
        discovery=_truncate_discovery(info.discovery),
    )


def _truncate_command(command: CommandInfo) -> CommandInfo:
    has_more = command.arguments or command.environment or command.uris
    if not has_more and len(command.value) + len(command.user) <= TEXT_CHARS_MAX:
        return command
    arguments = " ".join(command.arguments)[:TEXT_CHARS_MAX]
    return CommandInfo(
        command.value[:TEXT_CHARS_MAX],
        command.shell,
        arguments=(arguments,) if arguments else (),
        user=command.user[:TEXT_CHARS_MAX],
    )


def truncate_update(update: StatusUpdate) -> StatusUpdate:
    """Return the update truncated for listings, without its data."""
    has_more = update.data or update.labels or update.limitation
    if not has_more and len(update.message) <= TEXT_CHARS_MAX:
        return update
    return replace(
        update,
        message=update.message[:TEXT_CHARS_MAX],
        data=b"",
        labels=_truncate_labels(update.labels),
        limitation=update.limitation and _truncate_resources(update.limitation),
    )


def _truncate_labels(labels: _Labels) -> _Labels:
    """Return the labels, or no labels if they are too large."""
    if size_of_strings(labels) > LABELS_BYTES_MAX:
        return ()
    return labels


def _truncate_discovery(info: DiscoveryInfo | None) -> DiscoveryInfo | None:
    """Return the discovery info, or None if it is too large."""
    if size_of_strings(info) > LABELS_BYTES_MAX:
        return None
    return info


def _truncate_resources(resources: Resources) -> Resources:
    """Truncate very long resources to their amounts and the first few ports and items."""
    if len(str(resources)) <= RESOURCES_CHARS_MAX:
        return resources
    amounts = plain(resources)
    return Resources(
        amounts.scalars,
        tuple((name, spans[:ITEMS_MAX]) for name, spans in amounts.ranges),
        tuple((name, items[:ITEMS_MAX]) for name, items in amounts.sets),
    )


RECORD_BYTES: Final = 1_000
"""The minimum size of a task or an operation."""


def extra_size_of(task: TaskRecord | None) -> int:
    """Return the estimated bytes that a task needs in addition to `RECORD_BYTES`.

    This includes unacknowledged updates. For most tasks the result is 0 and is cheap to compute.
    """
    if task is None:
        return 0
    info = task.info
    command = task.info.command
    size = len(info.data) + len(info.name) + len(command.value)
    if command.arguments or command.environment or command.uris:
        size += size_of_strings(command)
    if info.labels or info.container or info.executor or info.check or info.health_check:
        more = (info.labels, info.container, info.executor, info.check, info.health_check)
        size += sum(map(size_of_strings, more))
    if info.discovery is not None:
        size += size_of_strings(info.discovery)
    updates = task.reports
    if not updates and task.latest is not None:
        updates = (task.latest,)
    for update in updates:
        size += len(update.data) + len(update.message)
        if update.labels:
            size += size_of_strings(update.labels)
    if size <= RECORD_BYTES:
        return 0
    return size


def size_of_operation(record: OperationRecord) -> int:
    return RECORD_BYTES + len(str(record.operation.resources))
