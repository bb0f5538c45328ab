"""Container settings that a framework can choose for a task: image, volumes, network, limits."""

from typing import Final

from trimast.model.job_choices import Network as Network
from trimast.model.value import Value

_NAMES: Final = """
    CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE
    NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO
    SYS_CHROOT SYS_PTRACE SYS_PACCT SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME
    SYS_TTY_CONFIG MKNOD LEASE AUDIT_WRITE AUDIT_CONTROL SETFCAP MAC_OVERRIDE MAC_ADMIN SYSLOG
    WAKE_ALARM BLOCK_SUSPEND AUDIT_READ PERFMON BPF CHECKPOINT_RESTORE
"""
CAPABILITIES: Final = tuple(_NAMES.split())
"""In the order of the kernel's numbers, from 0."""


class Rlimit(Value):
    """
    Attributes:
        name: as in setrlimit(2), without its prefix: "NOFILE".
        soft, hard: None is unlimited.
    """

    name: str
    soft: int | None = None
    hard: int | None = None


class PortMapping(Value):
    """Leads from a port of the machine to one of a task with an address of its own.

    Attributes:
        protocol: "tcp" or "udp".
    """

    host_port: int
    container_port: int
    protocol: str = "tcp"


class Volume(Value):
    """
    Attributes:
        container_path: absolute, or below the sandbox.
        host_path: absolute, or below the sandbox, where it is created if missing.
    """

    container_path: str
    host_path: str
    read_only: bool = False


class ImageInfo(Value):
    """The image that a task runs in, and what it may use of the machine.

    Attributes:
        name: as registries have it: "docker.io/library/alpine:3".
        is_docker: Docker semantics: a command without a shell becomes arguments of the image's
            entry point. Otherwise the command replaces the entry point.
        always_pull: even if the machine has an image of that name.
        devices: of the machine, by name: "/dev/nvidia0", "nvidia.com/gpu=all".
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
    """
    Attributes:
        image: None means that the task uses the machine's root directory.
        capabilities: those of `CAPABILITIES` that a root task keeps; None for all.
        own_pids: a PID namespace of its own: it sees only its own processes.
        own_ipc: an IPC namespace of its own.
        network: of a task without an image; an image has its own setting.
        port_mappings: in the network `bridge`, with and without an image.
        terminal: rows and columns of the task's terminal, 0 if unknown; None for a task without
            one, whose output goes to files only.
    """

    rlimits: tuple[Rlimit, ...] = ()
    capabilities: tuple[str, ...] | None = None
    own_pids: bool = False
    own_ipc: bool = False
    network: Network = Network.HOST
    image: ImageInfo | None = None
    terminal: tuple[int, int] | None = None
    port_mappings: tuple[PortMapping, ...] = ()
