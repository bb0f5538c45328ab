"""Converts containers, images and networks to and from their Mesos messages.

`hostname`, `share_cgroups`, `shm_size` and `seccomp.unconfined` are accepted without effect.
"""

import re
from typing import Final

from trimast.model.container import (
    CAPABILITIES,
    PORT_NUMBERS,
    PROTOCOLS,
    TERMINAL_SIDE_MAX,
    ContainerInfo,
    ContainerStatus,
    ImageInfo,
    Network,
    PortMapping,
    Rlimit,
    Volume,
    validate_volume,
)
from trimast.model.jobs.image_reference import parse_image_reference
from trimast.net.grpc.messages import BadMessage, valid_text
from trimast.protos.mesos.v1 import mesos_pb2

_RLimit = mesos_pb2.RLimitInfo.RLimit
_Capability = mesos_pb2.CapabilityInfo.Capability
_PREFIX: Final = "RLMT_"
_KNOWN: Final = {
    "type",
    "linux_info",
    "rlimit_info",
    "docker",
    "mesos",
    "volumes",
    "network_infos",
    "tty_info",
    "hostname",
}
_KNOWN_OF_LINUX: Final = {
    "capability_info",
    "bounding_capabilities",
    "effective_capabilities",
    "share_pid_namespace",
    "ipc_mode",
    "share_cgroups",
    "shm_size",
    "seccomp",
}


def container_from_proto(message: mesos_pb2.ContainerInfo) -> ContainerInfo:
    """Convert container settings, or raise BadMessage."""
    for field, _ in message.ListFields():
        if field.name not in _KNOWN:
            raise BadMessage(f"Task's container uses {field.name}, which is not supported yet")
    linux = message.linux_info
    for field, _ in linux.ListFields():
        if field.name not in _KNOWN_OF_LINUX:
            raise BadMessage(f"Task's linux_info uses {field.name}, which is not supported yet")
    if linux.seccomp.profile_name:  # The task would be less confined than its framework believes.
        raise BadMessage("Task's linux_info uses a profile of seccomp, which is not supported yet")
    image = image_from_proto(message)
    return ContainerInfo(
        rlimits=_rlimits(message.rlimit_info),
        capabilities=_capabilities(linux),
        own_pids=linux.HasField("share_pid_namespace") and not linux.share_pid_namespace,
        own_ipc=linux.ipc_mode == mesos_pb2.LinuxInfo.PRIVATE,
        network=network_from_proto(message) if image is None else Network.HOST,
        image=image,
        terminal=_terminal(message),
        port_mappings=ports_from_proto(message),
    )


def container_to_proto(container: ContainerInfo) -> mesos_pb2.ContainerInfo:
    message = mesos_pb2.ContainerInfo(type=mesos_pb2.ContainerInfo.MESOS)
    for rlimit in container.rlimits:
        message.rlimit_info.rlimits.add(
            type=_RLimit.Type.Value(_PREFIX + rlimit.name), soft=rlimit.soft, hard=rlimit.hard
        )
    if container.capabilities is not None:
        kept = message.linux_info.bounding_capabilities
        kept.SetInParent()
        kept.capabilities.extend(_Capability.Value(name) for name in container.capabilities)
    if container.own_pids:
        message.linux_info.share_pid_namespace = False
    if container.own_ipc:
        message.linux_info.ipc_mode = mesos_pb2.LinuxInfo.PRIVATE
    network_to_proto(container.network, message)
    if container.image is not None:
        image_to_proto(container.image, message)
    ports_to_proto(container.port_mappings, message)
    if container.terminal is not None:
        size = message.tty_info.window_size
        size.rows, size.columns = container.terminal
    return message


def _terminal(message: mesos_pb2.ContainerInfo) -> tuple[int, int] | None:
    if not message.HasField("tty_info"):
        return None
    size = message.tty_info.window_size
    if max(size.rows, size.columns) > TERMINAL_SIDE_MAX:
        raise BadMessage(f"Task's terminal has more than {TERMINAL_SIDE_MAX} rows or columns")
    return size.rows, size.columns


