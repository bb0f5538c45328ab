"""Functions that parse untrusted bytes.

A target returns for any input. An exception is a bug.
"""

import contextlib
from collections.abc import Callable, Mapping
from typing import Final

from dns.message import from_wire
from google.protobuf.message import DecodeError, Message

from agent.checkpoints.records import records_from_bytes
from agent.codecs.journal_format import JournalDamagedError, read_frames
from agent.codecs.json_codec import DecodeError as AgentDecodeError
from master.edge.registry_codec import command_from_bytes
from master.edge.scheduler_codec import event_from_call
from master.edge.services.dns.answering import QueryHandler
from master.edge.services.dns.hosts import HostAddresses
from master.edge.services.reading import AddressReader
from master.presence.frameworks import StreamId
from master.registry.state import RegistryState
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.agent import agent_pb2
from protos.mesos.v1.executor import executor_pb2
from protos.mesos.v1.master import master_pb2
from protos.mesos.v1.scheduler import scheduler_pb2
from replication.engine.disk import configuration_codec, entry, wal_records
from replication.engine.link import wire
from tests.master.edge.services.applied_log import FakeAppliedLog
from trimast.edge.mesos.json_reading import message_from_json
from trimast.edge.mesos.json_writing import message_to_json
from trimast.edge.mesos.recordio import BadRecord, RecordReader, to_record
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.resources_codec import resources_from_proto, resources_to_proto
from trimast.edge.wire.text_check import check_text
from trimast.edge.zookeeper.nodes import nodes_for
from trimast.edge.zookeeper.session import Session
from trimast.edge.zookeeper.wire import BadRequest
from trimast.model.resources import NOTHING
from trimast.model.resources_text import resources_from_text
from trimast.model.uri import Uri, validate_uri

Target = Callable[[bytes], None]
_STREAM: Final = StreamId(1)
_CUT_AT: Final = 7


def json_call(kind: type[Message]) -> Target:
    def target(data: bytes) -> None:
        with contextlib.suppress(BadMessage):
            written = message_to_json(message_from_json(data, kind))
            # Parsed data can be written and parsed again, with the same result.
            assert message_to_json(message_from_json(written, kind)) == written

    return target


def scheduler_call(data: bytes) -> None:
    call = scheduler_pb2.Call()
    try:
        call.MergeFromString(data)
    except DecodeError:
        return
    with contextlib.suppress(BadMessage):
        check_text(call)
        event_from_call(_STREAM, call)


def recordio(data: bytes) -> None:
    """The records are the same, however the stream is split."""
    whole, cut = RecordReader(bytes_max=1 << 20), RecordReader(bytes_max=1 << 20)
    found: list[bytes] = []
    try:
        records = whole.feed(data)
    except BadRecord:
        return
    for start in range(0, len(data), _CUT_AT):
        found += cut.feed(data[start : start + _CUT_AT])
    assert found == records
    assert [RecordReader().feed(to_record(each)) for each in records] == [[r] for r in records]


def resources_text(data: bytes) -> None:
    with contextlib.suppress(ValueError):
        resources_from_text(data.decode("utf-8", "replace"))


def resource_arithmetic(data: bytes) -> None:
    """Resources that were added can be subtracted again, exactly."""
    offer = mesos_pb2.Offer()
    try:
        offer.MergeFromString(data)
    except DecodeError:
        return
    half = len(offer.resources) // 2
    try:
        check_text(offer)
        left = resources_from_proto(offer.resources[:half])
        right = resources_from_proto(offer.resources[half:])
    except BadMessage:
        return
    assert resources_from_proto(resources_to_proto(left)) == left
    assert left.covers(NOTHING)
    amounts, others = left.amounts, right.amounts
    assert (amounts + others) - others == amounts
    assert (amounts + others).covers(amounts)


def raft_frame(data: bytes) -> None:
    with contextlib.suppress(wire.MalformedFrame):
        wire.decode(data)


def log_record(data: bytes) -> None:
    found = wal_records.decode(data, 0, 0)
    if found is not None:
        _, end, _ = found
        assert wal_records.HEADER_BYTES <= end <= len(data)
    list(wal_records.synced_positions_after(data, 0, 0))


def log_entry(data: bytes) -> None:
    with contextlib.suppress(entry.EntryUnreadable):
        assert entry.pack(entry.unpack(data)) == data or not data
    with contextlib.suppress(entry.EntryUnreadable):
        entry.unpack_seal(data, 2, 1)


def configuration(data: bytes) -> None:
    with contextlib.suppress(configuration_codec.ConfigurationUnreadable):
        known = configuration_codec.decode(data)
        assert configuration_codec.decode(configuration_codec.encode(known)) == known


def registry_command(data: bytes) -> None:
    with contextlib.suppress(BadMessage):
        command_from_bytes(data)


def agent_journal(data: bytes) -> None:
    with contextlib.suppress(JournalDamagedError):
        payloads, end = read_frames(data)
        assert end <= len(data)
        for payload in payloads:
            agent_records(payload)


def agent_records(data: bytes) -> None:
    with contextlib.suppress(AgentDecodeError):
        records_from_bytes(data)


def uri(data: bytes) -> None:
    validate_uri(Uri(data.decode("utf-8", "surrogateescape")))


def zookeeper_request(data: bytes) -> None:
    nodes = nodes_for(7, b"{}")
    with contextlib.suppress(BadRequest):
        assert Session().answer(data, nodes)


def dns_query(data: bytes) -> None:
    answering = QueryHandler(AddressReader(RegistryState(), FakeAppliedLog()), HostAddresses())
    answer = None
    try:
        answering.answer(data, is_tcp=False).send(None)
    except StopIteration as done:  # It waits only for other servers, and for large services.
        answer = done.value
    assert answer is None or from_wire(answer).id == int.from_bytes(data[:2])


TARGETS: Final[Mapping[str, Target]] = {
    "json_scheduler_call": json_call(scheduler_pb2.Call),
    "json_executor_call": json_call(executor_pb2.Call),
    "json_master_call": json_call(master_pb2.Call),
    "json_agent_call": json_call(agent_pb2.Call),
    "scheduler_call": scheduler_call,
    "recordio": recordio,
    "resources_text": resources_text,
    "resource_arithmetic": resource_arithmetic,
    "raft_frame": raft_frame,
    "log_record": log_record,
    "log_entry": log_entry,
    "configuration": configuration,
    "registry_command": registry_command,
    "agent_journal": agent_journal,
    "agent_records": agent_records,
    "uri": uri,
    "zookeeper_request": zookeeper_request,
    "dns_query": dns_query,
}
