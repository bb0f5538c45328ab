"""ImageInfo <-> the image and volumes of mesos.v1.ContainerInfo.

Mesos passes the parameters of `docker` on to Docker. Here, devices and volumes of the machine are
read from them, and agents allow the others one by one. Two settings are accepted without effect:
`privileged` and `memory-swap`, since no task is privileged or may swap.
"""

import re
from typing import Final

from protos.mesos.v1 import mesos_pb2
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.network_codec import network_from_proto, network_to_proto
from trimast.model.container import ImageInfo, Network, Volume

_Container = mesos_pb2.ContainerInfo
_Docker = mesos_pb2.ContainerInfo.DockerInfo
_Source = mesos_pb2.Volume.Source
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._/:@+-]{0,511}")
_DEVICE: Final = re.compile(r"[A-Za-z0-9/][A-Za-z0-9._/=-]{0,255}")
_NETWORKS: Final = {
    _Docker.HOST: Network.HOST,
    _Docker.NONE: Network.NONE,
    _Docker.BRIDGE: Network.BRIDGE,
}
_TO_DOCKER: Final = {network: number for number, network in _NETWORKS.items()}
_KNOWN_OF_DOCKER: Final = {
    *("image", "network", "port_mappings", "parameters", "force_pull_image", "privileged"),
    "volume_driver",
}
_KNOWN_OF_VOLUME: Final = {"container_path", "host_path", "mode", "source"}
_LOCAL_DRIVERS: Final = {"", "local"}
_DEVICE_KEY: Final = "device"
_VOLUME_KEY: Final = "volume"
_WITHOUT_EFFECT: Final = {"memory-swap", "memory-swappiness"}
_PARAMETER: Final = re.compile(r"[a-z][a-z0-9-]{0,63}")
_VOLUME_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,127}")
_PARAMETER_CHARS_MAX: Final = 4096


def image_from_proto(message: mesos_pb2.ContainerInfo) -> ImageInfo | None:
    """Convert the image settings of a container, or raise BadMessage."""
    if message.type == _Container.DOCKER:
        return _of_docker(message)
    if message.mesos.HasField("image"):
        return _of_mesos(message)
    if message.volumes:
        raise BadMessage("Task's container has volumes, and so must name an image")
    return None


def image_to_proto(image: ImageInfo, message: mesos_pb2.ContainerInfo) -> None:
    if image.is_docker:
        message.type = _Container.DOCKER
        docker = message.docker
        docker.image = image.name
        docker.network = _TO_DOCKER[image.network]
        docker.force_pull_image = image.always_pull
        for device in image.devices:
            docker.parameters.add(key=_DEVICE_KEY, value=device)
        for key, value in image.parameters:
            docker.parameters.add(key=key, value=value)
    else:
        asked = message.mesos.image
        asked.type = mesos_pb2.Image.DOCKER
        asked.docker.name = image.name
        asked.cached = not image.always_pull
        network_to_proto(image.network, message)
    for volume in image.volumes:
        message.volumes.add(
            container_path=volume.container_path,
            host_path=volume.host_path,
            mode=mesos_pb2.Volume.RO if volume.read_only else mesos_pb2.Volume.RW,
        )


def _of_docker(message: mesos_pb2.ContainerInfo) -> ImageInfo:
    if not message.HasField("docker"):
        raise BadMessage("Task's container is of type DOCKER, and so must have docker")
    docker = message.docker
    for field, _ in docker.ListFields():
        if field.name not in _KNOWN_OF_DOCKER:
            raise BadMessage(f"Task's docker uses {field.name}, which is not supported yet")
    if docker.volume_driver not in _LOCAL_DRIVERS:
        raise BadMessage("Task's docker must have the volume_driver 'local', or none")
    devices: list[str] = []
    volumes, parameters = _volumes(message)
    for each in docker.parameters:
        source = each.value.partition(":")[0]
        if each.key == _DEVICE_KEY:
            devices.append(_device(each))
        elif each.key == _VOLUME_KEY and source.startswith("/"):
            volumes.append(_volume_from_text(each.value))
        elif each.key not in _WITHOUT_EFFECT:
            parameters.append(_parameter(each))
    return ImageInfo(
        _name(docker.image),
        is_docker=True,
        network=_network(message),
        always_pull=docker.force_pull_image,
        devices=tuple(devices),
        volumes=_distinct(volumes),
        parameters=tuple(parameters),
    )


def _of_mesos(message: mesos_pb2.ContainerInfo) -> ImageInfo:
    image = message.mesos.image
    if image.type != mesos_pb2.Image.DOCKER or not image.HasField("docker"):
        raise BadMessage("Task's image must be of type DOCKER")
    for field, _ in image.docker.ListFields():
        if field.name != "name":
            raise BadMessage(f"Task's image uses {field.name}, which is not supported yet")
    volumes, named = _volumes(message)
    if named:
        raise BadMessage("Task's volume has a name, and so its container must be of type DOCKER")
    return ImageInfo(
        _name(image.docker.name),
        network=network_from_proto(message),
        always_pull=not image.cached,
        volumes=_distinct(volumes),
    )


