"""Each client finds reservations and roles where it looks for them."""

from trimast.mesos.codecs.resources import allocated_to_proto
from trimast.mesos.resource_formats import fit_resources
from trimast.model.resource_kind import Kind
from trimast.model.resources import Resources
from trimast.protos.mesos.v1 import mesos_pb2

RESERVED = Kind("cpus", "web", "ops").text


def fitted(*capabilities: str) -> list[list[str]]:
    """The fields that tell whose the resources are: a reserved and an unreserved one."""
    both = Resources.of({RESERVED: 1000, "mem": 1000})
    messages = allocated_to_proto(both, "web")
    fit_resources(messages, capabilities)
    amount = {"name", "type", "scalar"}
    return [[f.name for f, _ in each.ListFields() if f.name not in amount] for each in messages]


def test_each_client_finds_the_fields_that_it_knows() -> None:
    assert fitted() == [["role", "reservation"], ["role"]]
    assert fitted("MULTI_ROLE") == [
        ["role", "reservation", "allocation_info"],
        ["role", "allocation_info"],
    ]
    refined = [["allocation_info", "reservations"], ["allocation_info"]]
    assert fitted("MULTI_ROLE", "RESERVATION_REFINEMENT") == refined


def test_the_role_can_be_added() -> None:
    cpus = mesos_pb2.Resource(name="cpus")
    fit_resources([cpus], role="web")
    assert cpus.allocation_info.role == "web"
    fit_resources([cpus], (), role="web")
    assert not cpus.HasField("allocation_info")
