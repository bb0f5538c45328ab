"""The network of a task, in any of the fields that Mesos has for it."""

from collections.abc import Callable
from typing import Any

import pytest

from protos.mesos.v1 import mesos_pb2
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.container_codec import container_from_proto
from trimast.edge.wire.network_codec import network_from_proto, ports_from_proto
from trimast.model.container import Network, PortMapping

Container = mesos_pb2.ContainerInfo
Docker = mesos_pb2.ContainerInfo.DockerInfo
Info = mesos_pb2.NetworkInfo
Address = mesos_pb2.NetworkInfo.IPAddress


@pytest.mark.parametrize(
    ("infos", "network"),
    [
        ([], Network.HOST),
        ([Info()], Network.HOST),
        ([Info(name="host")], Network.HOST),
        ([Info(name="none")], Network.NONE),
        ([Info(name="mesos-bridge")], Network.BRIDGE),
        (
            [Info(groups=["g"], labels=mesos_pb2.Labels(labels=[mesos_pb2.Label(key="k")]))],
            Network.HOST,
        ),
        (
            [Info(name="bridge", ip_addresses=[Address()], labels=mesos_pb2.Labels())],
            Network.BRIDGE,
        ),
    ],
)
def test_a_task_has_the_network_that_it_names(infos: list[Info], network: Network) -> None:
    assert network_from_proto(Container(network_infos=infos)) is network


@pytest.mark.parametrize(
    ("infos", "fault"),
    [
        ([Info(), Info()], "more than one network"),
        ([Info(name="calico")], "must be 'host', 'bridge' or 'none', not 'calico'"),
        ([Info(ip_addresses=[Address(ip_address="10.0.0.1")])], "uses ip_addresses"),
    ],
)
def test_other_networks_are_refused(infos: list[Info], fault: str) -> None:
    with pytest.raises(BadMessage, match=fault):
        network_from_proto(Container(network_infos=infos))


def of_docker(change: Callable[[Docker], None]) -> Container:
    docker = Docker(image="alpine")
    change(docker)
    return Container(type=Container.DOCKER, docker=docker, network_infos=[Info(name="none")])


def test_network_infos_apply_if_docker_names_no_network() -> None:
    image = container_from_proto(of_docker(lambda docker: None)).image
    assert image is not None
    assert image.network is Network.NONE


def test_contradictory_docker_settings_are_refused() -> None:
    with pytest.raises(BadMessage, match="name different networks"):
        container_from_proto(of_docker(lambda docker: setattr(docker, "network", Docker.HOST)))


def test_ports_are_read_from_docker_and_network_infos() -> None:
    tcp, udp = (
        Info.PortMapping(host_port=31000, container_port=80, protocol=p) for p in ("tcp", "UDP")
    )
    of_docker = Docker.PortMapping(host_port=31000, container_port=80)
    container = Container(
        type=Container.DOCKER,
        docker=Docker(image="alpine", network=Docker.BRIDGE, port_mappings=[of_docker]),
        network_infos=[Info(name="bridge", port_mappings=[tcp, udp])],
    )
    both = (PortMapping(31000, 80), PortMapping(31000, 80, "udp"))
    assert container_from_proto(container).port_mappings == both


@pytest.mark.parametrize(
    ("ports", "fault"),
    [
        ({"host_port": 1, "container_port": 2, "protocol": "sctp"}, "tcp or udp, not 'sctp'"),
        ({"host_port": 0, "container_port": 2}, "from 1 to 65535"),
        ({"host_port": 1, "container_port": 65_536}, "from 1 to 65535"),
    ],
)
def test_invalid_port_mappings_are_refused(ports: dict[str, Any], fault: str) -> None:
    with pytest.raises(BadMessage, match=fault):
        ports_from_proto(Container(network_infos=[Info(port_mappings=[Info.PortMapping(**ports)])]))
