"""Conversion of containers."""

from collections.abc import Callable

import pytest

from protos.mesos.v1 import mesos_pb2
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.container_codec import container_from_proto, container_to_proto
from trimast.model.container import (
    CAPABILITIES,
    ContainerInfo,
    ImageInfo,
    Network,
    PortMapping,
    Rlimit,
)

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
