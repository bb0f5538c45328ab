"""Configurations survive encoding, and invalid ones are refused."""

import json
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.harness.random_strings import strings
from tests.harness.replication.random_configurations import configurations
from tests.simulation.raft.disk import SimDisk
from trimast.replication.config import PeerAddress
from trimast.replication.membership import BLANK, Configuration, Member
from trimast.replication.storage.configuration_codec import (
    MEMBERS_MAX,
    NOTE_CHARACTERS_MAX,
    ConfigurationUnreadable,
    as_fields,
    decode,
    encode,
    load_configuration,
    store_configuration,
)

A = Member("disk", PeerAddress("10.0.0.1", 5053), "note")


@given(configurations)
def test_a_configuration_has_one_encoding_and_survives_storage(
    configuration: Configuration,
) -> None:
    """These checks share a test because drawing a configuration costs more than all of them."""
    encoded = encode(configuration)
    assert decode(encoded) == configuration

    members = dict(reversed(list(configuration.members.items())))
    reordered = Configuration(configuration.number, members, configuration.departed)
    original = Configuration(configuration.number, configuration.members, configuration.departed)
    assert encode(reordered) == encode(original)

    disk = SimDisk(Random(0))
    assert load_configuration(disk) == BLANK
    store_configuration(disk, configuration)
    assert load_configuration(disk) == configuration


def fields(**changed: Any) -> dict[str, Any]:
    return {**as_fields(Configuration(2, {"a": A})), **changed}


def member(**changed: Any) -> dict[str, Any]:
    return {"a": {"disk_id": "d", "host": "h", "port": 1, "note": "", **changed}}


@pytest.mark.parametrize(
    "wrong",
    [
        [],
        None,
        {},
        fields(number=-1),
        fields(number=2**62),
        fields(number=True),
        fields(number="2"),
        fields(base_index=1.0),
        fields(base_term=None),
        fields(members=None),
        fields(members=["a"]),
        fields(members={f"m{number}": member()["a"] for number in range(MEMBERS_MAX + 1)}),
        fields(members={"a/b": member()["a"]}),
        fields(members={"": member()["a"]}),
        fields(members={"a\n": member()["a"]}),
        fields(members=member(disk_id=7)),
        fields(members=member(host=None)),
        fields(members=member(port=65_536)),
        fields(members=member(port=-1)),
        fields(members=member(port=True)),
        fields(members=member(note="n" * (NOTE_CHARACTERS_MAX + 1))),
        fields(members={"a": {"disk_id": "d"}}),
        fields(departed=member(port="1")),
    ],
)
def test_an_invalid_configuration_is_refused(wrong: Any) -> None:
    with pytest.raises(ConfigurationUnreadable):
        decode(json.dumps(wrong).encode())


def test_an_encoded_configuration_fits_a_message() -> None:
    assert decode(json.dumps(fields()).encode()) == Configuration(2, {"a": A})


@given(st.binary(max_size=60) | strings(max_size=60).map(str.encode))
def test_garbage_is_refused(data: bytes) -> None:
    with pytest.raises(ConfigurationUnreadable):
        decode(data)


def test_deeply_nested_json_is_refused() -> None:
    with pytest.raises(ConfigurationUnreadable):
        decode(b"[" * 200_000)