def _rlimits(info: mesos_pb2.RLimitInfo) -> tuple[Rlimit, ...]:
    rlimits: list[Rlimit] = []
    for message in info.rlimits:
        if message.type == _RLimit.UNKNOWN:
            raise BadMessage("Task's rlimit has no type, or an unknown one")
        name = _RLimit.Type.Name(message.type).removeprefix(_PREFIX)
        if message.HasField("soft") != message.HasField("hard"):
            raise BadMessage(f"Task's rlimit {name} must have both soft and hard, or neither")
        if message.soft > message.hard:
            raise BadMessage(f"Task's rlimit {name} has a soft limit above its hard one")
        if message.hard >= 1 << 63:
            raise BadMessage(f"Task's rlimit {name} is too large; omit both limits for unlimited")
        if name in {rlimit.name for rlimit in rlimits}:
            raise BadMessage(f"Task's rlimit {name} is there twice")
        if message.HasField("soft"):
            rlimits.append(Rlimit(name, message.soft, message.hard))
        else:
            rlimits.append(Rlimit(name))
    return tuple(rlimits)


def _capabilities(linux: mesos_pb2.LinuxInfo) -> tuple[str, ...] | None:
    """Return the intersection of the capability sets, since a task has the same in each."""
    named = [
        getattr(linux, field)
        for field in ("bounding_capabilities", "effective_capabilities", "capability_info")
        if linux.HasField(field)
    ]
    if not named:
        return None
    sets = [{_Capability.Name(number) for number in info.capabilities} for info in named]
    kept = set.intersection(*sets)
    if not kept <= set(CAPABILITIES):
        raise BadMessage("Task's linux_info names a capability that is not known")
    return tuple(sorted(kept))


# Images and volumes. Mesos passes the parameters of `docker` on to Docker. Trimast reads the
# devices and host volumes from them, and agents must allow each of the others. `privileged` and
# `memory-swap` are accepted without effect, since no task is privileged or may swap.

_Container = mesos_pb2.ContainerInfo
_Docker = mesos_pb2.ContainerInfo.DockerInfo
_Source = mesos_pb2.Volume.Source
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
        return _docker_image(message)
    if message.mesos.HasField("image"):
        return _mesos_image(message)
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


def _docker_image(message: mesos_pb2.ContainerInfo) -> ImageInfo:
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
    for parameter in docker.parameters:
        source = parameter.value.partition(":")[0]
        if parameter.key == _DEVICE_KEY:
            devices.append(_device(parameter))
        elif parameter.key == _VOLUME_KEY and source.startswith("/"):
            volumes.append(_volume_from_text(parameter.value))
        elif parameter.key not in _WITHOUT_EFFECT:
            parameters.append(_parameter(parameter))
    return ImageInfo(
        _name(docker.image),
        is_docker=True,
        network=_network(message),
        always_pull=docker.force_pull_image,
        devices=tuple(devices),
        volumes=_distinct(volumes),
        parameters=tuple(parameters),
    )


def _mesos_image(message: mesos_pb2.ContainerInfo) -> ImageInfo:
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
    try:
        parse_image_reference(name)
    except ValueError as error:
        raise BadMessage(f"Task's image {error}") from None
    return name


def _device(parameter: mesos_pb2.Parameter) -> str:
    if not _DEVICE.fullmatch(parameter.value):
        raise BadMessage(
            f"Task's device must be a name like /dev/nvidia0 or nvidia.com/gpu=0:"
            f" {parameter.value!r}"
        )
    return parameter.value


def _parameter(parameter: mesos_pb2.Parameter) -> tuple[str, str]:
    key = parameter.key
    value = parameter.value
    if not _PARAMETER.fullmatch(key):
        raise BadMessage(f"Task's docker has a parameter whose key is not an option: {key[:80]!r}")
    if key == _VOLUME_KEY and not _VOLUME_NAME.fullmatch(value.partition(":")[0]):
        raise BadMessage(f"Task's volume must have an absolute path or a name: {value[:80]!r}")
    if not value.isprintable() or len(value) > _PARAMETER_CHARS_MAX:
        raise BadMessage(f"Task's docker has a parameter {key!r} with an invalid value")
    return key, value


def _volumes(message: mesos_pb2.ContainerInfo) -> tuple[list[Volume], list[tuple[str, str]]]:
    """Return the host and sandbox volumes, and the named volumes as parameters."""
    named = [volume for volume in message.volumes if volume.source.type == _Source.DOCKER_VOLUME]
    others = [
        _volume(volume) for volume in message.volumes if volume.source.type != _Source.DOCKER_VOLUME
    ]
    return others, [(_VOLUME_KEY, _named_volume(volume)) for volume in named]


