"""Builds the container of a job from its image, volumes and published ports."""

import re
from collections.abc import Sequence

from trimast.model.container import ContainerInfo, ImageInfo, Network, PortMapping, Volume
from trimast.model.jobs.formats import parse_terminal_size
from trimast.model.jobs.image_reference import parse_image_reference
from trimast.model.jobs.spec import JobSpec
from trimast.model.specs import field_errors


def build_container(spec: JobSpec, volumes: tuple[Volume, ...]) -> ContainerInfo | None:
    """Return the container of the job's template. Raises ValueError.

    A port mapping with the host port 0 gets an allocated one; see `task_of`.
    """
    if not (spec.image or spec.publish) and spec.network is None and spec.terminal is None:
        return None
    with field_errors("publish"):
        mappings = _parse_ports(spec.publish)
        for ports in (
            [mapping.host_port for mapping in mappings if mapping.host_port],
            [mapping.container_port for mapping in mappings],
        ):
            if repeated := [port for port in ports if ports.count(port) > 1]:
                raise ValueError(f"names the port {repeated[0]} twice")
        network = _choose_network(spec, mappings)
    terminal = None if spec.terminal is None else parse_terminal_size(spec.terminal)
    if spec.image:
        with field_errors("image"):
            parse_image_reference(spec.image)
        image = ImageInfo(spec.image, network=network, volumes=volumes)
        return ContainerInfo(image=image, terminal=terminal, port_mappings=mappings)
    container = ContainerInfo(network=network, terminal=terminal, port_mappings=mappings)
    if container == ContainerInfo():
        return None
    return container


def _parse_ports(entries: Sequence[str | int]) -> tuple[PortMapping, ...]:
    """Parse published ports. Each is mapped for both protocols, so 53/tcp and 53/udp are one."""
    texts = [str(entry) for entry in entries]
    tcp = {_parse_port(text) for text in texts if not text.endswith("/udp")}
    mappings: list[PortMapping] = []
    for text in texts:
        mapping = _parse_port(text)
        if not (text.endswith("/udp") and mapping in tcp):
            mappings.append(mapping)
    return tuple(mappings)


def _parse_port(text: str) -> PortMapping:
    found = re.fullmatch("(?:([1-9][0-9]{0,4}):)?([1-9][0-9]{0,4})(?:/tcp|/udp)?", text)
    if found is None or max(int(port or 0) for port in found.groups()) > 65_535:
        raise ValueError(f"{text[:40]!r} is not a valid port (examples: 6379, 8080:80)")
    return PortMapping(int(found[1] or 0), int(found[2]))


def _choose_network(spec: JobSpec, mappings: tuple[PortMapping, ...]) -> Network:
    is_translated = any(mapping.host_port != mapping.container_port for mapping in mappings)
    if spec.network is None:
        if is_translated or (mappings and spec.image):
            return Network.BRIDGE
        return Network.HOST
    if spec.network is Network.NONE and mappings:
        raise ValueError("cannot be combined with the network `none`")
    if spec.network is Network.HOST and is_translated:
        raise ValueError("on the network `host`, both ports must be equal (example: 8080:8080)")
    return spec.network
