"""Converts the messages of version 1 of the link, which contain those of Mesos.

Release 1.0 knows only that version. A field that a later release adds to a value is not sent here.
"""

from sys import intern
from typing import Final

from trimast.link.reports import INCOMPLETE_REPORT, check_report_identity
from trimast.mesos.codecs.agents import agent_info_from_proto, agent_info_to_proto
from trimast.mesos.codecs.frameworks import framework_info_from_proto, framework_info_to_proto
from trimast.mesos.codecs.statuses import status_from_proto, status_to_proto
from trimast.mesos.codecs.tasks import task_info_from_proto, task_info_to_proto
from trimast.model import agent_link
from trimast.model.agent import AgentInfo
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import FrameworkId
from trimast.model.status_update import (
    ERROR_LINE_CHARS_MAX,
    CallCounts,
    RunSummary,
    StatusUpdate,
    Upload,
)
from trimast.model.task import TaskInfo
from trimast.net.message_map import Converter, MessageMap
from trimast.net.messages import check_resource_count
from trimast.protos.trimast.v1 import agent_link_pb2 as pb

_UPLOAD_TO_PROTO = {u: pb.RunSummary.Upload.Value(f"UPLOAD_{u.name}") for u in Upload}
_UPLOAD_FROM_PROTO = {number: upload for upload, number in _UPLOAD_TO_PROTO.items()}
_DETAILS: Final = ("timestamp", "labels", "limitation", "check_status", "container_status")
"""Optional fields of a status, which are dropped if the status cannot be decoded."""

_FRAMEWORKS: Final = {FrameworkInfo: Converter(framework_info_to_proto, framework_info_from_proto)}
RUN_TASK: Final = MessageMap(
    agent_link.RunTask,
    pb.RunTask,
    {TaskInfo: Converter(task_info_to_proto, task_info_from_proto), **_FRAMEWORKS},
    exclude=("decode_error", "options", "checkpoint"),
)
FRAMEWORK_CHANGED: Final = MessageMap(agent_link.FrameworkChanged, pb.FrameworkChanged, _FRAMEWORKS)


def executor_of(message: pb.RunTask) -> tuple[str, bool]:
    """Return the id of an unreadable task's executor, or "", and whether it is the built-in one."""
    executor = message.task.executor
    executor_id = executor.executor_id.value
    # Protobuf returns a string that is not UTF-8 as bytes.
    if type(executor_id) is not str:
        executor_id = ""
    return executor_id, executor.type == executor.DEFAULT


def put_agent_info(hello: pb.Hello, info: AgentInfo) -> None:
    hello.info.CopyFrom(agent_info_to_proto(info))
    hello.boot_id = info.boot_id
    hello.version = info.version


def agent_info_of(hello: pb.Hello) -> AgentInfo:
    """Return the agent's description of itself, or raise BadMessage."""
    check_resource_count(hello.info.attributes)
    check_resource_count(hello.info.resources)
    return agent_info_from_proto(hello.info, boot_id=hello.boot_id, version=hello.version)


def status_report_to_proto(update: StatusUpdate) -> pb.StatusReport:
    return pb.StatusReport(
        framework_id=update.framework_id,
        status=status_to_proto(update),
        sequence=update.sequence,
        fence=update.fence,
        summary=None if update.summary is None else _summary_to_proto(update.summary),
    )


def status_report_from_proto(message: pb.StatusReport) -> StatusUpdate:
    """Convert a status report. Raise BadMessage if it has no uuid or no sequence number."""
    check_report_identity(message.status.uuid, message.sequence)
    return status_from_proto(
        message.status,
        FrameworkId(intern(message.framework_id)),
        sequence=message.sequence,
        fence=message.fence,
        summary=_summary_from_proto(message.summary) if message.HasField("summary") else None,
    )


def salvage_status_report(message: pb.StatusReport) -> StatusUpdate:
    """Decode a status report, dropping its optional details if they are malformed.

    Raises:
        BadMessage: The report is malformed even without its details.
    """
    try:
        return status_report_from_proto(message)
    except (ValueError, KeyError, OverflowError) as error:
        for detail in _DETAILS:
            message.status.ClearField(detail)
        message.status.message = f"{INCOMPLETE_REPORT}: {error}"
        return status_report_from_proto(message)


def _summary_to_proto(summary: RunSummary) -> pb.RunSummary:
    return pb.RunSummary(
        run_ms=summary.run_ms,
        peak_memory_bytes=summary.peak_memory_bytes,
        cpu_ms=summary.cpu_ms,
        last_error_line=summary.last_error_line,
        upload=_UPLOAD_TO_PROTO[summary.upload],
        calls_done=summary.calls.done,
        calls_failed=summary.calls.failed,
    )


def _summary_from_proto(message: pb.RunSummary) -> RunSummary:
    return RunSummary(
        run_ms=message.run_ms,
        peak_memory_bytes=message.peak_memory_bytes,
        cpu_ms=message.cpu_ms,
        last_error_line=message.last_error_line[:ERROR_LINE_CHARS_MAX],
        upload=_UPLOAD_FROM_PROTO.get(message.upload, Upload.FAILED),
        calls=CallCounts(message.calls_done, message.calls_failed),
    )
