"""Conversion of images and volumes, and errors in them."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from protos.mesos.v1 import mesos_pb2
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.container_codec import container_from_proto, container_to_proto
from trimast.model.container import ContainerInfo, ImageInfo, Network, Volume

Container = mesos_pb2.ContainerInfo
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
OF_MESOS = ImageInfo("alpine@sha256:00", always_pull=True, volumes=VOLUMES)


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
        (lambda m: m.docker.parameters.add(key="-v", value="x"), "whose key is no option"),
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
