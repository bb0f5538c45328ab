"""The settings of an agent. Their docstrings are the help texts of its command line."""

import re
import shlex
from dataclasses import dataclass
from ipaddress import IPv4Network
from pathlib import Path

from agent.isolation.image_pull import ImagePull
from agent.isolation.modes import Isolation
from agent.reconfiguring import Reconfiguration
from trimast.model.addresses import check_origins
from trimast.model.attributes import attributes_from_text
from trimast.model.listening_rule import check_may_listen
from trimast.model.resources_text import resources_from_text

RECONNECT = "reconnect"
CLEANUP = "cleanup"
ALWAYS = "always"
NEVER = "never"
ONLY_ON_LOOPBACK = "loopback"
USUAL = "usual"
ALL = "all"
MIB = 1024 * 1024
BRIDGE_SUBNET = "172.27.64.0/20"
BRIDGE_PREFIX_MAX = 29
LOG_LEVELS = ("debug", "info", "warning", "error")


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentConfig:
    masters: tuple[str, ...]
    """gRPC addresses of one or more masters, like m1:5052,m2:5052. The agent finds the leader
    through any of them."""
    work_dir: Path
    """Directory for the agent's checkpoints and the sandboxes of its tasks. Each agent needs its
    own."""
    disk_reserve_bytes: int = 64 * MIB
    """Free space in work_dir, in bytes, below which the agent accepts no new tasks. It accepts them
    again once twice as much is free. 0 switches this off."""
    identity: Path | None = None
    """Folder with the certificate of this agent, as `trimast join` creates it. With it, the agent
    connects to the masters by TLS, and its HTTP server serves only clients that the cluster
    knows."""
    join: str = ""
    """File with the token with which the agent gets its certificate at its first start. For
    containers; otherwise use `trimast join`. It may be the token itself, but other users can read
    that on a command line."""
    http_host: str = "127.0.0.1"
    """Address on which the HTTP server listens. It serves /health, /metrics, /state and the
    sandboxes of tasks."""
    open: bool = False
    """Serve clients without a certificate beyond loopback, too. Then every host that reaches the
    HTTP server can read all sandboxes. Use this only in a trusted network."""
    http_port: int = 5051
    """Port of the HTTP server; 0 picks a free one."""
    hostname: str = ""
    """Name or address at which other machines reach this one. Empty: the machine's own host
    name."""
    host_names: tuple[str, ...] = ()
    """Additional host names for HTTP requests to this agent, like a1.example.org. Requests with a
    Host header that is neither one of these nor a name of the machine are refused."""
    jsonp_origins: tuple[str, ...] = ()
    """Origins whose web pages may read answers by JSONP, like http://10.0.0.1:5050. The web
    interface of Mesos needs that. Empty: none."""
    resources: str = ""
    """Resources for tasks, like cpus:4;mem:8192;disk:10240;ports:[31000-32000], with memory and
    disk in MiB. Empty: those of the machine, less 1 GiB of memory and 5 GiB of disk."""
    agents_on_machine: int = 1
    """Number of agents that share this machine, if `resources` is empty. Each offers its part of
    memory and disk, and of the cores, but at least one core. At least 1."""
    ports: str = "31000-32000"
    """Ports for tasks if `resources` is empty. Agents on the same machine need different ones."""
    gpus: str = "auto"
    """GPUs for tasks, by their numbers, like 0,2. auto: all that the machine has. none: no GPU.
    Each task that asks for `gpus` gets some of its own, in CUDA_VISIBLE_DEVICES."""
    share_gpu_devices: bool = False
    """Let tasks open the GPUs of others, as tasks need that monitor them, or exchange data directly
    with the GPU of another task. By default the kernel refuses that, if the agent runs as root."""
    gpu_check_ms: int = 10_000
    """Interval in which the agent checks its GPUs. Those that are missing or report errors take no
    new task. 0: never."""
    attributes: str = ""
    """Attributes of the machine that frameworks can select it by, like rack:r1;generation:3."""
    recover: str = RECONNECT
    """What to do with tasks that still run from before a restart of the agent. reconnect: manage
    them again. cleanup: end them, report that to the master, and exit."""
    reconfiguration: str = Reconfiguration.ADDITIVE.value
    """Which changes of resources and attributes are allowed while tasks run. equal: none. additive:
    more resources and new attributes. any: all."""
    kill_grace_ms: int = 3_000
    """Time between SIGTERM and SIGKILL when a task is killed, in milliseconds. Tasks and kill
    orders can set their own."""
    silence_max_ms: int = 10_000
    """How long the agent waits for a new master to register it before it tries again, in
    milliseconds. At least 100."""
    resend_first_ms: int = 10_000
    """Time after which a task report that no master has acknowledged is sent again, in
    milliseconds. It doubles with each attempt."""
    resend_most_ms: int = 600_000
    """Longest time between two attempts to send a report, in milliseconds."""
    stop_flush_ms: int = 2_000
    """How long a stopping agent waits for a master to acknowledge its last reports, in
    milliseconds."""
    executor_registration_ms: int = 300_000
    """Time within which a started executor must subscribe, in milliseconds. Then it is killed. On a
    busy machine, a program in Python may need minutes to start."""
    executor_return_ms: int = 60_000
    """Time within which executors must subscribe again after a restart of the agent, in
    milliseconds."""
    executor_shutdown_grace_ms: int = 5_000
    """Time between asking an executor to shut down and killing it, in milliseconds. Executors can
    set their own."""
    executor_idle_ms: int = 60_000
    """Time without tasks after which an executor is shut down, in milliseconds."""
    executor_token: bool = True
    """Require executors to send the token from their environment, unless they connect as the user
    they run as. Without this, every client of the HTTP port can act as any executor."""
    ended_max: int = 10_000
    """Number of ended tasks that the agent remembers, so that a delayed order cannot start one
    again."""
    sandboxes_max: int = 10_000
    """Number of sandboxes of ended tasks that are kept. The oldest are removed first."""
    sandbox_age_max_ms: int = 7 * 24 * 60 * 60 * 1000
    """Longest time for which the sandbox of an ended task is kept, in milliseconds. The default is
    a week."""
    gc_disk_headroom: float = 0.1
    """Share of the disk to keep free, from 0 to 1. The fuller the disk, the sooner sandboxes of
    ended tasks are removed: after sandbox_age_max_ms x (1 - headroom - used share)."""
    enforce_container_disk_quota: bool = False
    """Kill tasks whose sandbox is larger than the disk that they asked for."""
    sandbox_bytes_max: int = 0
    """Largest sandbox of a task that asks for less disk, in bytes. Tasks above it are killed. 0: no
    limit. `trimast join` sets 10 GiB."""
    container_disk_watch_interval_ms: int = 15_000
    """Time between two measurements of the sandboxes for both, in milliseconds."""
    allow_exec: str = ONLY_ON_LOOPBACK
    """When `trimast task exec` may run commands in tasks: always, never, or loopback, which means
    only if http_host is a loopback address, or if clients are identified by certificates."""
    allow_users: tuple[str, ...] = ()
    """Users of this machine that may connect to the agent over loopback, by name or uid, in
    addition to root and the agent's own user. The agent also trusts masters that they run."""
    log_bytes_max: int = 10 * MIB
    """Size in bytes beyond which the stdout and stderr files of a task are rotated. At least
    65536."""
    log_files_max: int = 5
    """Number of rotated files that are kept of each, from stdout.1, the newest, to stdout.5."""
    journal_bytes_max: int = 4 * 1024 * 1024
    """Size in bytes beyond which the checkpoint journal is compacted. At least 65536."""
    isolation: str = Isolation.AUTO.value
    """How tasks are limited to their resources. cgroup: by cgroup v2 or v1. process: not at all.
    auto: by cgroups if the agent may use them."""
    cgroups_root: str = "trimast"
    """Parent of the agents' cgroups, below each cgroup mount."""
    enforce_cpu_limit: bool = False
    """Limit each task to the CPU that it asks for, even if the machine is idle. Tasks that set
    their own limit keep it."""
    pids_max: int = 4_096
    """Number of processes and threads that a task may have; 0: unlimited."""
    share_dev_shm: bool = False
    """Let tasks use the machine's /dev/shm, as tasks need that share memory with others, or call
    podman. What they leave there stays in memory. By default each task has its own, if the agent
    runs as root."""
    bridge_subnet: str = BRIDGE_SUBNET
    """Addresses for tasks without an image in the network `bridge`. Nothing else that this machine
    connects to may have one of them. Equal for all agents of a machine."""
    task_users: tuple[str, ...] = ()
    """Users that tasks may run as, like web,batch; * allows all. A task that names no user runs as
    the agent's own user if that is in the list, otherwise as the first one. Empty: all users if the
    agent and its masters use loopback addresses, otherwise only `nobody` if the agent runs as
    root."""
    task_uids: str = "200000-265535"
    """Uids that this agent gives to clients, one to each. Tasks that name no user run with that of
    their client, so they cannot read each other's files. Only if the agent runs as root and
    --task-users is not set. Empty: they all run as `nobody`."""
    image_uids: str = ""
    """Uids that this agent gives to the images of clients, 65,536 to each, like
    1000000000-1999999999. Then an image can use all users that it has, and its root is none on the
    machine. Only where clients have uids by --task-uids, and keep other users out of this range.
    Empty: images run with the uid of their client."""
    task_capabilities: str = USUAL
    """Linux capabilities of tasks that run as root. usual: the default of podman for containers.
    all:
    those of the agent. A task can choose its own."""
    allow_new_privileges: bool = False
    """Let setuid programs like sudo work in tasks."""
    fetcher_bytes_max: int = 4096 * MIB
    """Largest file that a task may fetch, in bytes."""
    fetcher_unpacked_bytes_max: int = 16_384 * MIB
    """Largest total size of the files in a fetched archive, in bytes."""
    fetcher_entries_max: int = 100_000
    """Largest number of files, directories and links in a fetched archive."""
    fetcher_stall_ms: int = 60_000
    """Time without data from a server after which a download, and so the task, fails, in
    milliseconds."""
    fetcher_timeout_ms: int = 900_000
    """Time limit for fetching all uris of a task, in milliseconds."""
    fetcher_parallel_max: int = 16
    """Number of tasks whose uris are fetched at the same time. Others wait."""
    fetcher_cache_bytes_max: int = 2048 * MIB
    """Size of the cache for fetched files, in bytes. The least recently used files are removed
    first."""
    fetcher_file_roots: tuple[str, ...] = ()
    """Directories of this machine from which tasks may fetch files. Every task can get every file
    there that the agent can read. Empty: none."""
    fetcher_allow_loopback: bool = False
    """Let tasks fetch uris from servers on this machine itself."""
    podman: str = "podman"
    """The podman program, which runs tasks with an image: a path, or a name to search for in PATH.
    Empty: no tasks with images."""
    podman_args: str = ""
    """Additional arguments for every podman command, like --runtime runc."""
    podman_run_args: str = ""
    """Additional arguments for podman run, which starts the containers."""
    podman_devices: tuple[str, ...] = ()
    """Devices that containers may use, like /dev/nvidia0,nvidia.com/gpu=all. Empty: none."""
    podman_parameters: tuple[str, ...] = ()
    """Further options of podman run that tasks may set as parameters of docker, like shm-size, or
    only with one value, like group-add=audio. Of volumes, the value is the name: volume=models.
    Empty: none."""
    podman_start_timeout_ms: int = 60_000
    """Time limit for starting a container after its image was pulled, in milliseconds."""
    image_pull: str = ImagePull.IF_NOT_PRESENT.value
    """When images are pulled: if-not-present, always or never. With if-not-present, a task can
    still ask for a new pull."""
    image_pull_timeout_ms: int = 900_000
    """Time limit for pulling an image, in milliseconds."""
    volume_host_roots: tuple[str, ...] = ()
    """Directories of this machine that containers may mount, with everything below them. Every task
    can mount them. Empty: none."""
    client_calls_max: int = 100
    """Limit of HTTP requests that a client who is no operator has open at this agent. Without
    certificates there is none."""
    ready_file: Path | None = None
    """File that the agent writes when it is ready, and again when a master has registered it: JSON
    with its id (null until then), HTTP address and pid."""
    log_level: str = "info"
    """Lowest level of log messages to write: debug, info, warning or error."""
    log_json: bool = False
    """Write the log as one JSON object a line."""

    @property
    def gpus_offered(self) -> int:
        """The number of GPUs in `resources`, rounded up. Raises ValueError."""
        milli = resources_from_text(self.resources).scalar_milli("gpus") if self.resources else 0
        return -(-milli // 1_000)

    @property
    def client_uids(self) -> range:
        """Empty if clients get no uid of their own. Raises ValueError."""
        return _uids("task_uids", self.task_uids, "200000-265535")

    @property
    def client_image_uids(self) -> range:
        """Empty if images run with the uid of their client. Raises ValueError."""
        return _uids("image_uids", self.image_uids, "1000000000-1999999999")

    def __post_init__(self) -> None:
        """Raises ValueError, which names the setting and its valid values."""
        if not self.masters:
            raise ValueError("masters must name at least one, like 127.0.0.1:5052")
        for address in self.masters:
            host, _, port = address.rpartition(":")
            if not host or not port.isdigit() or not 0 < int(port) < 65_536:
                raise ValueError(f"masters must be host:port each, not {address!r}")
        if self.identity is not None and self.open:
            raise ValueError("identity and open cannot be combined: remove one of them")
        check_may_listen(
            "http_host", self.http_host, is_open=self.open or self.identity is not None
        )
        if not 0 <= self.http_port < 65_536:
            raise ValueError(f"http_port must be between 0 and 65535, not {self.http_port}")
        resources_from_text(f"ports:[{self.ports}]")
        _ = self.client_uids, self.client_image_uids
        try:
            bridge = IPv4Network(self.bridge_subnet)
        except ValueError as error:
            raise ValueError(f"bridge_subnet must be like {BRIDGE_SUBNET}: {error}") from None
        if bridge.prefixlen > BRIDGE_PREFIX_MAX:
            raise ValueError(f"bridge_subnet must have at least 6 free addresses, not {bridge}")
        if self.reconfiguration not in set(Reconfiguration):
            names = ", ".join(Reconfiguration)
            raise ValueError(
                f"reconfiguration must be one of {names}, not {self.reconfiguration!r}"
            )
        if self.recover not in {RECONNECT, CLEANUP}:
            raise ValueError(f"recover must be {RECONNECT} or {CLEANUP}, not {self.recover!r}")
        if self.isolation not in set(Isolation):
            names = ", ".join(Isolation)
            raise ValueError(f"isolation must be one of {names}, not {self.isolation!r}")
        if not re.fullmatch(r"\w[\w.-]*(/\w[\w.-]*)*", self.cgroups_root, re.ASCII):
            raise ValueError(
                f"cgroups_root must be names like trimast or a/b, not {self.cgroups_root!r}"
            )
        if self.log_level not in LOG_LEVELS:
            raise ValueError(f"log_level must be one of {', '.join(LOG_LEVELS)}")
        if self.allow_exec not in {ONLY_ON_LOOPBACK, ALWAYS, NEVER}:
            raise ValueError(
                f"allow_exec must be {ONLY_ON_LOOPBACK}, {ALWAYS} or {NEVER},"
                f" not {self.allow_exec!r}"
            )
        if self.task_capabilities not in {USUAL, ALL}:
            raise ValueError(
                f"task_capabilities must be {USUAL} or {ALL}, not {self.task_capabilities!r}"
            )
        if not 0 <= self.gc_disk_headroom <= 1:
            raise ValueError(f"gc_disk_headroom must be from 0 to 1, not {self.gc_disk_headroom}")
        for name in ("fetcher_file_roots", "volume_host_roots"):
            for root in getattr(self, name):
                if not root.startswith("/"):
                    raise ValueError(f"{name} must be absolute paths, not {root!r}")
        if self.image_pull not in set(ImagePull):
            names = ", ".join(ImagePull)
            raise ValueError(f"image_pull must be one of {names}, not {self.image_pull!r}")
        _check_text("podman_args", self.podman_args, shlex.split)
        _check_text("podman_run_args", self.podman_run_args, shlex.split)
        _check_text("resources", self.resources, resources_from_text)
        _check_text("attributes", self.attributes, attributes_from_text)
        if not re.fullmatch(r"auto|none|\d+(,\d+)*", self.gpus, re.ASCII):
            raise ValueError(f"gpus must be auto, none, or numbers like 0,2, not {self.gpus!r}")
        if self.gpus[0].isdigit() and self.gpus_offered > len(set(self.gpus.split(","))):
            raise ValueError(f"gpus names fewer devices than resources has, only {self.gpus}")
        check_origins("jsonp_origins", self.jsonp_origins)
        for name, least in (
            ("agents_on_machine", 1),
            ("gpu_check_ms", 0),
            ("client_calls_max", 1),
            ("disk_reserve_bytes", 0),
            ("kill_grace_ms", 0),
            ("silence_max_ms", 100),
            ("resend_first_ms", 1),
            ("resend_most_ms", self.resend_first_ms),
            ("stop_flush_ms", 0),
            ("executor_registration_ms", 1),
            ("executor_return_ms", 1),
            ("executor_shutdown_grace_ms", 0),
            ("executor_idle_ms", 0),
            ("ended_max", 1),
            ("pids_max", 0),
            ("sandboxes_max", 0),
            ("sandbox_age_max_ms", 0),
            ("sandbox_bytes_max", 0),
            ("container_disk_watch_interval_ms", 100),
            ("log_bytes_max", 65_536),
            ("log_files_max", 0),
            ("journal_bytes_max", 65_536),
            ("fetcher_bytes_max", 1),
            ("fetcher_unpacked_bytes_max", 1),
            ("fetcher_entries_max", 1),
            ("fetcher_stall_ms", 1),
            ("fetcher_timeout_ms", 1),
            ("fetcher_parallel_max", 1),
            ("fetcher_cache_bytes_max", 0),
            ("podman_start_timeout_ms", 1),
            ("image_pull_timeout_ms", 1),
        ):
            if getattr(self, name) < least:
                raise ValueError(f"{name} must be at least {least}, not {getattr(self, name)}")


def _check_text(name: str, text: str, read: object) -> None:
    assert callable(read)
    try:
        read(text)
    except ValueError as error:
        raise ValueError(f"{name}: {error}") from error


def _uids(setting: str, text: str, example: str) -> range:
    """Raises ValueError."""
    if not text:
        return range(0)
    first, _, last = text.partition("-")
    if not (first.isdecimal() and last.isdecimal() and 0 < int(first) <= int(last) < 2**31):
        raise ValueError(f"{setting} must be like {example}, not {text!r}")
    return range(int(first), int(last) + 1)
