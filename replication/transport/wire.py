"""Encodes messages as protobuf, and refuses frames that do not fit the schema exactly (S8)."""

from typing import Final, assert_never

from google.protobuf.message import DecodeError

from trimast.model.addresses import join_host_port, split_host_port
from trimast.model.impairment import Impairment
from trimast.protos.trimast.v1 import raft_link_pb2 as pb
from trimast.replication import pinned
from trimast.replication.config import STATE_FORMAT_CHARS_MAX, PeerAddress
from trimast.replication.health import ElectionCause, HealthReport
from trimast.replication.storage import configuration_codec
from trimast.replication.storage.snapshot_file import SnapshotInfo
from trimast.replication.transport import messages as msg

FRAME_BYTES_MAX: Final = 4 * 1024 * 1024
NUMBER_MAX: Final = 2**62
_DIGEST_BYTES_MAX: Final = 64
_TYPE_BYTE: Final = bytes((pinned.NO_OP,))
# Other releases may send other names, which must not close the session.
_IMPAIRMENTS: Final = {impairment.value: impairment for impairment in Impairment}
_CAUSES: Final = {cause.value: cause for cause in ElectionCause}


class MalformedFrame(Exception):
    """The frame violates the protocol."""


def parse_frame(data: bytes) -> pb.RaftFrame:
    try:
        return pb.RaftFrame.FromString(data)
    except DecodeError as error:
        raise MalformedFrame(str(error)) from error


def encode(envelope: msg.Envelope) -> bytes:
    """Return one frame, without its length prefix."""
    frame = pb.RaftFrame()
    frame.envelope.term = envelope.term
    frame.envelope.echo = envelope.echo
    frame.envelope.short_of_space = envelope.is_short_of_space
    _put_body(frame.envelope, envelope.body)
    return frame.SerializeToString()


def decode(data: bytes) -> msg.Envelope | msg.NewerConfiguration | msg.StaleDisk | HealthReport:
    frame = parse_frame(data)
    match frame.WhichOneof("content"):
        case "envelope":
            return open_envelope(frame.envelope)
        case "newer_configuration":
            try:
                notice = configuration_codec.decode(frame.newer_configuration.configuration)
            except configuration_codec.ConfigurationUnreadable as error:
                raise MalformedFrame(str(error)) from error
            return msg.NewerConfiguration(notice)
        case "stale_disk":
            return msg.StaleDisk(
                frame.stale_disk.disk_id, _check_number(frame.stale_disk.starts, 1)
            )
        case "health_report":
            return _get_health_report(frame.health_report)
        case other:
            raise MalformedFrame(f"{other} in an open session")


def encode_health_report(report: HealthReport) -> bytes:
    """Return the frame of a health report, without its length prefix."""
    wire = pb.RaftHealthReport(
        impairment=report.impairment or "",
        disk_delay_us=round(report.disk_delay_s * 1e6),
        cpu_wait_us=round(report.cpu_wait_s * 1e6),
        unreachable=report.unreachable,
        cannot_commit=not report.can_commit,
        round_trip_us=round(report.round_trip_s * 1e6),
        sent_us=round(report.sent_s * 1e6),
        echoes_us={peer: round(echo_s * 1e6) for peer, echo_s in report.echoes.items()},
        is_stopping=report.is_stopping,
    )
    return pb.RaftFrame(health_report=wire).SerializeToString()


def _get_health_report(wire: pb.RaftHealthReport) -> HealthReport:
    return HealthReport(
        impairment=_IMPAIRMENTS.get(wire.impairment),
        disk_delay_s=wire.disk_delay_us / 1e6,
        cpu_wait_s=wire.cpu_wait_us / 1e6,
        unreachable=tuple(wire.unreachable),
        can_commit=not wire.cannot_commit,
        round_trip_s=wire.round_trip_us / 1e6,
        sent_s=_check_number(wire.sent_us, 0) / 1e6,
        echoes={peer: echo_us / 1e6 for peer, echo_us in wire.echoes_us.items()},
        is_stopping=wire.is_stopping,
    )


