"""Conversion of agents."""

import pytest

from trimast.link.orders import (
    held_volume_from_proto,
    held_volume_to_proto,
    kept_volume_from_proto,
    kept_volume_to_proto,
)
from trimast.mesos.codecs.agents import agent_info_to_proto
from trimast.mesos.codecs.resources import attributes_from_proto, resources_from_proto
from trimast.model.agent import AgentInfo, HeldVolume, VolumeRecord
from trimast.model.attributes import Attribute
from trimast.model.resources import Resources
from trimast.net.grpc.messages import BadMessage

INFO = AgentInfo(
    "host", 5051, Resources.of({"cpus": 1_000}), (Attribute("rack", "r1"),), "boot", "1.0"
)


def test_an_agent_is_encoded_with_its_address_and_traits() -> None:
    message = agent_info_to_proto(INFO)
    assert (message.hostname, message.port) == ("host", 5051)
    assert resources_from_proto(message.resources) == INFO.resources
    assert attributes_from_proto(message.attributes) == INFO.attributes


@pytest.mark.parametrize("is_doomed", [True, False])
def test_volumes_survive_encoding_and_decoding(is_doomed: bool) -> None:
    record = VolumeRecord(HeldVolume("eng/db", "files", 7), is_doomed)
    assert kept_volume_from_proto(kept_volume_to_proto(record)) == record


@pytest.mark.parametrize(
    ("role", "persistence_id"), [("db", "../x"), ("db", ""), ("..", "x"), ("", "x"), ("db", "a/b")]
)
def test_names_of_volumes_cannot_be_paths(role: str, persistence_id: str) -> None:
    with pytest.raises(BadMessage, match="id"):
        held_volume_from_proto(held_volume_to_proto(HeldVolume(role, persistence_id, 1)))
