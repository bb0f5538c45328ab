"""Conversion of resources, and errors in them."""

import math

import pytest
from hypothesis import given
from msgspec.structs import replace

from tests.harness.random_resources import amounts, kinds
from trimast.mesos.codecs.resources import (
    attributes_from_proto,
    attributes_to_proto,
    kind_from_proto,
    put_kind,
    resources_from_proto,
    resources_to_proto,
)
from trimast.model.attributes import Attribute
from trimast.model.resource_kind import Kind, VolumeName
from trimast.model.resources import Resources
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2


def scalar(name: str, value: float) -> mesos_pb2.Resource:
    amount = mesos_pb2.Value.Scalar(value=value)
    return mesos_pb2.Resource(name=name, type=mesos_pb2.Value.SCALAR, scalar=amount)


def ports(begin: int, end: int) -> mesos_pb2.Resource:
    message = mesos_pb2.Resource(name="ports", type=mesos_pb2.Value.RANGES)
    message.ranges.range.add(begin=begin, end=end)
    return message


@given(amounts)
def test_resources_survive_encoding_and_decoding(amount: Resources) -> None:
    # GPUs are whole numbers.
    whole = Resources.of(
        {n: milli for n, milli in amount.scalars if n != "gpus"},
        dict(amount.ranges),
        dict(amount.sets),
    )
    assert resources_from_proto(resources_to_proto(whole)) == whole


def test_small_known_resources_are_not_parsed_again() -> None:
    small = resources_from_proto([scalar("cpus", 1)])
    assert resources_from_proto([scalar("cpus", 1)]) is small
    many = [ports(10 * number, 10 * number) for number in range(200)]
    large = resources_from_proto(many)
    assert resources_from_proto(many) == large
    assert resources_from_proto(many) is not large


def test_changing_a_message_affects_no_other() -> None:
    first = mesos_pb2.TaskInfo(resources=resources_to_proto(Resources.of({"cpus": 1_000})))
    first.resources[0].scalar.value = 7
    second = mesos_pb2.TaskInfo(resources=resources_to_proto(Resources.of({"cpus": 1_000})))
    assert second.resources[0].scalar.value == 1


def test_repeated_resources_are_added_up() -> None:
    both = resources_from_proto([scalar("cpus", 1), scalar("cpus", 0.5)])
    assert both == Resources.of({"cpus": 1_500})


def test_amounts_are_rounded_to_thousandths() -> None:
    assert resources_from_proto([scalar("cpus", 0.1234)]) == Resources.of({"cpus": 123})
    # Three times 0.1 is exactly 0.3, unlike with floats.
    tenths = [scalar("cpus", 0.1)] * 3
    assert resources_from_proto(tenths) == Resources.of({"cpus": 300})


@pytest.mark.parametrize(
    ("message", "fault"),
    [
        (scalar("cpus", -1), "non-negative"),
        (scalar("cpus", math.nan), "non-negative"),
        (scalar("cpus", math.inf), "non-negative"),
        (scalar("cpus", 1e308), "at most"),
        (scalar("gpus", 0.5), "unsigned integer"),
        (scalar("", 1), "has no name"),
        (ports(5, 3), "ends before it begins"),
        (ports(1, 2**64 - 1), "ends before it begins"),
        (mesos_pb2.Resource(name="x", type=mesos_pb2.Value.TEXT), "SCALAR, RANGES or SET"),
    ],
)
def test_invalid_resources_are_refused_with_the_reason(
    message: mesos_pb2.Resource, fault: str
) -> None:
    with pytest.raises(BadMessage, match=fault):
        resources_from_proto([message])


def test_revocable_resources_are_refused() -> None:
    message = scalar("cpus", 1)
    message.revocable.SetInParent()
    with pytest.raises(BadMessage, match="revocable is not supported yet"):
        resources_from_proto([message])


def test_attributes_keep_their_text() -> None:
    attributes = (Attribute("rack", "r1"), Attribute("generation", "3"))
    assert attributes_from_proto(attributes_to_proto(attributes)) == attributes
    number = mesos_pb2.Attribute(
        name="n", type=mesos_pb2.Value.SCALAR, scalar=mesos_pb2.Value.Scalar(value=1.5)
    )
    assert attributes_from_proto([number]) == (Attribute("n", "1.5"),)


VOLUME = Kind("disk", "db", "me", (("k", "v"),), VolumeName("files", "data"))


def message_of(kind: Kind) -> mesos_pb2.Resource:
    message = mesos_pb2.Resource(type=mesos_pb2.Value.SCALAR)
    put_kind(message, kind.text)
    return message


@given(kinds)
def test_reservations_and_volumes_survive_encoding_and_decoding(kind: Kind) -> None:
    assert kind_from_proto(message_of(kind)) == kind


def test_both_forms_of_reservations_are_accepted() -> None:
    old, new = message_of(VOLUME), message_of(VOLUME)
    old.ClearField("reservations")
    new.ClearField("reservation")
    new.ClearField("role")
    assert kind_from_proto(old) == kind_from_proto(new) == VOLUME


def test_a_role_without_a_reservation_is_ignored() -> None:
    message = mesos_pb2.Resource(name="cpus", type=mesos_pb2.Value.SCALAR, role="db")
    assert kind_from_proto(message) == Kind("cpus")


def invalid_volume(**changes: str) -> mesos_pb2.Resource:
    message = message_of(VOLUME)
    for name, what in changes.items():
        match name:
            case "role":
                message.role = what
            case "name":
                message.name = what
            case _:
                message.disk.volume.host_path = what
    return message


@pytest.mark.parametrize(
    ("message", "fault"),
    [
        (invalid_volume(role="web"), "different roles"),
        (invalid_volume(name="disk(db)"), "a name must not contain"),
        (invalid_volume(host_path="/etc"), "Expecting 'disk.volume.host_path' to be unset"),
    ],
)
def test_invalid_reservations_are_refused_with_the_reason(
    message: mesos_pb2.Resource, fault: str
) -> None:
    with pytest.raises(BadMessage, match=fault):
        kind_from_proto(message)


def test_unsupported_kinds_are_refused_by_name() -> None:
    refined = message_of(replace(VOLUME, volume=None))
    refined.reservations.add(type=mesos_pb2.Resource.ReservationInfo.DYNAMIC, role="db/a")
    with pytest.raises(BadMessage, match="refined reservations are not supported yet"):
        kind_from_proto(refined)
    unreserved = mesos_pb2.Resource(name="disk", type=mesos_pb2.Value.SCALAR)
    unreserved.disk.persistence.id = "x"
    with pytest.raises(BadMessage, match=r"'disk.persistence' and 'disk.volume'"):
        kind_from_proto(unreserved)
    unreserved.disk.volume.container_path = "x"
    unreserved.disk.volume.mode = mesos_pb2.Volume.RW
    with pytest.raises(BadMessage, match="cannot be created from unreserved"):
        kind_from_proto(unreserved)