def encode_notice(notice: msg.NewerConfiguration | msg.StaleDisk) -> bytes:
    """Return the frame of a notice, without its length prefix."""
    frame = pb.RaftFrame()
    if isinstance(notice, msg.NewerConfiguration):
        text = configuration_codec.encode(notice.configuration)
        frame.newer_configuration.configuration = text
    else:
        frame.stale_disk.disk_id = notice.disk_id
        frame.stale_disk.starts = notice.starts
    return frame.SerializeToString()


def info_to_proto(info: msg.ReplicaInfo) -> pb.RaftReplicaInfo:
    return pb.RaftReplicaInfo(
        configuration=info.configuration,
        disk_id=info.disk_id,
        starts=info.starts,
        incarnation=info.incarnation,
        term=info.term,
        voted_for=info.voted_for,
        last_index=info.last_index,
        command_version=info.command_version,
        address="" if info.address is None else join_host_port(*info.address),
        note=info.note,
        is_voter=info.is_voter,
        zone=info.zone,
    )


def info_from_proto(wire: pb.RaftReplicaInfo) -> msg.ReplicaInfo:
    return msg.ReplicaInfo(
        configuration=_check_number(wire.configuration, 0),
        disk_id=wire.disk_id,
        starts=_check_number(wire.starts, 1),
        incarnation=wire.incarnation,
        term=_check_number(wire.term, 0),
        voted_for=wire.voted_for,
        last_index=_check_number(wire.last_index, 0),
        command_version=wire.command_version,
        address=_parse_address(wire.address) if wire.address else None,
        note=wire.note,
        is_voter=wire.is_voter,
        zone=wire.zone,
    )


def _parse_address(text: str) -> PeerAddress:
    try:
        return PeerAddress(*split_host_port(text))
    except ValueError as error:
        raise MalformedFrame(str(error)) from error


def open_envelope(wire: pb.RaftEnvelope) -> msg.Envelope:
    _check_number(wire.term, 0)
    _check_number(wire.echo, 0)
    return msg.Envelope(wire.term, wire.echo, _get_body(wire), wire.short_of_space)


def _put_body(wire: pb.RaftEnvelope, body: msg.Body) -> None:
    match body:
        case msg.Append():
            append = wire.append
            append.sequence = body.sequence
            append.prev_index = body.prev_index
            append.prev_term = body.prev_term
            append.commit_index = body.commit_index
            for command, _, term in body.entries:
                append.entries.add(term=term, payload=command[1:])
        case msg.Matched():
            wire.append_response.matched_below = body.matched_below
        case msg.Retry():
            wire.append_response.retry_from = body.retry_from
        case msg.Heartbeat():
            wire.heartbeat.sequence = body.sequence
        case msg.HeartbeatResponse():
            wire.heartbeat_response.SetInParent()
        case msg.VoteRequest():
            wire.vote_request.last_index = body.last_index
            wire.vote_request.last_term = body.last_term
            wire.vote_request.is_transfer = body.is_transfer
        case msg.Vote():
            wire.vote.SetInParent()
        case msg.PreVoteRequest():
            wire.pre_vote_request.proposed_term = body.proposed_term
            wire.pre_vote_request.last_index = body.last_index
            wire.pre_vote_request.last_term = body.last_term
        case msg.PreVote():
            wire.pre_vote.proposed_term = body.proposed_term
        case msg.Stale():
            wire.stale.SetInParent()
        case msg.SnapshotPart():
            part = wire.snapshot_part
            snapshot = body.snapshot
            part.sequence = body.sequence
            part.index = snapshot.index
            part.term = snapshot.term
            part.size_bytes = snapshot.size_bytes
            part.checksum = snapshot.checksum
            part.start = body.start
            part.data = body.data
        case msg.SnapshotProgress():
            wire.snapshot_progress.checksum = body.checksum
            wire.snapshot_progress.received_bytes = body.received_bytes
            wire.snapshot_progress.resume = body.resume
        case msg.TimeoutNow():
            wire.timeout_now.cause = body.cause
        case msg.StateDigest():
            wire.state_digest.index = body.index
            wire.state_digest.digest = body.digest
            wire.state_digest.state_format = body.state_format
        case _:
            assert_never(body)


