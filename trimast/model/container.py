"""The container settings of a task, and the status of its running container."""

from typing import Final

from trimast.model.jobs.choices import Network as Network
from trimast.model.value import Value

_NAMES: Final = """
    CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE
    NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO
    SYS_CHROOT SYS_PTRACE SYS_PACCT SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME
    SYS_TTY_CONFIG MKNOD LEASE AUDIT_WRITE AUDIT_CONTROL SETFCAP MAC_OVERRIDE MAC_ADMIN SYSLOG
    WAKE_ALARM BLOCK_SUSPEND AUDIT_READ PERFMON BPF CHECKPOINT_RESTORE
"""
CAPABILITIES: Final = tuple(_NAMES.split())
"""The Linux capabilities, indexed by their kernel numbers."""
TERMINAL_SIDE_MAX: Final = 2**16 - 1
PROTOCOLS: Final = ("tcp", "udp")
PORT_NUMBERS: Final = range(1, 65_536)


class Rlimit(Value):
    """A resource limit of a process.

    Attributes:
        name: As in setrlimit(2), without the prefix, such as "NOFILE".
        soft, hard: None means unlimited.
    """

    name: str
    soft: int | None = None
    hard: int | None = None


class PortMapping(Value):
    """Forwards a "tcp" or "udp" host port to a task that has its own address."""

    host_port: int
    container_port: int
    protocol: str = "tcp"


class Volume(Value):
    """A directory that is mounted into a container.

    Attributes:
        container_path: Absolute, or relative to the sandbox.
        host_path: Absolute, or relative to the sandbox, where it is created if missing.
    """

    container_path: str
    host_path: str
    read_only: bool = False


def validate_volume(volume: Volume) -> str | None:
    """Return an error that continues "the volume ...", or None if podman can mount its paths."""
    for field, path in (("container_path", volume.container_path), ("host_path", volume.host_path)):
        if not path or not path.isprintable() or set(path) & set(",:\"'"):
            return f"must have a {field} without any of , : \" ': {path!r}"
        if ".." in path.split("/") or not path.strip("/."):
            return f"must have a {field} that is not empty: {path!r}"
    return None


class ImageInfo(Value):
    """The image that a task runs in, and what it may use of the machine.

    Attributes:
        name: The image reference, such as "docker.io/library/alpine:3".
        is_docker: Docker semantics: a command without a shell becomes arguments of the image's
            entry point. Otherwise the command replaces the entry point.
        always_pull: even if the machine has an image of that name.
        devices: Host devices, such as "/dev/nvidia0", "nvidia.com/gpu=all".
        parameters: further options of `podman run` that its agent has to allow, as name and value:
            ("group-add", "audio"), ("volume", "named:/data:ro").
    """

    name: str
    is_docker: bool = False
    network: Network = Network.HOST
    always_pull: bool = False
    devices: tuple[str, ...] = ()
    volumes: tuple[Volume, ...] = ()
    parameters: tuple[tuple[str, str], ...] = ()


class ContainerInfo(Value):
    """The isolation settings of a task.

    Attributes:
        image: None means that the task uses the host's root file system.
        capabilities: The `CAPABILITIES` that a root task keeps; None for all.
        own_pids: Whether the task has a private PID namespace.
        own_ipc: Whether the task has a private IPC namespace.
        network: The network of a task without an image; an image has its own setting.
        port_mappings: For the network `bridge`, with or without an image.
        terminal: The rows and columns of the task's terminal, 0 if unknown. None for a task without
            a terminal, whose output only goes to files.
    """

    rlimits: tuple[Rlimit, ...] = ()
    capabilities: tuple[str, ...] | None = None
    own_pids: bool = False
    own_ipc: bool = False
    network: Network = Network.HOST
    image: ImageInfo | None = None
    terminal: tuple[int, int] | None = None
    port_mappings: tuple[PortMapping, ...] = ()


class ContainerStatus(Value):
    """The runtime details of a task's container.

    Attributes:
        container_id: Assigned by the agent; unique for each launch in the cluster.
        pid: The host pid of the first process or of the executor.
        ip_address: "" if it is unknown or the task cannot be reached.
    """

    container_id: str
    pid: int = 0
    ip_address: str = ""
