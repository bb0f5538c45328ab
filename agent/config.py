"""The settings of an agent. Their docstrings are the help texts of its command line."""

import math
import re
import shlex
from collections.abc import Callable
from dataclasses import dataclass
from ipaddress import IPv4Network
from pathlib import Path
from typing import Annotated, Final

from msgspec import Meta

from trimast.agent.core.limits import ImagePull, Isolation
from trimast.agent.core.reconfiguration import Reconfiguration
from trimast.agent.core.state import AgentRules
from trimast.model.addresses import check_origins, split_host_port
from trimast.model.attributes import attributes_from_text
from trimast.model.bounds import OneOf, check_bounds, check_range
from trimast.model.jobs.results import normalize_store
from trimast.model.resource_syntax import resources_from_text
from trimast.model.specs import field_errors
from trimast.model.units import MIB
from trimast.net.server.listen_policy import check_may_listen
from trimast.process.settings import LOG_LEVELS

RECONNECT = "reconnect"
KEEP_TASKS: Final = "keep"
STOP_TASKS: Final = "stop"
CLEANUP = "cleanup"
ALWAYS = "always"
NEVER = "never"
ONLY_ON_LOOPBACK = "loopback"
CLUSTER = "cluster"
USUAL = "usual"
ALL = "all"
BRIDGE_SUBNET = "172.27.64.0/20"
BRIDGE_PREFIX_MAX = 29
_INDEX_SCHEMES: Final = ("https://", "http://", "file://")
SANDBOXES_MAX: Final = 10_000
SANDBOX_AGE_MAX_MS: Final = 7 * 24 * 60 * 60 * 1000
LOG_BYTES_MAX: Final = 10 * MIB
_DEFAULTS = AgentRules()

