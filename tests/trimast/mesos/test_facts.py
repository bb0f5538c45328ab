"""Version and capabilities, which Mesos clients check first."""

from trimast.mesos import facts as subject
from trimast.mesos.facts import AGENT_CAPABILITIES, version_document
from trimast.mesos.json_parser import message_from_json
from trimast.model.version import VERSION
from trimast.protos.mesos.v1 import mesos_pb2


def test_the_version_is_that_of_the_mesos_api() -> None:
    document = version_document()
    assert document["version"] == subject.MESOS_VERSION
    assert document["trimast_version"] == VERSION


def test_the_version_has_three_numbers() -> None:
    assert [int(part) >= 0 for part in version_document()["version"].split(".")] == [True] * 3


def test_every_capability_is_one_that_mesos_knows() -> None:
    for name in AGENT_CAPABILITIES:
        known = b'{"type":"%s"}' % name.encode()
        capability = message_from_json(known, mesos_pb2.AgentInfo.Capability)
        assert mesos_pb2.AgentInfo.Capability.Type.Name(capability.type) == name
