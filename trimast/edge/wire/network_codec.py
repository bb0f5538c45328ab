"""The network of a task <-> mesos.v1.ContainerInfo: `network_infos`, and the ports of `docker`."""

from typing import Final

from protos.mesos.v1 import mesos_pb2
from trimast.edge.wire.bad_message import BadMessage
from trimast.model.container import Network, PortMapping

_NETWORKS: Final = {
    "": Network.HOST,
    "mesos-bridge": Network.BRIDGE,  # As Marathon calls it.
    **{network.value: network for network in Network},
}
_KNOWN: Final = {"name", "port_mappings", "labels", "groups"}
"""The last two are for network plugins, which Trimast does not have."""
_PROTOCOLS: Final = ("tcp", "udp")
_PORTS: Final = range(1, 65_536)
_IPV4: Final = mesos_pb2.NetworkInfo.IPv4


def network_from_proto(message: mesos_pb2.ContainerInfo) -> Network:
    """Return the network of a container, or raise BadMessage."""
    if not message.network_infos:
        return Network.HOST
    if len(message.network_infos) > 1:
        raise BadMessage("Task's container is in more than one network, which is not supported yet")
    [info] = message.network_infos
    for field, _ in info.ListFields():
        if field.name not in _KNOWN and not _asks_for_any_address(field.name, info):
            raise BadMessage(f"Task's network_infos uses {field.name}, which is not supported yet")
    network = _NETWORKS.get(info.name)
    if network is None:
        raise BadMessage(f"Task's network must be 'host', 'bridge' or 'none', not {info.name!r}")
    return network


def network_to_proto(network: Network, message: mesos_pb2.ContainerInfo) -> None:
    if network is not Network.HOST:
        message.network_infos.add(name=network.value)


def ports_from_proto(message: mesos_pb2.ContainerInfo) -> tuple[PortMapping, ...]:
    """Those of `docker` and of `network_infos`, where some frameworks repeat them.

    Raises BadMessage.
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
    for each in ports:
        owners[0].port_mappings.add(
            host_port=each.host_port, container_port=each.container_port, protocol=each.protocol
        )


def _port_mapping(message: mesos_pb2.ContainerInfo.DockerInfo.PortMapping) -> PortMapping:
    protocol = message.protocol.lower() or "tcp"
    if protocol not in _PROTOCOLS:
        raise BadMessage(f"Task's port mapping must be for tcp or udp, not {protocol[:80]!r}")
    if message.host_port not in _PORTS or message.container_port not in _PORTS:
        raise BadMessage("Task's port mapping must have ports from 1 to 65535")
    return PortMapping(message.host_port, message.container_port, protocol)


def _asks_for_any_address(field: str, info: mesos_pb2.NetworkInfo) -> bool:
    """Return whether the field requests any IPv4 address, as some frameworks always do."""
    is_choosy = any(each.ip_address or each.protocol != _IPV4 for each in info.ip_addresses)
    return field == "ip_addresses" and not is_choosy