def _network(message: mesos_pb2.ContainerInfo) -> Network:
    """Return the network from `docker`, or else from `network_infos`."""
    if not message.docker.HasField("network"):
        return network_from_proto(message)
    network = _NETWORKS.get(message.docker.network)
    if network is None:
        raise BadMessage("Task's docker must have the network HOST, BRIDGE or NONE")
    if message.network_infos and network_from_proto(message) is not network:
        raise BadMessage("Task's docker and network_infos name different networks")
    return network


def _name(name: str) -> str:
    if not _NAME.fullmatch(name):
        raise BadMessage(f"Task's image must be a name like docker.io/library/alpine:3: {name!r}")
    return name


def _device(parameter: mesos_pb2.Parameter) -> str:
    if not _DEVICE.fullmatch(parameter.value):
        raise BadMessage(
            f"Task's device must be a name like /dev/nvidia0 or nvidia.com/gpu=0:"
            f" {parameter.value!r}"
        )
    return parameter.value


def _parameter(parameter: mesos_pb2.Parameter) -> tuple[str, str]:
    key, value = parameter.key, parameter.value
    if not _PARAMETER.fullmatch(key):
        raise BadMessage(f"Task's docker has a parameter whose key is no option: {key[:80]!r}")
    if key == _VOLUME_KEY and not _VOLUME_NAME.fullmatch(value.partition(":")[0]):
        raise BadMessage(f"Task's volume must have an absolute path or a name: {value[:80]!r}")
    if not value.isprintable() or len(value) > _PARAMETER_CHARS_MAX:
        raise BadMessage(f"Task's docker has a parameter {key!r} with an invalid value")
    return key, value


def _volumes(message: mesos_pb2.ContainerInfo) -> tuple[list[Volume], list[tuple[str, str]]]:
    """Return the host and sandbox volumes, and the named volumes as parameters."""
    named = [each for each in message.volumes if each.source.type == _Source.DOCKER_VOLUME]
    others = [_volume(each) for each in message.volumes if each not in named]
    return others, [(_VOLUME_KEY, _named_volume(each)) for each in named]


def _distinct(volumes: list[Volume]) -> tuple[Volume, ...]:
    places = {volume.container_path.rstrip("/") for volume in volumes}
    if len(places) < len(volumes):
        raise BadMessage("Task's volumes have the same container_path twice")
    return tuple(volumes)


def _named_volume(message: mesos_pb2.Volume) -> str:
    """Return a named volume in the syntax of Docker's --volume option."""
    source = message.source
    for field, _ in source.docker_volume.ListFields():
        if field.name not in {"name", "driver"}:
            raise BadMessage(f"Task's docker_volume uses {field.name}, which is not supported yet")
    if source.docker_volume.driver not in _LOCAL_DRIVERS:
        raise BadMessage("Task's docker_volume must have the driver 'local', or none")
    name, path = source.docker_volume.name, message.container_path
    if not _VOLUME_NAME.fullmatch(name) or not path.startswith("/") or ":" in path:
        raise BadMessage(f"Task's docker_volume must have a name and an absolute path: {name!r}")
    return f"{name}:{path}" + (":ro" if message.mode == mesos_pb2.Volume.RO else "")


def _volume_from_text(text: str) -> Volume:
    """Parse a volume in the syntax of Docker's --volume option, such as `/srv/data:/data:ro`."""
    host_path, _, rest = text.partition(":")
    container_path, _, mode = rest.partition(":")
    if mode not in {"", "ro", "rw"}:
        raise BadMessage(f"Task's volume has a mode that is neither ro nor rw: {text[:80]!r}")
    number = mesos_pb2.Volume.RO if mode == "ro" else mesos_pb2.Volume.RW
    return _volume(
        mesos_pb2.Volume(host_path=host_path, container_path=container_path, mode=number)
    )


def _volume(message: mesos_pb2.Volume) -> Volume:
    for field, _ in message.ListFields():
        if field.name not in _KNOWN_OF_VOLUME:
            raise BadMessage(f"Task's volume uses {field.name}, which is not supported yet")
    host_path = _path_in(message.source) if message.HasField("source") else message.host_path
    for what, path in (("container_path", message.container_path), ("host_path", host_path)):
        if not path or not path.isprintable() or set(path) & set(",:\"'"):
            raise BadMessage(f"Task's volume must have a {what} without any of , : \" ': {path!r}")
        if ".." in path.split("/") or not path.strip("/."):
            raise BadMessage(f"Task's volume must have a {what} that is not empty: {path!r}")
    return Volume(message.container_path, host_path, message.mode == mesos_pb2.Volume.RO)


def _path_in(source: mesos_pb2.Volume.Source) -> str:
    """Return the source path, which is absolute or relative to the sandbox."""
    if source.type == _Source.HOST_PATH and source.host_path.path.startswith("/"):
        return source.host_path.path
    path = source.sandbox_path
    if source.type == _Source.SANDBOX_PATH and path.type == path.SELF:
        return path.path.lstrip("/")
    raise BadMessage(
        "Task's volume must have a source of type DOCKER_VOLUME, HOST_PATH or SANDBOX_PATH (SELF)"
    )
