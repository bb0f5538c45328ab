"""Converts the status reports of an agent to their messages, and back."""

from sys import intern
from typing import Final

from trimast.link.values import LABELS, REPORTED_RESOURCES, Pairs
from trimast.model.jobs.checkpoints import DIGEST_BYTES, RoundReport
from trimast.model.jobs.results import Upload
from trimast.model.jobs.start_error import StartError
from trimast.model.resources import Resources
from trimast.model.status_update import (
    ERROR_LINE_CHARS_MAX,
    RESERVED_LABELS,
    TIMESTAMP_MS_MAX,
    UUID_BYTES,
    StatusReason,
    StatusUpdate,
)
from trimast.model.strings import printable
from trimast.net.grpc.message_map import Converter, MessageMap
from trimast.net.grpc.messages import BadMessage
from trimast.protos.trimast.v1 import agent_link_pb2, status_pb2, task_pb2

INCOMPLETE_REPORT: Final = "The report of the agent cannot be read completely"
_REASONS: Final = {reason.value: reason for reason in StatusReason}
_UPLOADS: Final = {upload.value: upload for upload in Upload}
_START_ERRORS: Final = {error.value: error for error in StartError}


def _read_labels(messages: list[task_pb2.Label]) -> Pairs:
    if not messages:
        return ()
    labels = LABELS.read(messages)
    return tuple((name, value) for name, value in labels if name not in RESERVED_LABELS)


_DIGEST: Final = Converter(bytes, lambda digest: digest[:DIGEST_BYTES])
_REPORT: Final = MessageMap(
    StatusUpdate,
    status_pb2.StatusUpdate,
    {
        "framework_id": Converter(str, intern),
        "agent_id": Converter(str, intern),
        "timestamp_ms": Converter(int, lambda time_ms: min(max(time_ms, 0), TIMESTAMP_MS_MAX)),
        "last_error_line": Converter(str, lambda line: line[:ERROR_LINE_CHARS_MAX]),
        "digest": _DIGEST,
        "changes_digest": _DIGEST,
        "error": Converter(str, lambda error: printable(error)[:ERROR_LINE_CHARS_MAX]),
        "labels": Converter(LABELS.write, _read_labels),
        Resources: REPORTED_RESOURCES,
        # A newer agent may know more of these, and the new state of its task must still arrive.
        StatusReason: Converter(str, _REASONS.get),
        StartError: Converter(str, lambda name: _START_ERRORS.get(name, StartError.OTHER)),
        Upload: Converter(str, lambda name: _UPLOADS.get(name, Upload.FAILED)),
    },
    exclude=("unreachable_ms",),
)
ROUND_REPORT: Final = MessageMap(
    RoundReport, agent_link_pb2.RoundReport, {"digest": _DIGEST, "changes_digest": _DIGEST}
)


def report_to_proto(update: StatusUpdate) -> status_pb2.StatusUpdate:
    return _REPORT.write(update)


def report_from_proto(message: status_pb2.StatusUpdate) -> StatusUpdate:
    """Convert a report, dropping its optional details if they are malformed.

    Raises:
        ValueError: The report is malformed even without its details.
    """
    try:
        update = _REPORT.read(message)
    except (ValueError, KeyError) as error:
        message.ClearField("limitation")
        message.ClearField("check")
        message.message = f"{INCOMPLETE_REPORT}: {error}"
        update = _REPORT.read(message)
    check_report_identity(update.uuid, update.sequence)
    return update


def check_report_identity(uuid: bytes, sequence: int) -> None:
    """Raise BadMessage for a report that could not be acknowledged or ordered."""
    if len(uuid) != UUID_BYTES or not sequence:
        raise BadMessage(
            "an agent's report must have a uuid of 16 bytes and a positive sequence number"
        )
