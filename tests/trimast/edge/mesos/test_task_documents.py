"""Parts of tasks in the JSON of the endpoints before the v1 API."""

from msgspec.structs import replace

from tests.master.led_cluster import a_task
from trimast.edge.mesos.task_documents import description_document
from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo, Network, PortMapping
from trimast.model.executor import ExecutorInfo
from trimast.model.ids import ExecutorId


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
