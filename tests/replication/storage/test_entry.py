"""Commands survive encoding in an entry."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from trimast.replication.storage.entry import EntryUnreadable, pack, unpack


@given(st.lists(st.binary(max_size=50)))
def test_an_entry_survives_encoding_and_decoding(commands: list[bytes]) -> None:
    assert unpack(pack(commands)) == commands


def test_a_leaders_first_entry_has_no_commands() -> None:
    assert unpack(b"") == []


@given(st.binary(min_size=1, max_size=60))
def test_arbitrary_bytes_are_refused_or_decoded_exactly(payload: bytes) -> None:
    try:
        commands = unpack(payload)
    except EntryUnreadable:
        return
    assert pack(commands) == payload


def test_a_truncated_entry_is_refused() -> None:
    payload = pack([b"one", b"two"])
    for size_bytes in range(1, len(payload)):
        with pytest.raises(EntryUnreadable):
            unpack(payload[:size_bytes])