def _distinct(volumes: list[Volume]) -> tuple[Volume, ...]:
    mount_points = {volume.container_path.rstrip("/") for volume in volumes}
    if len(mount_points) < len(volumes):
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
    name = source.docker_volume.name
    path = message.container_path
    if not _VOLUME_NAME.fullmatch(name) or not path.startswith("/") or ":" in path:
        raise BadMessage(f"Task's docker_volume must have a name and an absolute path: {name!r}")
    if message.mode == mesos_pb2.Volume.RO:
        return f"{name}:{path}:ro"
    return f"{name}:{path}"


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
    volume = Volume(message.container_path, host_path, message.mode == mesos_pb2.Volume.RO)
    if error := validate_volume(volume):
        raise BadMessage(f"Task's volume {error}")
    return volume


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


_NETWORK_NAMES: Final = {
    "": Network.HOST,
    "mesos-bridge": Network.BRIDGE,  # Marathon uses this name.
    **{network.value: network for network in Network},
}
_KNOWN_NETWORK_FIELDS: Final = {"name", "port_mappings", "labels", "groups"}
"""`labels` and `groups` are for network plugins, which Trimast does not have."""
_IPV4: Final = mesos_pb2.NetworkInfo.IPv4


def network_from_proto(message: mesos_pb2.ContainerInfo) -> Network:
    """Return the network of a container, or raise BadMessage."""
    if not message.network_infos:
        return Network.HOST
    if len(message.network_infos) > 1:
        raise BadMessage("Task's container is in more than one network, which is not supported yet")
    [info] = message.network_infos
    for field, _ in info.ListFields():
        if field.name not in _KNOWN_NETWORK_FIELDS and not _asks_for_any_address(field.name, info):
            raise BadMessage(f"Task's network_infos uses {field.name}, which is not supported yet")
    network = _NETWORK_NAMES.get(info.name)
    if network is None:
        raise BadMessage(f"Task's network must be 'host', 'bridge' or 'none', not {info.name!r}")
    return network


def network_to_proto(network: Network, message: mesos_pb2.ContainerInfo) -> None:
    if network is not Network.HOST:
        message.network_infos.add(name=network.value)


def ports_from_proto(message: mesos_pb2.ContainerInfo) -> tuple[PortMapping, ...]:
    """Return the port mappings of `docker` and `network_infos`, or raise BadMessage.

    Some frameworks repeat the same mappings in both.
    """
    named = [*message.docker.port_mappings]
    for info in message.network_infos:
        named += info.port_mappings  # type: ignore[arg-type]  # They have the same fields.
    return tuple(dict.fromkeys(map(_port_mapping, named)))


def ports_to_proto(ports: tuple[PortMapping, ...], message: mesos_pb2.ContainerInfo) -> None:
    """Add the port mappings to a message whose network is already set."""
    if not ports:
        return
    if message.type != mesos_pb2.ContainerInfo.DOCKER and not message.network_infos:
        message.network_infos.add()
    owners = message.network_infos or [message.docker]
    for mapping in ports:
        owners[0].port_mappings.add(
            host_port=mapping.host_port,
            container_port=mapping.container_port,
            protocol=mapping.protocol,
        )


def _port_mapping(message: mesos_pb2.ContainerInfo.DockerInfo.PortMapping) -> PortMapping:
    protocol = message.protocol.lower() or "tcp"
    if protocol not in PROTOCOLS:
        raise BadMessage(f"Task's port mapping must be for tcp or udp, not {protocol[:80]!r}")
    if message.host_port not in PORT_NUMBERS or message.container_port not in PORT_NUMBERS:
        raise BadMessage("Task's port mapping must have ports from 1 to 65535")
    return PortMapping(message.host_port, message.container_port, protocol)


def _asks_for_any_address(field: str, info: mesos_pb2.NetworkInfo) -> bool:
    """Return whether the field requests any IPv4 address, as some frameworks always do."""
    is_choosy = any(
        address.ip_address or address.protocol != _IPV4 for address in info.ip_addresses
    )
    return field == "ip_addresses" and not is_choosy


def container_status_to_proto(status: ContainerStatus, message: mesos_pb2.ContainerStatus) -> None:
    message.container_id.value = status.container_id
    if status.pid:
        message.executor_pid = status.pid
    if status.ip_address:
        address = message.network_infos.add().ip_addresses.add(ip_address=status.ip_address)
        if ":" in status.ip_address:
            address.protocol = mesos_pb2.NetworkInfo.IPv6


def container_status_from_proto(message: mesos_pb2.ContainerStatus) -> ContainerStatus:
    addresses = [address for info in message.network_infos for address in info.ip_addresses]
    return ContainerStatus(
        valid_text(message.container_id.value),
        message.executor_pid,
        valid_text(addresses[0].ip_address) if addresses else "",
    )
