"""Conversion of containers."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from trimast.mesos.codecs.containers import (
    container_from_proto,
    container_to_proto,
    network_from_proto,
    ports_from_proto,
)
from trimast.model.container import (
    CAPABILITIES,
    ContainerInfo,
    ImageInfo,
    Network,
    PortMapping,
    Rlimit,
    Volume,
)
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2

Container = mesos_pb2.ContainerInfo
Capability = mesos_pb2.CapabilityInfo.Capability
RLimit = mesos_pb2.RLimitInfo.RLimit
PORTS = (PortMapping(31_000, 80), PortMapping(31_001, 53, "udp"))


@pytest.mark.parametrize(
    "container",
    [
        ContainerInfo(),
        ContainerInfo(
            rlimits=(Rlimit("NOFILE", 5, 6), Rlimit("CORE")),
            capabilities=("CHOWN", "KILL"),
            own_pids=True,
            own_ipc=True,
        ),
        ContainerInfo(network=Network.NONE),
        ContainerInfo(network=Network.BRIDGE, port_mappings=PORTS),
        ContainerInfo(image=ImageInfo("a", network=Network.BRIDGE), port_mappings=PORTS),
        ContainerInfo(
            image=ImageInfo("a", is_docker=True, network=Network.BRIDGE), port_mappings=PORTS
        ),
        ContainerInfo(capabilities=()),
        ContainerInfo(terminal=(0, 0)),
        ContainerInfo(terminal=(24, 80)),
        ContainerInfo(capabilities=tuple(sorted(CAPABILITIES))),
    ],
)
def test_containers_survive_encoding_and_decoding(container: ContainerInfo) -> None:
    assert container_from_proto(container_to_proto(container)) == container


def test_only_capabilities_in_all_sets_are_kept() -> None:
    message = Container(type=Container.MESOS)
    linux = message.linux_info
    linux.bounding_capabilities.capabilities.extend([Capability.CHOWN, Capability.KILL])
    linux.effective_capabilities.capabilities.extend([Capability.KILL, Capability.SETGID])
    assert container_from_proto(message).capabilities == ("KILL",)


def docker(message: Container) -> None:
    message.type = Container.DOCKER


def rlimit(**more: int) -> Callable[[Container], None]:
    return lambda message: message.rlimit_info.rlimits.append(RLimit(**more))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        (docker, "so must have docker"),
        (lambda m: setattr(m.tty_info.window_size, "rows", 65536), "more than 65535 rows"),
        (lambda m: setattr(m.linux_info.seccomp, "profile_name", "p"), "a profile of seccomp"),
        (rlimit(soft=1, hard=2), "no type"),
        (rlimit(type=RLimit.RLMT_CPU, soft=1), "both soft and hard, or neither"),
        (rlimit(type=RLimit.RLMT_CPU, soft=3, hard=2), "soft limit above its hard one"),
        (rlimit(type=RLimit.RLMT_CPU, soft=3, hard=1 << 63), "too large"),
        (
            lambda m: m.linux_info.capability_info.capabilities.append(0),
            "a capability that is not known",
        ),
    ],
)
def test_invalid_containers_are_refused(change: Callable[[Container], None], fault: str) -> None:
    message = Container(type=Container.MESOS)
    change(message)
    with pytest.raises(BadMessage, match=fault):
        container_from_proto(message)


def test_duplicates_are_refused() -> None:
    message = Container(type=Container.MESOS)
    for _ in range(2):
        rlimit(type=RLimit.RLMT_CPU, soft=1, hard=2)(message)
    with pytest.raises(BadMessage, match="CPU is there twice"):
        container_from_proto(message)


def test_some_settings_are_accepted_without_effect() -> None:
    message = Container(type=Container.MESOS, hostname="mine")
    linux = message.linux_info
    linux.share_cgroups, linux.shm_size, linux.seccomp.unconfined = False, 16, True
    assert container_from_proto(message) == ContainerInfo()


Docker = mesos_pb2.ContainerInfo.DockerInfo

VOLUMES = (Volume("/data", "/srv/data", read_only=True), Volume("cache", "cache"))
OF_DOCKER = ImageInfo(
    "localhost/tiny:1",
    is_docker=True,
    network=Network.NONE,
    always_pull=True,
    devices=("/dev/nvidia0", "nvidia.com/gpu=all"),
    volumes=VOLUMES,
    parameters=(("group-add", "audio"), ("volume", "models:/models:ro")),
)
OF_MESOS = ImageInfo("alpine@sha256:" + "0" * 64, always_pull=True, volumes=VOLUMES)


@pytest.mark.parametrize(
    "image",
    [
        OF_DOCKER,
        OF_MESOS,
        ImageInfo("alpine"),
        ImageInfo("alpine", network=Network.NONE),
        replace(OF_DOCKER, network=Network.HOST, always_pull=False, devices=()),
    ],
)
def test_images_survive_encoding_and_decoding(image: ImageInfo) -> None:
    container = ContainerInfo(image=image)
    assert container_from_proto(container_to_proto(container)) == container


def test_the_default_network_is_that_of_the_machine() -> None:
    message = Container(type=Container.DOCKER, docker=Docker(image="alpine"))
    assert container_from_proto(message).image == ImageInfo("alpine", is_docker=True)


def first_volume(**more: str) -> Callable[[Container], None]:
    def change(message: Container) -> None:
        for name, value in more.items():
            setattr(message.volumes[0], name, value)

    return change


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        (lambda m: m.ClearField("docker"), "so must have docker"),
        (lambda m: setattr(m.docker, "network", Docker.USER), "network HOST, BRIDGE or NONE"),
        (lambda m: setattr(m.docker, "image", "--privileged"), "must be a name like"),
        (lambda m: setattr(m.docker, "image", "a b"), "must be a name like"),
        (lambda m: m.docker.parameters.add(key="-v", value="x"), "whose key is not an option"),
        (lambda m: m.docker.parameters.add(key="env", value="a\nb"), "with an invalid value"),
        (lambda m: m.docker.parameters.add(key="volume", value="/a:/b:z"), "neither ro nor rw"),
        (lambda m: m.docker.parameters.add(key="volume", value="/a:/data"), "twice"),
        (lambda m: m.docker.parameters.add(key="volume", value="../a:/b"), "path or a name"),
        (lambda m: m.docker.parameters.add(key="device", value="-v"), "must be a name like"),
        (lambda m: m.volumes[0].source.SetInParent(), "source of type DOCKER_VOLUME, HOST"),
        (lambda m: m.volumes[0].ClearField("host_path"), "have a host_path"),
        (first_volume(host_path="a:b"), "have a host_path without"),
        (first_volume(host_path="/srv/../etc"), "host_path that is not empty"),
        (first_volume(container_path="/"), "container_path that is not empty"),
        (first_volume(container_path="cache/"), "same container_path twice"),
    ],
)
def test_invalid_images_are_refused(change: Callable[[Container], None], fault: str) -> None:
    message = container_to_proto(ContainerInfo(image=OF_DOCKER))
    change(message)
    with pytest.raises(BadMessage, match=fault):
        container_from_proto(message)


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        (lambda m: setattr(m.mesos.image, "type", mesos_pb2.Image.APPC), "of type DOCKER"),
        (lambda m: m.mesos.image.docker.config.SetInParent(), "image uses config"),
        (lambda m: m.mesos.ClearField("image"), "so must name an image"),
    ],
)
def test_invalid_images_of_mesos_containers_are_refused(
    change: Callable[[Container], None], fault: str
) -> None:
    message = container_to_proto(ContainerInfo(image=OF_MESOS))
    change(message)
    with pytest.raises(BadMessage, match=fault):
        container_from_proto(message)


def test_settings_of_docker_that_frameworks_send_with_every_task_are_accepted() -> None:
    message = Container(type=Container.DOCKER, docker=Docker(image="alpine", privileged=True))
    for key, value in (
        ("memory-swap", "-1"),
        ("volume", "/srv/data:/data:ro"),
        ("volume", "models:/models"),
        ("group-add", "audio"),
    ):
        message.docker.parameters.add(key=key, value=value)
    logs = message.volumes.add(container_path="/logs", mode=mesos_pb2.Volume.RO)
    logs.source.type = mesos_pb2.Volume.Source.DOCKER_VOLUME
    logs.source.docker_volume.name = "logs"
    assert container_from_proto(message).image == ImageInfo(
        "alpine",
        is_docker=True,
        volumes=(Volume("/data", "/srv/data", read_only=True),),
        parameters=(
            ("volume", "logs:/logs:ro"),
            ("volume", "models:/models"),
            ("group-add", "audio"),
        ),
    )
    message.volumes[0].source.docker_volume.name = "--logs"
    with pytest.raises(BadMessage, match="must have a name"):
        container_from_proto(message)


def test_without_the_type_docker_its_settings_have_no_effect() -> None:
    message = Container(type=Container.MESOS, docker=Docker(image="alpine"))
    assert container_from_proto(message) == ContainerInfo()


def test_volumes_can_name_their_source() -> None:
    message = Container(type=Container.DOCKER, docker=Docker(image="alpine"))
    for path in ("/data", "/cache"):
        message.volumes.add(container_path=path, mode=mesos_pb2.Volume.RW)
    of_host, of_sandbox = (volume.source for volume in message.volumes)
    of_host.type, of_host.host_path.path = of_host.HOST_PATH, "/srv/data"
    of_sandbox.type, of_sandbox.sandbox_path.path = of_sandbox.SANDBOX_PATH, "cache"
    of_sandbox.sandbox_path.type = of_sandbox.sandbox_path.SELF
    image = container_from_proto(message).image
    assert image is not None
    assert image.volumes == (Volume("/data", "/srv/data"), Volume("/cache", "cache"))


def test_the_only_driver_of_volumes_is_the_local_one() -> None:
    message = container_to_proto(ContainerInfo(image=OF_DOCKER))
    message.docker.volume_driver = "local"
    assert container_from_proto(message).image == OF_DOCKER
    message.docker.volume_driver = "rexray"
    with pytest.raises(BadMessage, match="volume_driver 'local'"):
        container_from_proto(message)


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
