"""RecordIO, with streams split at any byte."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from trimast.mesos.recordio import BadRecord, RecordReader, to_record


def test_a_record_is_its_length_a_line_break_and_its_data() -> None:
    assert to_record('{"é":1}'.encode()) == b'8\n{"\xc3\xa9":1}'


@given(st.lists(st.binary(max_size=30)), st.integers(1, 7))
def test_a_stream_may_be_split_at_any_byte(records: list[bytes], step: int) -> None:
    stream = b"".join(map(to_record, records))
    reader = RecordReader()
    pieces = [stream[begin : begin + step] for begin in range(0, len(stream), step)]
    assert [record for piece in pieces for record in reader.feed(piece)] == records
    assert reader.is_between_records


def test_an_incomplete_last_record_is_detected() -> None:
    reader = RecordReader()
    assert reader.feed(b"3\nab") == []
    assert not reader.is_between_records


@pytest.mark.parametrize("start", [b"\n", b"x", b" 3\n", b"+3\nabc", b"-1\n", b"3\r\n", b"9" * 21])
def test_a_record_without_a_length_is_refused(start: bytes) -> None:
    with pytest.raises(BadRecord, match="expected the length of a record"):
        RecordReader().feed(start)


def test_a_record_that_is_too_long_is_refused_before_it_has_arrived() -> None:
    with pytest.raises(BadRecord, match="a record of 11 bytes is longer than the limit of 10"):
        RecordReader(bytes_max=10).feed(b"11\n")
