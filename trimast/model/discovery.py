"""Names and ports of tasks and executors for service discovery, such as Mesos-DNS."""

from enum import StrEnum

from trimast.model.value import Value


class Visibility(StrEnum):
    """Named as in `mesos.v1.DiscoveryInfo.Visibility`."""

    FRAMEWORK = "framework"
    CLUSTER = "cluster"
    EXTERNAL = "external"


class NamedPort(Value):
    """A port for service discovery.

    Attributes:
        protocol: For example "tcp".
        visibility: None to use the visibility of the task.
    """

    number: int
    name: str = ""
    protocol: str = ""
    visibility: Visibility | None = None
    labels: tuple[tuple[str, str], ...] = ()


class DiscoveryInfo(Value):
    visibility: Visibility
    name: str = ""
    environment: str = ""
    location: str = ""
    version: str = ""
    ports: tuple[NamedPort, ...] = ()
    labels: tuple[tuple[str, str], ...] = ()
