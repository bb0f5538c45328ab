"""Converts the status reports of an agent to their messages, and back."""

from sys import intern

from trimast.mesos.codecs.statuses import UUID_BYTES, status_from_proto, status_to_proto
from trimast.model.ids import FrameworkId
from trimast.model.status_update import (
    ERROR_LINE_CHARS_MAX,
    CallCounts,
    RunSummary,
    StatusUpdate,
    Upload,
)
from trimast.net.messages import BadMessage
from trimast.protos.trimast.v1 import agent_link_pb2

_UPLOAD_TO_PROTO = {u: agent_link_pb2.RunSummary.Upload.Value(f"UPLOAD_{u.name}") for u in Upload}
_UPLOAD_FROM_PROTO = {number: upload for upload, number in _UPLOAD_TO_PROTO.items()}


def status_report_to_proto(update: StatusUpdate) -> agent_link_pb2.StatusReport:
    return agent_link_pb2.StatusReport(
        framework_id=update.framework_id,
        status=status_to_proto(update),
        sequence=update.sequence,
        fence=update.fence,
        summary=None if update.summary is None else _summary_to_proto(update.summary),
    )


def status_report_from_proto(message: agent_link_pb2.StatusReport) -> StatusUpdate:
    """Convert a status report. Raise BadMessage if it has no uuid or no sequence number."""
    if len(message.status.uuid) != UUID_BYTES or not message.sequence:
        raise BadMessage(
            "an agent's report must have a uuid of 16 bytes and a positive sequence number"
        )
    return status_from_proto(
        message.status,
        FrameworkId(intern(message.framework_id)),
        sequence=message.sequence,
        fence=message.fence,
        summary=_summary_from_proto(message.summary) if message.HasField("summary") else None,
    )


def _summary_to_proto(summary: RunSummary) -> agent_link_pb2.RunSummary:
    return agent_link_pb2.RunSummary(
        run_ms=summary.run_ms,
        peak_memory_bytes=summary.peak_memory_bytes,
        cpu_ms=summary.cpu_ms,
        last_error_line=summary.last_error_line,
        upload=_UPLOAD_TO_PROTO[summary.upload],
        calls_done=summary.calls.done,
        calls_failed=summary.calls.failed,
    )


def _summary_from_proto(message: agent_link_pb2.RunSummary) -> RunSummary:
    return RunSummary(
        run_ms=message.run_ms,
        peak_memory_bytes=message.peak_memory_bytes,
        cpu_ms=message.cpu_ms,
        last_error_line=message.last_error_line[:ERROR_LINE_CHARS_MAX],
        upload=_UPLOAD_FROM_PROTO.get(message.upload, Upload.FAILED),
        calls=CallCounts(message.calls_done, message.calls_failed),
    )
