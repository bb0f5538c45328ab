"""Settings of a master."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

from trimast.master.leader.jobs.memory.queue import QueuePolicy
from trimast.master.leader.settings import LeaderSettings
from trimast.model.addresses import (
    check_origins,
    is_host,
    is_loopback,
    is_wildcard,
    parse_ip_and_port,
)
from trimast.model.bounds import AtLeast, Between, OneOf, check_bounds
from trimast.model.identity import is_name
from trimast.model.jobs.results import NO_STORE, normalize_store
from trimast.model.specs import field_errors
from trimast.net.listen_policy import check_may_listen
from trimast.process.settings import LOG_LEVELS, derive_settings

SUPERVISORS = ("systemd", "external", "self")
_PORT = Between(0, 65_535)
CONTENT_BYTES_MAX: Final = 16 * 1024**3
_DEFAULTS = LeaderSettings()

OPTION_GROUPS: Final = {
    "General": "--config --id --data-dir --cluster --zone",
    "Addresses and ports": (
        "--host --advertise --follow-address --http-port --grpc-port --raft-port --zookeeper-port "
        "--dns-port --dns-forward"
    ),
    "Security": (
        "--identity --join --secrets-key --credentials --allow-users --host-names --jsonp-origins "
        "--open --raft-insecure"
    ),
    "Quorum": "--peers --election-timeout-min-ms --election-timeout-max-ms",
    "Storage": (
        "--snapshot-after-bytes --disk-reserve-bytes --content-bytes-max --history-retention-ms "
        "--results"
    ),
    "Backups": "--backup-dir --backup-store --backup-interval-ms --backups-kept",
    "Agents": (
        "--agent-ping-ms --agent-timeout-ms --agent-reregister-timeout-ms --agent-retention-ms"
    ),
    "Frameworks": "--offer-timeout-ms --heartbeat-ms --framework-reregister-timeout-ms",
    "Scheduling": "--job-order --place-jobs --preempt --share-half-life-ms",
    "Cluster limits": (
        "--jobs-max --job-bytes-max --agents-max --frameworks-max --operator-calls-max"
    ),
    "Per-user limits": (
        "--user-jobs-max --user-job-bytes-max --user-frameworks-max --user-task-bytes-max "
        "--user-reserved-percent-max --user-calls-max"
    ),
    "Logging and supervision": "--log-level --log-json --supervisor --ready-file --local-dir",
}
"""The sections of `--help`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MasterConfig:
    id: str = "m1"
    """Unique name of this master within the cluster. Never change it."""
    data_dir: Path
    """Directory of the replicated log. Each master needs its own, and loses its vote without it."""
    cluster: str = "trimast"
    """Name of the cluster. A data directory that belongs to another cluster is refused."""
    host: str = "127.0.0.1"
    """Address to listen on. Any address but loopback requires an identity."""
    advertise: str = ""
    """Name or IP address at which other machines reach this master, if that is not `host`.

    A master with an identity announces it at each start, and the cluster follows a change.
    """
    zone: str = ""
    """The failure domain of this master, such as a rack. The autopilot spreads voters over zones.
    """

    follow_address: bool = False
    """If this machine no longer has the address `host`, use its address on the route to the other
    masters instead.
    """
    open: bool = False
    """Serve clients without a certificate on addresses other than loopback.

    Any client that reaches the gRPC port then controls the cluster and can run programs on all
    agents. Use only on trusted networks.
    """
    http_port: Annotated[int, _PORT] = 5050
    """HTTP port for operators, Prometheus and Mesos clients; 0 picks a free port.

    Browsers block some ports, such as 5060, 5061 and 6000, and the master then logs a warning.
    """
    grpc_port: Annotated[int, _PORT] = 5052
    """gRPC port for agents, frameworks and the command line; 0 picks a free port."""
    zookeeper_port: Annotated[int | None, _PORT] = None
    """Port for Mesos clients that look for the leader in ZooKeeper, with an address like
    zk://10.0.0.1:2181,10.0.0.2:2181/mesos; 0 picks a free port. Disabled by default.
    """
    dns_port: Annotated[int | None, _PORT] = None
    """DNS port, over UDP and TCP, that resolves services such as web.trimast; 0 picks a free port.

    It does not authenticate clients. Disabled by default.
    """
    dns_forward: str = ""
    """Upstream DNS server for all other names, such as 10.0.0.2 or 10.0.0.2:5353. Without one,
    such queries are refused.
    """
    raft_port: Annotated[int, _PORT] = 5053
    """Port of the Raft link, for the other masters only."""
    identity: Path | None = None
    """Directory with this master's certificate, as `trimast init` and `trimast join` create it.

    With an identity, all ports use TLS and serve only known clients.
    """
    join: Path | None = None
    """This master's file from `trimast tls provision`, which fills the identity directory at the
    first start. Meant for containers; otherwise use `trimast join`.
    """
    raft_insecure: bool = False
    """Allow plaintext between masters beyond loopback. Every client that reaches the Raft port can
    then impersonate a master and control the cluster."""
    secrets_key: Path | None = None
    """File with 32 random bytes that encrypt secrets, the same on all masters.

    Clusters from `trimast init` and `trimast up` have a key already.
    """

    credentials: Path | None = None
    """File with one `principal secret` per line for HTTP Basic authentication.

    Other users must not be able to read it. Without this file, every HTTP client is served. It does
    not apply to gRPC.
    """
    host_names: tuple[str, ...] = ()
    """Additional host names that HTTP clients may use for this master, like m1.example.org. The
    names of this machine and of all masters are known. Requests for other hosts are refused."""
    jsonp_origins: tuple[str, ...] = ()
    """Web origins, such as http://10.0.0.1:5050, whose pages may read responses through JSONP
    (?jsonp=), as the Mesos web UI does.
    """
    peers: tuple[str, ...] = ()
    """All masters of a new cluster, including this one, as id=raft/grpc/http with host:port
    each: m1=10.0.0.1:5053/10.0.0.1:5052/10.0.0.1:5050,m2=... The cluster starts when all of them
    are running. A master that joins later lists itself and the existing masters. From then on,
    the log keeps the list. Without peers, the masters are those in the identity directory, or this
    is a single master.
    """
    election_timeout_min_ms: Annotated[int, AtLeast(300)] = 450
    """How long followers wait for a heartbeat before they start an election. At least 300."""
    election_timeout_max_ms: int = 800
    """Maximum election timeout. Masters stagger their timeouts up to this, to avoid split votes."""
    snapshot_after_bytes: Annotated[int, AtLeast(65_536)] = 64 * 1024 * 1024
    """Size of the log that triggers a snapshot and compaction. At least 65536."""
    disk_reserve_bytes: Annotated[int, AtLeast(0)] = 64 * 1024 * 1024
    """Refuse new log entries while less disk space than this is free; 0 disables the check."""
    content_bytes_max: Annotated[int, AtLeast(1024 * 1024)] = CONTENT_BYTES_MAX
    """Disk space for the projects and files of jobs, in bytes; at least 1 MiB. One job, and all
    jobs of one user, may take a quarter. Give all masters the same value.
    """
    backup_dir: Path | None = None
    """Directory into which this master writes scheduled backups while it leads.

    `trimast init` and `trimast join` set it. Without it, no backups are scheduled.
    """
    backup_store: str = ""
    """Store to which scheduled backups are copied, such as s3://bucket/backups.

    It may be any store that results can use, and needs backup_dir. Set it on all masters.
    """
    backup_interval_ms: Annotated[int, AtLeast(1_000)] = 3_600_000
    """Interval between scheduled backups. At least 1000."""
    backups_kept: Annotated[int, AtLeast(1)] = 24
    """Number of scheduled backups to keep in backup_dir, and in backup_store."""
    offer_timeout_ms: Annotated[int, AtLeast(1_000)] = _DEFAULTS.offer_timeout_ms
    """How long a framework may hold an offer before it is rescinded. At least 1000."""
    agent_ping_ms: Annotated[int, AtLeast(50)] = _DEFAULTS.agent_ping_ms
    """Interval between pings to an agent; at least 50, and 5 for each agent of the cluster. A ping
    that is unanswered for 4 s, or for this interval if it is longer, closes the link.
    """
    agent_timeout_ms: int = _DEFAULTS.agent_timeout_ms
    """Silence after which an agent is unreachable. At least twice agent_ping_ms. It grows by 5 ms
    for each agent of the cluster, and does not count while the leader is overloaded.
    """
    agent_reregister_timeout_ms: Annotated[int, AtLeast(0)] = _DEFAULTS.agent_reregister_timeout_ms
    """How long a new leader waits for agents to reconnect before it marks them unreachable. It
    grows by 5 ms for each agent, and does not count while agents wait to be registered.
    """
    agent_retention_ms: Annotated[int, AtLeast(1_000)] = _DEFAULTS.agent_retention_ms
    """Time after which an unreachable or stopped agent is forgotten, unless it has volumes or
    needed results. At least 1000; the default is 14 days.
    """
    history_retention_ms: Annotated[int, AtLeast(604_800_000)] = _DEFAULTS.history_retention_ms
    """Time after which finished jobs, tasks and frameworks are forgotten, unless their results are
    needed. At least 604800000, which is a week; the default is 150 days.
    """
    framework_reregister_timeout_ms: Annotated[int, AtLeast(0)] = (
        _DEFAULTS.framework_reregister_timeout_ms
    )
    """Minimum time that a new leader waits for frameworks to reconnect, whatever their failover
    timeout.
    """
    job_order: Annotated[str, OneOf(*QueuePolicy)] = _DEFAULTS.job_order.value
    """Order of jobs with equal priority: share (lowest usage first), age (oldest first) or need
    (smallest instances first).
    """
    place_jobs: bool = _DEFAULTS.place_jobs
    """Schedule instances of jobs. If disabled, new instances wait and running ones continue."""
    preempt: bool = _DEFAULTS.preempt
    """Preempt instances for a job that has waited for a minute.

    The victims are jobs of its role whose priority is lower by at least 10, and jobs of other roles
    while its own role is below its guarantee. Preempted instances are restarted later.
    """
    share_half_life_ms: int = 604_800_000
    """Half-life of past usage in fair sharing (7 days by default).

    With 0, only current usage counts.
    """
    results: str = ""
    """Result store of jobs that name none, such as file:///shared/results or s3://bucket/results.

    It applies to jobs that are submitted from now on, except services. Set it on all masters.
    """
    jobs_max: Annotated[int, AtLeast(1)] = _DEFAULTS.jobs_max
    """Maximum number of unfinished jobs. The last 10% are reserved for operators."""
    job_bytes_max: Annotated[int, AtLeast(1)] = _DEFAULTS.job_bytes_max
    """Maximum memory for job descriptions on each master. The last 10% are reserved for
    operators.
    """
    user_jobs_max: Annotated[int, AtLeast(1)] = _DEFAULTS.user_jobs_max
    """Maximum number of unfinished jobs per user, except for operators."""
    user_job_bytes_max: Annotated[int, AtLeast(1)] = _DEFAULTS.user_job_bytes_max
    """Maximum memory for one user's job descriptions on each master, except for operators."""
    user_frameworks_max: Annotated[int, AtLeast(1)] = _DEFAULTS.user_frameworks_max
    """Maximum number of frameworks per user, including disconnected ones, except for operators."""
    user_task_bytes_max: Annotated[int, AtLeast(1)] = _DEFAULTS.user_task_bytes_max
    """Maximum memory on each master for the tasks of one user's frameworks, until their terminal
    status is acknowledged. A small task takes 1000 bytes.
    """
    user_reserved_percent_max: Annotated[int, AtLeast(0)] = _DEFAULTS.user_reserved_percent_max
    """Maximum percentage of each resource in the cluster that one user's frameworks may reserve,
    except for operators. 100 means no limit.
    """
    user_calls_max: Annotated[int, AtLeast(1)] = 300
    """Maximum number of open calls and streams per user at each master, except for operators."""
    heartbeat_ms: Annotated[int, AtLeast(50)] = _DEFAULTS.heartbeat_ms
    """Interval between heartbeats to a framework. At least 50."""
    agents_max: Annotated[int, AtLeast(1)] = 20_000
    """Maximum number of connected agents. A low limit of open files lowers it."""
    frameworks_max: Annotated[int, AtLeast(1)] = 2_000
    """Maximum number of subscribed frameworks, separately for gRPC and for HTTP."""
    operator_calls_max: Annotated[int, AtLeast(1)] = 1_000
    """Maximum number of concurrent calls from the command line."""
    allow_users: tuple[str, ...] = ()
    """Other local users who may connect over loopback, by name or uid.

    Root and the user who runs the master are always allowed.
    """
    local_dir: Path | None = None
    """Directory of the local cluster that this master belongs to; set by `trimast up`.

    It lets the web UI kill the leader to demonstrate a failover. Allowed only on loopback.
    """
    supervisor: Annotated[str, OneOf(*SUPERVISORS)] = "systemd"
    """What restarts this master after `trimast drill kill-leader`: systemd (the master checks that
    its unit does), external (such as Kubernetes), or self (a helper process of the master).
    """
    ready_file: Path | None = None
    """File to write once the master is listening: JSON with its id, pid, http and grpc address."""
    log_level: Annotated[str, OneOf(*LOG_LEVELS)] = "info"
    """debug, info, warning or error."""
    log_json: bool = False
    """Write the log as one JSON object per line."""

    def __post_init__(self) -> None:
        """Raise a ValueError that names an invalid setting and its valid values."""
        check_may_listen("host", self.host, is_open=self.open or self.identity is not None)
        if self.zone and not is_name(self.zone):
            raise ValueError(f"zone: {self.zone!r} must have only letters, digits, '.', '_' or '-'")
        if self.advertise and (not is_host(self.advertise) or is_wildcard(self.advertise)):
            raise ValueError(
                "advertise must be a host name or an IP address that other machines can reach, "
                f"without a port, not {self.advertise!r}"
            )
        if self.identity is not None and self.raft_insecure:
            raise ValueError(
                "identity and raft_insecure cannot be combined: an identity also secures the "
                "Raft port"
            )
        if self.identity is not None and self.open:
            raise ValueError("identity and open cannot be combined: remove one of them")
        if self.local_dir is not None and not is_loopback(self.host):
            raise ValueError(f"local_dir is only for masters on loopback, not on {self.host}")
        check_origins("jsonp_origins", self.jsonp_origins)
        check_bounds(self)
        above_minimum = AtLeast(self.election_timeout_min_ms + 1)
        above_minimum.check("election_timeout_max_ms", self.election_timeout_max_ms)
        AtLeast(2 * self.agent_ping_ms).check("agent_timeout_ms", self.agent_timeout_ms)
        _ = self.default_store  # Raises if it is invalid.
        if self.backup_url and self.backup_dir is None:
            raise ValueError("backup_store needs backup_dir, where backups are written first")
        _ = self.dns_server  # Raises if it is invalid.
        if self.peers and self.id not in {peer.partition("=")[0] for peer in self.peers}:
            raise ValueError(f"peers must list all masters, but {self.id} is missing")

    @property
    def default_store(self) -> str:
        """The normalized URL of `results`, or "". Raises ValueError if it is invalid."""
        with field_errors("results"):
            if self.results in ("", NO_STORE):
                return ""
            return normalize_store(self.results)

    @property
    def backup_url(self) -> str:
        """The normalized URL of `backup_store`, or "". Raises ValueError if it is invalid."""
        if not self.backup_store:
            return ""
        with field_errors("backup_store"):
            return normalize_store(self.backup_store)

    @property
    def dns_server(self) -> tuple[str, int] | None:
        """The address and port of `dns_forward`. Raises ValueError if it is invalid."""
        if not self.dns_forward:
            return None
        return parse_ip_and_port("dns_forward", self.dns_forward, 53)

    @property
    def leader_settings(self) -> LeaderSettings:
        return derive_settings(LeaderSettings, self, job_order=QueuePolicy(self.job_order))