def _get_body(wire: pb.RaftEnvelope) -> msg.Body:
    match wire.WhichOneof("body"):
        case "append":
            return _get_append(wire.append, wire.term)
        case "append_response":
            return _get_append_response(wire.append_response)
        case "heartbeat":
            return msg.Heartbeat(_check_number(wire.heartbeat.sequence, 1))
        case "heartbeat_response":
            return msg.HeartbeatResponse()
        case "vote_request":
            request = wire.vote_request
            return msg.VoteRequest(
                _check_number(request.last_index, 1),
                _check_number(request.last_term, 0),
                request.is_transfer,
            )
        case "vote":
            return msg.Vote()
        case "pre_vote_request":
            pre_vote = wire.pre_vote_request
            return msg.PreVoteRequest(
                _check_number(pre_vote.proposed_term, 1),
                _check_number(pre_vote.last_index, 1),
                _check_number(pre_vote.last_term, 0),
            )
        case "pre_vote":
            return msg.PreVote(_check_number(wire.pre_vote.proposed_term, 1))
        case "stale":
            return msg.Stale()
        case "snapshot_part":
            return _get_snapshot_part(wire.snapshot_part, wire.term)
        case "snapshot_progress":
            progress = wire.snapshot_progress
            return msg.SnapshotProgress(
                progress.checksum,
                _check_number(progress.received_bytes, 0),
                progress.resume,
            )
        case "timeout_now":
            return msg.TimeoutNow(_CAUSES.get(wire.timeout_now.cause, ElectionCause.REQUESTED))
        case "state_digest":
            return _get_state_digest(wire.state_digest)
        case other:
            raise MalformedFrame(f"body {other}")


def _get_append(append: pb.RaftAppend, leader_term: int) -> msg.Append:
    prev_index = _check_number(append.prev_index, 1)
    term = _check_number(append.prev_term, 0)
    entries: list[tuple[bytes, int, int]] = []
    for index, entry in enumerate(append.entries, prev_index + 1):
        if not term <= entry.term <= leader_term:
            raise MalformedFrame(f"entry {index} of term {entry.term} after one of term {term}")
        term = entry.term
        # No other type of entry can be sent: none that pysyncobj would unpickle (S8), none that
        # changes members (S9), and no code version (S7c).
        entries.append((_TYPE_BYTE + entry.payload, index, term))
    if term > leader_term:
        raise MalformedFrame(f"an entry of term {term} before its leader's term {leader_term}")
    return msg.Append(
        _check_number(append.sequence, 1),
        prev_index,
        append.prev_term,
        _check_number(append.commit_index, 1),
        tuple(entries),
    )


def _get_snapshot_part(part: pb.RaftSnapshotPart, leader_term: int) -> msg.SnapshotPart:
    size_bytes = _check_number(part.size_bytes, 1)
    start = _check_number(part.start, 0)
    if part.term > leader_term or start + len(part.data) > size_bytes:
        raise MalformedFrame(f"bytes from {start} on of {size_bytes}, term {part.term}")
    snapshot = SnapshotInfo(_check_number(part.index, 2), part.term, size_bytes, part.checksum)
    return msg.SnapshotPart(_check_number(part.sequence, 1), snapshot, start, part.data)


def _get_state_digest(wire: pb.RaftStateDigest) -> msg.StateDigest:
    if not 1 <= len(wire.digest) <= _DIGEST_BYTES_MAX:
        raise MalformedFrame(f"a digest of {len(wire.digest)} bytes")
    if len(wire.state_format) > STATE_FORMAT_CHARS_MAX:
        raise MalformedFrame(f"a state format of {len(wire.state_format)} characters")
    return msg.StateDigest(_check_number(wire.index, 2), wire.digest, wire.state_format)


def _get_append_response(response: pb.RaftAppendResponse) -> msg.Matched | msg.Retry:
    match response.WhichOneof("result"):
        case "matched_below":
            return msg.Matched(_check_number(response.matched_below, 1))
        case "retry_from":
            return msg.Retry(_check_number(response.retry_from, 1))
        case other:
            raise MalformedFrame(f"unknown append result {other}")


def _check_number(number: int, least: int) -> int:
    if not least <= number < NUMBER_MAX:
        raise MalformedFrame(f"{number} is out of bounds")
    return number
