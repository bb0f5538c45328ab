"""Resources in the JSON of the endpoints before the v1 API."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import a_task
from trimast.mesos.legacy_json import (
    description_document,
    flat_resources,
    reserved_by_role,
    reserved_documents,
    resource_documents,
    unreserved_resources,
)
from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo, Network, PortMapping
from trimast.model.ids import ExecutorId
from trimast.model.resource_kind import Kind, VolumeName
from trimast.model.resources import Resources
from trimast.model.task import ExecutorInfo

VOLUME = Kind("disk", "db", "boss", volume=VolumeName("files", "data"))
MIXED = Resources.of(
    {"cpus": 1500, "cpus(db)": 500, VOLUME.text: 10_000},
    {"ports": [(31_000, 31_005), (31_010, 31_010)]},
    {"zones": ["b", "a"]},
)
NONE = {"cpus": 0.0, "gpus": 0.0, "mem": 0.0, "disk": 0.0}


def test_cpus_mem_disk_and_gpus_are_always_present() -> None:
    assert flat_resources(Resources()) == NONE
    assert flat_resources(MIXED) == {
        "cpus": 2.0,
        "gpus": 0.0,
        "mem": 0.0,
        "disk": 10.0,
        "ports": "[31000-31005, 31010-31010]",
        "zones": "{a, b}",
    }


def test_reserved_resources_are_shown_by_role() -> None:
    assert reserved_by_role(MIXED) == {"db": {**NONE, "cpus": 0.5, "disk": 10.0}}
    assert unreserved_resources(MIXED) == {
        **NONE,
        "cpus": 1.5,
        "ports": "[31000-31005, 31010-31010]",
        "zones": "{a, b}",
    }


def test_the_full_form_describes_volumes() -> None:
    rows = resource_documents(MIXED)
    assert rows[0] == {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.5}, "role": "*"}
    reserved = reserved_documents(MIXED)
    assert list(reserved) == ["db"]
    [volume] = [row for row in reserved["db"] if "disk" in row]
    assert volume["reservations"] == [{"type": "DYNAMIC", "role": "db", "principal": "boss"}]
    assert volume["disk"] == {
        "persistence": {"id": "files", "principal": "boss"},
        "volume": {"mode": "RW", "container_path": "data"},
    }


def test_the_full_form_has_the_labels_that_are_needed_to_unreserve() -> None:
    [row] = resource_documents(Resources.of({Kind("cpus", "db", labels=(("k", "v"),)).text: 500}))
    labels = {"labels": [{"key": "k", "value": "v"}]}
    assert row["reservation"] == {"labels": labels}
    assert row["reservations"] == [{"type": "DYNAMIC", "role": "db", "labels": labels}]


def test_a_container_has_its_image_network_and_ports() -> None:
    image = ImageInfo("nginx", is_docker=True, network=Network.BRIDGE)
    container = ContainerInfo(image=image, port_mappings=(PortMapping(31_000, 80, "tcp"),))
    docker = description_document(replace(a_task(), container=container))["container"]["docker"]
    assert (docker["image"], docker["network"]) == ("nginx", "BRIDGE")
    ports = {"host_port": 31_000, "container_port": 80, "protocol": "tcp"}
    assert docker["port_mappings"] == [ports]


def test_a_health_check_has_its_port_and_path() -> None:
    check = HealthCheck(Check(Probe(ProbeKind.HTTP, port=80, path="/health")))
    document = description_document(replace(a_task(), health_check=check))["health_check"]
    assert (document["http"]["port"], document["http"]["path"]) == (80, "/health")


def test_a_health_check_has_no_command() -> None:
    check = HealthCheck(Check(Probe(ProbeKind.COMMAND, CommandInfo("login hunter2"))))
    assert "hunter2" not in str(description_document(replace(a_task(), health_check=check)))


def test_a_task_of_an_executor_has_the_user_of_the_executor() -> None:
    executor = ExecutorInfo(ExecutorId("x"), command=CommandInfo("serve", user="ada"))
    assert description_document(replace(a_task(), executor=executor))["user"] == "ada"
