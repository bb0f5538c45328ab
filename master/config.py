"""Settings of a master."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

from msgspec import Meta

from trimast.model.addresses import (
    check_origins,
    is_host,
    is_loopback,
    is_wildcard,
    parse_ip_and_port,
)
from trimast.model.bounds import OneOf, check_range
from trimast.model.identity import is_name
from trimast.model.policy import CREDENTIALS, DEFAULTS, ClusterPolicy
from trimast.net.server.listen_policy import check_may_listen
from trimast.process.settings import LOG_LEVELS

SUPERVISORS = ("systemd", "external", "self")
_PORT = Meta(ge=0, le=65_535)

OPTION_GROUPS: Final = {
    "General": "--config --id --data-dir --cluster --zone",
    "Addresses and ports": (
        "--host --advertise --follow-address --http-port --grpc-port --raft-port --zookeeper-port "
        "--dns-port --dns-forward"
    ),
    "Security": (
        "--identity --join --secrets-key --allow-users --host-names --jsonp-origins "
        "--open --raft-insecure"
    ),
    "Quorum": "--peers --election-timeout-min-ms --election-timeout-max-ms",
    "Storage": "--snapshot-after-bytes --disk-reserve-bytes --backup-dir",
    "Logging and supervision": "--log-level --log-json --supervisor --ready-file --local-dir",
    "First values of the policy (later, use `trimast config`)": " ".join(
        f"--{name.replace('_', '-')}" for name in (CREDENTIALS, *DEFAULTS)
    ),
}
"""The sections of `--help`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MasterConfig(ClusterPolicy):
    """The settings of one machine, and the first values for the policy of a new cluster.

    Read the inherited fields from `CurrentPolicy`, since the registry overrides them.
    """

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
    election_timeout_min_ms: Annotated[int, Meta(ge=300)] = 450
    """How long followers wait for a heartbeat before they start an election. At least 300."""
    election_timeout_max_ms: int = 800
    """Maximum election timeout. Masters stagger their timeouts up to this, to avoid split votes."""
    snapshot_after_bytes: Annotated[int, Meta(ge=65_536)] = 64 * 1024 * 1024
    """Size of the log that triggers a snapshot and compaction. At least 65536."""
    disk_reserve_bytes: Annotated[int, Meta(ge=0)] = 64 * 1024 * 1024
    """Refuse new log entries while less disk space than this is free; 0 disables the check."""
    backup_dir: Path | None = None
    """Directory into which this master writes scheduled backups while it leads.

    `trimast init` and `trimast join` set it. Without it, no backups are scheduled.
    """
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
        self.check()
        check_range(
            "election_timeout_max_ms",
            self.election_timeout_max_ms,
            Meta(ge=self.election_timeout_min_ms + 1),
        )
        if self.backup_url and self.backup_dir is None:
            raise ValueError("backup_store needs backup_dir, where backups are written first")
        _ = self.dns_server  # Raises if it is invalid.
        if self.peers and self.id not in {peer.partition("=")[0] for peer in self.peers}:
            raise ValueError(f"peers must list all masters, but {self.id} is missing")

    @property
    def dns_server(self) -> tuple[str, int] | None:
        """The address and port of `dns_forward`. Raises ValueError if it is invalid."""
        if not self.dns_forward:
            return None
        return parse_ip_and_port("dns_forward", self.dns_forward, 53)