OPTION_GROUPS: Final = {
    "General": "--config --masters --work-dir --hostname --http-host --http-port",
    "Security": (
        "--identity --join --allow-users --allow-exec --host-names --jsonp-origins "
        "--user-calls-max --open"
    ),
    "Resources": (
        "--resources --attributes --agents-on-machine --ports --gpus --share-gpu-devices "
        "--gpu-check-ms --health-check"
    ),
    "Stops and restarts": (
        "--on-sigterm --kill-grace-ms --stop-grace-ms --stop-flush-ms --recover --reconfiguration "
        "--moved-from"
    ),
    "Isolation": (
        "--isolation --cgroups-root --enforce-cpu-limit --job-memory-limit-mib --pids-max "
        "--share-dev-shm --bridge-subnet"
    ),
    "Task users and privileges": (
        "--task-users --served-users --task-uids --image-uids --task-capabilities"
        " --allow-new-privileges"
    ),
    "Disk and sandboxes": (
        "--disk-reserve-bytes --gc-disk-headroom --sandboxes-max --sandbox-age-max-ms "
        "--sandbox-bytes-max --enforce-container-disk-quota --container-disk-watch-interval-ms "
        "--log-bytes-max --log-files-max --journal-bytes-max"
    ),
    "Fetcher": (
        "--fetcher-bytes-max --fetcher-unpacked-bytes-max --fetcher-entries-max "
        "--fetcher-stall-ms --fetcher-timeout-ms --fetcher-parallel-max --fetcher-cache-bytes-max "
        "--fetcher-file-roots --fetcher-allow-loopback"
    ),
    "Python environments": (
        "--package-index --build-timeout-ms --build-memory-mib --user-cache-bytes-max"
    ),
    "Results": "--result-stores --upload-timeout-ms",
    "Containers": (
        "--podman --podman-args --podman-run-args --podman-devices --podman-parameters "
        "--podman-start-timeout-ms --image-pull --image-auth-dir --image-keep-ms "
        "--image-pull-timeout-ms --volume-host-roots"
    ),
    "Executors": (
        "--executor-registration-ms --executor-reregistration-ms --executor-shutdown-grace-ms "
        "--executor-idle-ms --executor-token"
    ),
    "Connection to the masters": "--link-timeout-ms --resend-first-ms --resend-max-ms --ended-max",
    "Logging and supervision": "--log-level --log-json --ready-file",
}
"""The sections of `--help`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentConfig:
    masters: tuple[str, ...]
    """gRPC addresses of one or more masters, like m1:5052,m2:5052. The agent finds the leader
    through any of them."""
    work_dir: Path
    """Directory for the agent's checkpoints and the sandboxes of its tasks. Each agent needs its
    own."""
    disk_reserve_bytes: Annotated[int, Meta(ge=0)] = 64 * MIB
    """Free space in work_dir, in bytes, below which the agent rejects new tasks.

    It accepts them again once twice as much is free, or this much for 30 s. 0 disables the check.
    """
    identity: Path | None = None
    """Directory with this agent's certificate, as created by `trimast join`.

    If set, the agent connects to the masters over TLS, and its HTTP server requires authentication.
    """
    join: str = ""
    """File with the join token that the agent exchanges for a certificate on its first start.

    Intended for containers; otherwise use `trimast join`. The token itself is also accepted, but
    other local users can read a command line.
    """
    http_host: str = "127.0.0.1"
    """Address on which the HTTP server listens. It serves /health, /metrics, /state and the
    sandboxes of tasks."""
    open: bool = False
    """Accept unauthenticated requests on non-loopback addresses.

    Every host that reaches the HTTP server can then read all sandboxes. Use this only in a trusted
    network.
    """
    http_port: Annotated[int, Meta(ge=0, le=65_535)] = 5051
    """Port of the HTTP server; 0 picks a free one."""
    hostname: str = ""
    """Name or address at which other machines reach this one. Empty: the machine's own host
    name."""
    host_names: tuple[str, ...] = ()
    """Additional host names for HTTP requests to this agent, like a1.example.org. Requests with a
    Host header that is neither one of these nor a name of the machine are refused."""
    jsonp_origins: tuple[str, ...] = ()
    """Origins whose web pages may read responses through JSONP, like http://10.0.0.1:5050. The
    Mesos web UI needs this. Empty: none.
    """
    resources: str = ""
    """Resources for tasks, like cpus:4;mem:8192;disk:10240;ports:[31000-32000], with memory and
    disk in MiB. Empty: those of the machine, less 1 GiB of memory and 5 GiB of disk."""
    agents_on_machine: Annotated[int, Meta(ge=1)] = 1
    """Number of agents that share this machine, used if `resources` is empty.

    Each offers its share of the memory, disk and cores, with at least one core. At least 1.
    """
    ports: str = "31000-32000"
    """Port range for tasks, used if `resources` is empty.

    Agents on the same machine need different ranges.
    """
    gpus: str = "auto"
    """Indexes of the GPUs for tasks, like 0,2. auto: all GPUs of the machine. none: no GPUs.

    A task that requests `gpus` gets dedicated devices, listed in CUDA_VISIBLE_DEVICES.
    """
    share_gpu_devices: bool = False
    """Let tasks open GPUs that are assigned to other tasks, for monitoring or peer-to-peer
    transfers. By default the kernel denies this if the agent runs as root.
    """
    gpu_check_ms: Annotated[int, Meta(ge=0)] = 10_000
    """Interval between GPU health checks, in milliseconds.

    GPUs that are missing or report errors get no new tasks. 0 disables the checks.
    """
    health_check: str = ""
    """Shell command that checks this machine, like `mountpoint /home && id alice`.

    It runs as the agent's user before the first task, and then every 10 seconds. While it fails, or
    takes more than a minute, the agent gets no new tasks.
    """
    attributes: str = ""
    """Attributes of the machine that frameworks can select it by, like rack:r1;generation:3."""
    recover: Annotated[str, OneOf(RECONNECT, CLEANUP)] = RECONNECT
    """What to do with tasks that are still running after an agent restart. reconnect: manage
    them again. cleanup: terminate them, report that to the master, and exit.
    """
    reconfiguration: Annotated[str, OneOf(*Reconfiguration)] = Reconfiguration.ADDITIVE.value
    """Which changes of resources and attributes are allowed while tasks run. equal: none. additive:
    more resources and new attributes. any: all."""
    kill_grace_ms: Annotated[int, Meta(ge=0)] = _DEFAULTS.kill_grace_ms
    """Time between SIGTERM and SIGKILL when a task is killed, in milliseconds.

    Tasks and kill requests can override it. Jobs have their own `kill_grace`.
    """
    on_sigterm: Annotated[str, OneOf(KEEP_TASKS, STOP_TASKS)] = KEEP_TASKS
    """What SIGTERM does to tasks. keep: they keep running while the agent restarts. stop: the agent
    announces its exit and terminates them, as on SIGUSR1; for containers and Slurm allocations.
    """
    stop_grace_ms: Annotated[int, Meta(ge=0)] = _DEFAULTS.stop_grace_ms
    """The longest grace period of a task that stops with its agent, in milliseconds."""
    link_timeout_ms: Annotated[int, Meta(ge=100)] = _DEFAULTS.link_timeout_ms
    """How long the agent waits for a new master to register it before it tries again, in
    milliseconds. At least 100."""
    resend_first_ms: Annotated[int, Meta(ge=1)] = _DEFAULTS.resend_first_ms
    """Time after which an unacknowledged status report is resent, in milliseconds.

    It doubles with each attempt.
    """
    resend_max_ms: int = _DEFAULTS.resend_max_ms
    """Longest time between two attempts to send a report, in milliseconds."""
    stop_flush_ms: Annotated[int, Meta(ge=0)] = _DEFAULTS.stop_flush_ms
    """How long a stopping agent waits for a master to acknowledge its last reports, in
    milliseconds."""
    executor_registration_ms: Annotated[int, Meta(ge=1)] = _DEFAULTS.executor_registration_ms
    """Time within which a new executor must subscribe before it is killed, in milliseconds.

    On a busy machine, a Python program may need minutes to start.
    """
    executor_reregistration_ms: Annotated[int, Meta(ge=1)] = _DEFAULTS.executor_reregistration_ms
    """Time within which executors must subscribe again after a restart of the agent, in
    milliseconds."""
    executor_shutdown_grace_ms: Annotated[int, Meta(ge=0)] = _DEFAULTS.executor_shutdown_grace_ms
    """Time between asking an executor to shut down and killing it, in milliseconds. Executors can
    set their own."""
    executor_idle_ms: Annotated[int, Meta(ge=0)] = _DEFAULTS.executor_idle_ms
    """Time without tasks after which an executor is shut down, in milliseconds."""
    executor_token: bool = True
    """Require executors to send the token from their environment, unless they connect as the
    Unix user they run as. Without this, every client of the HTTP port can act as any executor.
    """
    ended_max: Annotated[int, Meta(ge=1)] = _DEFAULTS.ended_max
    """Number of finished tasks that the agent remembers, so that a delayed order cannot start
    them again.
    """
    sandboxes_max: Annotated[int, Meta(ge=0)] = SANDBOXES_MAX
    """Number of sandboxes of finished tasks to keep, besides those of unfinished jobs.

    The user with the most sandboxes loses the oldest. Unfetched results count, and are deleted,
    only if you change this.
    """
    sandbox_age_max_ms: Annotated[int, Meta(ge=0)] = SANDBOX_AGE_MAX_MS
    """Maximum time to keep the sandbox of a finished task, in milliseconds. The default is a
    week. It applies to unfetched results only if you change it.
    """
    gc_disk_headroom: Annotated[float, Meta(ge=0, le=1)] = 0.1
    """Fraction of the disk to keep free by deleting from sandboxes of finished tasks, from 0 to 1.

    It applies to the space that is free or held by those sandboxes, not to what others use.
    """
    enforce_container_disk_quota: bool = False
    """Kill tasks whose sandbox exceeds the disk space that they requested."""
    sandbox_bytes_max: Annotated[int, Meta(ge=0)] = 0
    """Sandbox size limit for tasks that request less disk than this, in bytes.

    Tasks that exceed it are killed. 0: no limit. `trimast join` sets 10 GiB.
    """
    container_disk_watch_interval_ms: Annotated[int, Meta(ge=100)] = 15_000
    """Interval between measurements of tasks and users while the disk has room, in milliseconds."""
    allow_exec: Annotated[str, OneOf(ONLY_ON_LOOPBACK, ALWAYS, NEVER)] = ONLY_ON_LOOPBACK
    """When `trimast task exec` and `job forward` may reach into tasks: always, never, or loopback,
    which means only if http_host is a loopback address or users authenticate with certificates.
    """
    allow_users: tuple[str, ...] = ()
    """Local users, by name or uid, that may connect to the agent over loopback in addition to
    root and the agent's own user. The agent also trusts masters that these users run.
    """
    log_bytes_max: Annotated[int, Meta(ge=65_536)] = LOG_BYTES_MAX
    """Size in bytes beyond which the stdout and stderr files of a task are rotated. At least
    65536. It applies to batch jobs only if you change it."""
    log_files_max: Annotated[int, Meta(ge=0)] = 5
    """Number of rotated files to keep per stream, of which stdout.rotated.1 is the newest."""
    journal_bytes_max: Annotated[int, Meta(ge=65_536)] = 4 * 1024 * 1024
    """Size in bytes beyond which the checkpoint journal is compacted. At least 65536."""
    isolation: Annotated[str, OneOf(*Isolation)] = Isolation.AUTO.value
    """How tasks are limited to their resources. cgroup: by cgroup v2 or v1. process: not at all.
    auto: by cgroups if the agent may use them."""
    cgroups_root: str = "trimast"
    """Parent of the agents' cgroups, below each cgroup mount."""
    enforce_cpu_limit: bool = False
    """Limit each task to the CPU that it requests, even if the machine is idle.

    Tasks that set their own limit keep it.
    """
    job_memory_limit_mib: Annotated[int, Meta(ge=0)] = 0
    """Memory limit for the tasks of jobs that name neither `memory` nor `memory_limit`, in MiB.

    0: they may use what the machine has left, and are killed first when it has none.
    """
    pids_max: Annotated[int, Meta(ge=0)] = 4_096
    """Number of processes and threads that a task may have; 0: unlimited."""
    share_dev_shm: bool = False
    """Let tasks use the machine's /dev/shm, which they need to share memory with other tasks or
    to call podman. Files left there keep using memory. By default each task has a private
    /dev/shm if the agent runs as root.
    """
    bridge_subnet: str = BRIDGE_SUBNET
    """Subnet for tasks without an image that use the `bridge` network.

    It must not overlap any address that this machine connects to, and must be the same for all
    agents on a machine.
    """
    task_users: tuple[str, ...] = ()
    """Unix users for owners without a `trimast account`, like web,batch; * allows all.

    A task that names no user runs as the agent's own user if that is in the list, otherwise as the
    first entry. Empty: all users if the agent and its masters use loopback addresses without
    certificates, otherwise only `nobody` if the agent runs as root.
    """
    served_users: tuple[str, ...] = ()
    """Cluster users whose work an agent without root accepts, beside administrators; * for all.

    Such an agent runs all tasks under its own account, so these users can read each other's files
    and the agent's key. Applies only with certificates, and if --task-users is not set.
    """
    task_uids: str = CLUSTER
    """Uids of cluster users. cluster: each user has the same uid on all agents. A range like
    200000-265535: this agent assigns uids by itself. `trimast account` overrides both.

    Tasks that name no Unix user run with their owner's uid, so users cannot read each other's
    files. Applies only if the agent runs as root and --task-users is not set. Empty: all such tasks
    run as `nobody`.
    """
    image_uids: str = ""
    """Uid range from which the agent assigns 65,536 uids to each cluster user's containers, like
    1000000000-1999999999. An image can then use all of its Unix users, and its root is
    unprivileged on the host. Requires --task-uids; no other account may use this range. Empty:
    containers run with their owner's uid.
    """
    task_capabilities: Annotated[str, OneOf(USUAL, ALL)] = USUAL
    """Linux capabilities of tasks that run as root. usual: podman's default set for containers.
    all: the agent's capabilities. A task can choose its own.
    """
    allow_new_privileges: bool = False
    """Let setuid programs like sudo work in tasks."""
    fetcher_bytes_max: Annotated[int, Meta(ge=1)] = 4096 * MIB
    """Largest file that a task may fetch, in bytes."""
    fetcher_unpacked_bytes_max: Annotated[int, Meta(ge=1)] = 16_384 * MIB
    """Largest total size of the files in a fetched archive, in bytes."""
    fetcher_entries_max: Annotated[int, Meta(ge=1)] = 100_000
    """Largest number of files, directories and links in a fetched archive."""
    fetcher_stall_ms: Annotated[int, Meta(ge=1)] = 60_000
    """Time without data from a server after which a download and its task fail, in milliseconds."""
    fetcher_timeout_ms: Annotated[int, Meta(ge=1)] = 900_000
    """Time limit for fetching all URIs of a task, in milliseconds."""
    fetcher_parallel_max: Annotated[int, Meta(ge=1)] = 32
    """Maximum number of tasks whose URIs are fetched concurrently. One user gets half."""
    fetcher_cache_bytes_max: Annotated[int, Meta(ge=0)] = 8192 * MIB
    """Size of the cache for fetched files, in bytes. The least recently used files are removed
    first."""
    fetcher_file_roots: tuple[str, ...] = ()
    """Directories of this machine from which tasks may fetch files. Every task can get every file
    there that the agent can read. Empty: none."""
    fetcher_allow_loopback: bool = False
    """Let tasks fetch URIs from servers on this machine."""
    package_index: str = ""
    """URL of the index from which the environments of jobs are installed. Empty: the one that uv
    or pip is configured with on this machine, unless it has private credentials. If this is set,
    all users can read its credentials, and those in the agent's variables for proxies and for uv.
    """
    build_timeout_ms: Annotated[int, Meta(ge=1)] = 1_800_000
    """Time limit for building the environment of a job, in milliseconds."""
    build_memory_mib: Annotated[int, Meta(ge=32)] = 2048
    """Memory limit for building the environment of a job, in MiB. At least 32."""
    user_cache_bytes_max: Annotated[int, Meta(ge=MIB)] = 20_480 * MIB
    """Size of the cache and the environments of one user together, in bytes. At least 1 MiB."""
    result_stores: tuple[str, ...] = ()
    """URLs of the result stores that jobs may use, besides the masters' default, and of the buckets
    from which they may fetch. The agent writes to the directories among them with its own rights.

    Empty: all buckets that the agent has credentials for. Only tasks that run as the agent's own
    user, and without an image, can then name a directory.
    """
    upload_timeout_ms: Annotated[int, Meta(ge=1)] = 86_400_000
    """Time without progress after which an upload of results and its attempt fail."""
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
    """Additional options of podman run that tasks may set as Docker parameters, like shm-size,
    optionally restricted to one value, like group-add=audio. For volumes, the value is the
    volume name: volume=models. Empty: none.
    """
    podman_start_timeout_ms: Annotated[int, Meta(ge=1)] = 60_000
    """Time limit for starting a container after its image was pulled, in milliseconds."""
    image_pull: Annotated[str, OneOf(*ImagePull)] = ImagePull.IF_NOT_PRESENT.value
    """When images are pulled: if-not-present, always or never. With if-not-present, a task can
    still ask for a new pull."""
    image_auth_dir: Path | None = None
    """Directory with the registry credentials of single users, in files named USER.json as
    `podman login --authfile` writes them. Other users pull with the agent's own credentials."""
    image_keep_ms: Annotated[int, Meta(ge=0)] = 86_400_000
    """How long an image that the agent has pulled stays after its last use, in milliseconds.

    It stays for ten minutes at least, and no longer if the disk is short of space. 0: forever.
    """
    image_pull_timeout_ms: Annotated[int, Meta(ge=1)] = 900_000
    """Time limit for pulling an image, in milliseconds."""
    volume_host_roots: tuple[str, ...] = ()
    """Directories of this machine that containers may mount, with everything below them. Every task
    can mount them. Empty: none."""
    moved_from: str = ""
    """Confirms that a work directory with volumes was moved to this machine, and is not a copy.

    The agent logs the value when the masters ask for it. It is valid for one move. The value
    "anywhere" confirms all moves, for platforms that move disks by themselves.
    """
    user_calls_max: Annotated[int, Meta(ge=1)] = 100
    """Maximum number of concurrent HTTP requests per user, except for operators.

    Applies only with certificates.
    """
    ready_file: Path | None = None
    """File that the agent writes when it is ready, and again when a master has registered it: JSON
    with its id (null until then), HTTP address and pid."""
    log_level: Annotated[str, OneOf(*LOG_LEVELS)] = "info"
    """Lowest level of log messages to write: debug, info, warning or error."""
    log_json: bool = False
    """Write the log as one JSON object per line."""

    @property
    def store_urls(self) -> tuple[str, ...]:
        """The normalized `result_stores`. Raises ValueError."""
        with field_errors("result_stores"):
            return tuple(map(normalize_store, self.result_stores))

    @property
    def gpus_offered(self) -> int:
        """The number of GPUs in `resources`, rounded up. Raises ValueError."""
        if not self.resources:
            return 0
        milli = resources_from_text(self.resources).scalar_milli("gpus")
        return math.ceil(milli / 1_000)

    @property
    def client_uids(self) -> range:
        """The uids that this agent assigns by itself, if any. Raises ValueError."""
        if self.task_uids == CLUSTER:
            return range(0)
        return _parse_uids("task_uids", self.task_uids, "200000-265535")

    @property
    def client_image_uids(self) -> range:
        """The uids for containers, or an empty range if disabled. Raises ValueError."""
        return _parse_uids("image_uids", self.image_uids, "1000000000-1999999999")

    def __post_init__(self) -> None:
        """Raise ValueError, naming the setting and its valid values, if a setting is invalid."""
        check_bounds(self)
        check_range("resend_max_ms", self.resend_max_ms, Meta(ge=self.resend_first_ms))
        self._check_network()
        self._check_resources()
        self._check_task_settings()

    def _check_network(self) -> None:
        if not self.masters:
            raise ValueError("masters must contain at least one address, like 127.0.0.1:5052")
        for address in self.masters:
            _check_syntax("masters", address, split_host_port)
        if self.identity is not None and self.open:
            raise ValueError("identity and open cannot be combined: remove one of them")
        check_may_listen(
            "http_host", self.http_host, is_open=self.open or self.identity is not None
        )
        check_origins("jsonp_origins", self.jsonp_origins)
        try:
            bridge = IPv4Network(self.bridge_subnet)
        except ValueError as error:
            raise ValueError(f"bridge_subnet must be like {BRIDGE_SUBNET}: {error}") from None
        if bridge.prefixlen > BRIDGE_PREFIX_MAX:
            raise ValueError(f"bridge_subnet must have at least 6 free addresses, not {bridge}")

    def _check_resources(self) -> None:
        resources_from_text(f"ports:[{self.ports}]")
        _check_syntax("resources", self.resources, resources_from_text)
        _check_syntax("attributes", self.attributes, attributes_from_text)
        if not re.fullmatch(r"auto|none|\d+(,\d+)*", self.gpus, re.ASCII):
            raise ValueError(f"gpus must be auto, none, or numbers like 0,2, not {self.gpus!r}")
        if self.gpus[0].isdigit() and self.gpus_offered > len(set(self.gpus.split(","))):
            raise ValueError(f"gpus lists fewer devices ({self.gpus}) than resources declares")

    def _check_task_settings(self) -> None:
        # These properties raise if their setting is invalid.
        _ = self.client_uids, self.client_image_uids, self.store_urls
        if not re.fullmatch(r"\w[\w.-]*(/\w[\w.-]*)*", self.cgroups_root, re.ASCII):
            raise ValueError(
                f"cgroups_root must be names like trimast or a/b, not {self.cgroups_root!r}"
            )
        for name in ("fetcher_file_roots", "volume_host_roots"):
            for root in getattr(self, name):
                if not root.startswith("/"):
                    raise ValueError(f"{name} must be absolute paths, not {root!r}")
        if self.package_index and not self.package_index.startswith(_INDEX_SCHEMES):
            # The message omits the value, which may contain a password.
            raise ValueError("package_index must be a URL like https://pypi.example.org/simple")
        _check_syntax("podman_args", self.podman_args, shlex.split)
        _check_syntax("podman_run_args", self.podman_run_args, shlex.split)


def _check_syntax(name: str, text: str, parse: Callable[[str], object]) -> None:
    try:
        parse(text)
    except ValueError as error:
        raise ValueError(f"{name}: {error}") from error


def _parse_uids(setting: str, text: str, example: str) -> range:
    """Parse a uid range like 100-199, or raise ValueError."""
    if not text:
        return range(0)
    first, _, last = text.partition("-")
    if not (first.isdecimal() and last.isdecimal() and 0 < int(first) <= int(last) < 2**31):
        raise ValueError(f"{setting} must be like {example}, not {text!r}")
    return range(int(first), int(last) + 1)
