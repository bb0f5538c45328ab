"""Messages survive encoding and decoding, and invalid frames are refused."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.harness.random_strings import strings
from tests.harness.replication.random_configurations import configurations
from trimast.protos.trimast.v1 import raft_link_pb2 as pb
from trimast.replication.membership import Configuration
from trimast.replication.storage.snapshot_file import SnapshotInfo
from trimast.replication.transport import messages as msg
from trimast.replication.transport.wire import (
    MalformedFrame,
    decode,
    encode,
    encode_notice,
    info_from_proto,
    info_to_proto,
)

numbers = st.integers(min_value=1, max_value=2**62 - 1)
bodies: st.SearchStrategy[msg.Body] = st.one_of(
    st.builds(msg.Matched, numbers),
    st.builds(msg.Retry, numbers),
    st.builds(msg.Heartbeat, numbers),
    st.just(msg.HeartbeatResponse()),
    st.builds(msg.VoteRequest, numbers, numbers, st.booleans()),
    st.just(msg.Vote()),
    st.builds(msg.PreVoteRequest, numbers, numbers, numbers),
    st.builds(msg.PreVote, numbers),
    st.just(msg.Stale()),
    st.builds(msg.SnapshotProgress, st.integers(0, 2**32 - 1), numbers, st.booleans()),
    st.just(msg.TimeoutNow()),
    st.builds(
        msg.StateDigest,
        st.integers(2, 2**62 - 1),
        st.binary(min_size=1, max_size=64),
        st.just("1.0"),
    ),
)


@given(term=numbers, echo=numbers, body=bodies, is_short=st.booleans())
def test_messages_survive_encoding_and_decoding(
    term: int, echo: int, body: msg.Body, is_short: bool
) -> None:
    envelope = msg.Envelope(term, echo, body, is_short)
    assert decode(encode(envelope)) == envelope


@given(
    st.lists(st.tuples(st.binary(max_size=40), st.integers(0, 3)), max_size=8), st.integers(1, 99)
)
def test_entries_keep_index_term_and_payload(steps: list[tuple[bytes, int]], prev: int) -> None:
    term = 4
    entries = []
    for index, (payload, step) in enumerate(steps, prev + 1):
        term += step
        entries.append((b"\x01" + payload, index, term))
    envelope = msg.Envelope(term, 0, msg.Append(9, prev, 4, 1, tuple(entries)))
    assert decode(encode(envelope)) == envelope


@given(st.integers(2, 99), st.integers(0, 4), st.integers(0, 99), st.binary(max_size=99))
def test_parts_of_snapshots_survive_encoding_and_decoding(
    index: int, term: int, start: int, data: bytes
) -> None:
    snapshot = SnapshotInfo(index, term, 200, 2**32 - 1)
    envelope = msg.Envelope(4, 0, msg.SnapshotPart(9, snapshot, start, data))
    assert decode(encode(envelope)) == envelope


@pytest.mark.parametrize(
    "part",
    [
        msg.SnapshotPart(9, SnapshotInfo(1, 1, 10, 0), 0, b""),
        msg.SnapshotPart(9, SnapshotInfo(2, 5, 10, 0), 0, b""),
        msg.SnapshotPart(9, SnapshotInfo(2, 1, 10, 0), 8, b"abc"),
        msg.SnapshotPart(0, SnapshotInfo(2, 1, 10, 0), 0, b"abc"),
    ],
)
def test_invalid_parts_of_snapshots_are_refused(part: msg.SnapshotPart) -> None:
    with pytest.raises(MalformedFrame):
        decode(encode(msg.Envelope(4, 0, part)))


@pytest.mark.parametrize(
    "told",
    [
        msg.StateDigest(1, b"x", ""),
        msg.StateDigest(2, b"", ""),
        msg.StateDigest(2, bytes(65), ""),
        msg.StateDigest(2, b"x", "1" * 65),
    ],
)
def test_invalid_digests_are_refused(told: msg.StateDigest) -> None:
    with pytest.raises(MalformedFrame):
        decode(encode(msg.Envelope(4, 0, told)))


@given(st.binary(max_size=200))
@settings(max_examples=500)
def test_arbitrary_bytes_are_refused_or_decoded(data: bytes) -> None:
    try:
        message = decode(data)
    except MalformedFrame:
        return
    assert isinstance(message, (msg.Envelope, msg.NewerConfiguration, msg.StaleDisk))


def test_truncated_frames_are_refused() -> None:
    entries = ((b"\x01one", 3, 4), (b"\x01two", 4, 5))
    frame = encode(msg.Envelope(5, 6, msg.Append(9, 2, 4, 1, entries)))
    for size_bytes in range(len(frame)):
        with pytest.raises(MalformedFrame):
            decode(frame[:size_bytes])


def append(**fields: object) -> bytes:
    values = {"sequence": 1, "prev_index": 5, "prev_term": 2, "commit_index": 1, **fields}
    envelope = pb.RaftEnvelope(term=3, append=pb.RaftAppend(**values))  # type: ignore[arg-type]
    return pb.RaftFrame(envelope=envelope).SerializeToString()


def test_an_append_must_build_on_an_entry() -> None:
    """N1: a message with a commit index must also name the entry that it builds on."""
    decode(append())
    with pytest.raises(MalformedFrame):
        decode(append(prev_index=0))


@pytest.mark.parametrize(
    "frame",
    [
        b"",
        append(sequence=0),
        append(commit_index=0),
        append(prev_index=2**62),
        append(prev_term=4),
        append(entries=[pb.RaftEntry(term=1)]),
        append(entries=[pb.RaftEntry(term=4)]),
        append(entries=[pb.RaftEntry(term=3), pb.RaftEntry(term=2)]),
        pb.RaftFrame(envelope=pb.RaftEnvelope(term=1)).SerializeToString(),
        pb.RaftFrame(envelope=pb.RaftEnvelope(term=2**63, stale={})).SerializeToString(),  # type: ignore[arg-type]
        pb.RaftFrame(welcome=pb.RaftWelcome()).SerializeToString(),
    ],
)
def test_invalid_frames_are_malformed(frame: bytes) -> None:
    with pytest.raises(MalformedFrame):
        decode(frame)


peer_infos = st.builds(
    msg.ReplicaInfo,
    configuration=st.integers(0, 2**62 - 1),
    disk_id=strings(max_size=40),
    starts=numbers,
    incarnation=st.integers(0, 2**62 - 1),
    term=st.integers(0, 2**62 - 1),
    voted_for=strings(max_size=40),
    last_index=st.integers(0, 2**62 - 1),
    command_version=st.integers(0, 2**32 - 1),
)


@given(peer_infos)
def test_replica_info_survives_encoding_and_decoding(info: msg.ReplicaInfo) -> None:
    data = info_to_proto(info).SerializeToString()
    assert info_from_proto(pb.RaftReplicaInfo.FromString(data)) == info


@pytest.mark.parametrize(
    "fields", [{"starts": 0}, {"starts": 2**62}, {"configuration": 2**62}, {"term": 2**63}]
)
def test_invalid_replica_info_is_malformed(fields: dict[str, int]) -> None:
    with pytest.raises(MalformedFrame):
        info_from_proto(pb.RaftReplicaInfo(**{"starts": 1, **fields}))  # type: ignore[arg-type]


@given(configurations)
def test_configuration_notices_survive_encoding_and_decoding(configuration: Configuration) -> None:
    assert decode(encode_notice(msg.NewerConfiguration(configuration))) == msg.NewerConfiguration(
        configuration
    )


@given(strings(max_size=40), numbers)
def test_disk_notices_survive_encoding_and_decoding(disk_id: str, starts: int) -> None:
    assert decode(encode_notice(msg.StaleDisk(disk_id, starts))) == msg.StaleDisk(disk_id, starts)


@pytest.mark.parametrize(
    "frame",
    [
        pb.RaftFrame(stale_disk=pb.RaftStaleDisk(disk_id="d")),
        pb.RaftFrame(newer_configuration=pb.RaftNewerConfiguration()),
        pb.RaftFrame(newer_configuration=pb.RaftNewerConfiguration(configuration=b"{}")),
        pb.RaftFrame(newer_configuration=pb.RaftNewerConfiguration(configuration=b"\xff")),
    ],
)
def test_invalid_notices_are_refused(frame: pb.RaftFrame) -> None:
    with pytest.raises(MalformedFrame):
        decode(frame.SerializeToString())
