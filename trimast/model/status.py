"""The reports of masters about the health of a cluster, for `trimast status` and for metrics."""

from collections.abc import Sized
from enum import StrEnum
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from trimast.model.autopilot import AutopilotStatus
from trimast.model.disk_use import UserDiskUse
from trimast.model.drills import DrillSummary
from trimast.model.jobs.results import is_in_store
from trimast.model.jobs.under_replication import Cause
from trimast.model.strings import pluralize

CONFIG_PATH: Final = "/v1/config"
NOTIFICATION_TESTS_PATH: Final = "/v1/notification-tests"
CLUSTER_STATUS_PATH: Final = "/v1/status/cluster"
RECENT_LOG_PATH: Final = "/v1/debug/log"
TARGETS_PATH: Final = "/v1/prometheus/targets"
CLOCK_ERROR_MAX_MS: Final = 30_000
"""A wall clock that is wrong by more than this is a problem."""
CANNOT_COMMIT: Final = "no write can commit: fewer than a majority of the masters can write"
STALL_REMEDY: Final = "repair that on its machine, or reboot it; the agent then returns by itself"
BRAKE_REMEDY: Final = (
    "repair the network; if the machines are really lost: trimast agent release-brake"
)


class MemberHealth(Struct, frozen=True):
    """A member of the quorum, or a spare.

    Attributes:
        id: The id of the master.
        http, grpc: Its address, as `host:port`.
        error: Why it does not count towards the failure tolerance, or "" if it does. Only the
            leader knows this, so it is null in the reports of other masters.
        impairment: The kind of that error, if the master runs and has reported it to the leader.
    """

    id: str
    http: str
    grpc: str
    error: str | None
    impairment: str | None = None


class MasterStatus(Struct, frozen=True):
    """The report of one master about itself.

    Attributes:
        id: The id of the master.
        cluster: The name of its cluster.
        version: Its release and build.
        is_leader: Whether it is the leader.
        leader: The id of the leader that it knows, if any.
        term: Its Raft term.
        configuration: The number of the newest set of members that it knows.
        epoch: The newest epoch that it has applied.
        commit_index: The index of the last log entry that a majority has stored.
        applied_index: The index of the last log entry that it has applied.
        is_voter: Whether it may vote. A master with an emptied disk may not.
        error: Why it is not ready, or "" if it is.
        is_short_of_space: Whether its disk is too full for the log to grow.
        clock_ms: Its wall clock, in milliseconds since the Unix epoch.
        certificates: The expiry time of each certificate, in milliseconds since the Unix epoch.
        members: The members of the quorum.
        impairment: Why the quorum cannot rely on it, such as `disk_stalled`; or null.
        can_commit: Whether it knows a leader, and a majority that can write follows that leader.
        files_error: Which files it still has to copy, or "". It can be ready meanwhile.
        own_error: Like `error`, but "" if it only lacks a majority that can write.
        spares: The masters without a vote that are connected to it.
        ignored_settings: The values in its settings that the policy of the cluster overrides.
        port_error: Why it does not serve a port that the policy gives all masters, or "".
    """

    id: str
    cluster: str
    version: str
    is_leader: bool
    leader: str | None
    term: int
    configuration: int
    epoch: int
    commit_index: int
    applied_index: int
    is_voter: bool
    error: str
    is_short_of_space: bool
    clock_ms: int
    certificates: dict[str, int]
    members: list[MemberHealth]
    impairment: str | None = None
    can_commit: bool = True
    files_error: str = ""
    own_error: str | None = None
    spares: list[MemberHealth] = field(default_factory=list)
    ignored_settings: dict[str, str] = field(default_factory=dict)
    port_error: str = ""


class FailureKind(StrEnum):
    CRASH_LOOP = "crash_loop"
    CRON = "cron"
    UPDATE = "update"


class FailingJob(Struct, frozen=True):
    """A service or a cron job that needs the attention of its owner.

    Attributes:
        name: The name of the job.
        owner: The user who submitted it, or "".
        kind: A service that keeps crashing, a cron job whose runs fail or are skipped, or a failed
            rolling update.
        reason: A description of the last failure.
        failed_job: The job whose output shows the failure: the same job, or a run of a cron job.
        skipped_runs: How many runs in a row a cron job has skipped, if that is its problem; else 0.
        is_problem: False for the crash loop of a service that has never served.
        failed_task: The attempt of a service whose output shows the failure, or "" if none does.
        is_rolled_back: Whether the service runs the version from before its failed update.
    """

    name: str
    owner: str
    kind: FailureKind
    reason: str
    failed_job: str
    skipped_runs: int = 0
    is_problem: bool = True
    failed_task: str = ""
    is_rolled_back: bool = False

    def without_message(self) -> FailingJob:
        """Return the failure without the message of a task, which may quote its input."""
        if self.skipped_runs:
            return self  # It quotes no task.
        return replace(self, reason=f"it is failing ({self.kind})")


class ShortService(Struct, frozen=True):
    """A service of which fewer instances serve than are wanted.

    Attributes:
        name: The name of the job.
        owner: The user who submitted it, or "".
        serving: The number of instances that run on a reachable agent, and pass their check.
        wanted: The number of instances that should.
        is_held: Whether the job is held.
        has_served: Whether any of its instances has ever served.
        closed_agent: An agent that has its volume, but which an operator has closed to it; or "".
    """

    name: str
    owner: str
    serving: int
    wanted: int
    is_held: bool
    has_served: bool
    closed_agent: str = ""

    @property
    def is_problem(self) -> bool:
        """Whether it concerns operators. Otherwise, the typo of any developer would page them."""
        return (self.has_served or bool(self.closed_agent)) and not self.is_held

    def __str__(self) -> str:
        if self.is_held:
            return f"it is held, and {self.serving} of {self.wanted} instances serve"
        if self.closed_agent:
            return f"its volume is on agent {self.closed_agent}, which is drained or excludes it"
        if not self.has_served:
            return "it has not served yet"
        return f"{self.serving} of {self.wanted} instances serve"


class WaitingJob(Struct, frozen=True):
    """A batch job that has not started, although it is not held and has no dependencies.

    Attributes:
        name: The name of the job.
        waited_ms: The time since its submission.
    """

    name: str
    waited_ms: int


class JobSummary(Struct, frozen=True):
    """The unfinished jobs of a cluster.

    Attributes:
        running: The number of jobs with a running instance.
        waiting: The number of jobs without a running instance, excluding cron jobs.
        instances_running: The number of running instances on reachable agents.
        instances_unreachable: The number of instances on unreachable agents.
        instances_waiting: The number of instances that have no result and are not running.
        longest_waiting: The job that has waited longest for its first start, if any.
        failing_counts: The number of failing jobs of each kind.
        failing: The 20 oldest failing jobs of each kind.
        set_aside: The 20 oldest jobs that the leader holds because a command about them has raised.
        forbidden: The 20 oldest cron jobs whose role or Unix user their owners may no longer use.
        omitted: The number of entries that each shortened attribute lacks, by its name.
        unspread: Up to 20 services with `spread` whose instances all share one of several agents.
    """

    running: int
    waiting: int
    instances_running: int
    instances_unreachable: int
    instances_waiting: int
    longest_waiting: WaitingJob | None
    failing_counts: dict[FailureKind, int]
    failing: list[FailingJob]
    set_aside: tuple[str, ...] = ()
    forbidden: tuple[str, ...] = ()
    omitted: dict[str, int] = field(default_factory=dict)
    unspread: tuple[str, ...] = ()


def advise_on_set_aside(name: str) -> str:
    """Return the remedy for a job that the leader has set aside."""
    return (
        "report the bug with the event `command_failed` from a master's log; to try again: "
        f"trimast job release {name}"
    )


class MissingAgent(Struct, frozen=True):
    """An agent that should accept tasks, but does not.

    Attributes:
        id: The id of the agent.
        hostname: The address of the agent.
        state: `disconnected` at first, and `unreachable` after the agent timeout. A connected
            agent has a condition, such as `stalled`. One that has announced its exit is `stopped`.
        stall: Why a stalled agent cannot start tasks, or "".
        name: The host name of its machine if that is known, and otherwise `hostname`.
        problem: Why it gets no tasks, such as `stalled: podman does not respond`; or "" if the
            leader knows no more than `state`.
        remedy: What an operator can do about `problem`, or "".
    """

    id: str
    hostname: str
    state: str
    stall: str = ""
    name: str = ""
    problem: str = ""
    remedy: str = ""


class CopiedAgent(Struct, frozen=True):
    """An agent whose id was claimed by a second machine with a copy of its disk.

    Attributes:
        id: The id of the agent.
        address: The `host:port` of the machine that has the id.
        copy_address: That of the machine that was refused.
    """

    id: str
    address: str
    copy_address: str


class AgentSummary(Struct, frozen=True):
    """The agents of a cluster.

    Attributes:
        states: The number of agents in each state: one of the list of agents, gone, or retired
            (drained and switched off).
        versions: The number of connected agents with each version.
        missing: Up to 20 agents that should accept tasks, but do not.
        backlog: The number of agents that wait for the leader to register them.
        unresponsive: The number of missing agents whose tasks may still be running.
        is_brake_engaged: Whether those suggest a network partition, so that the leader does
            not give up on their tasks.
        distrusted: The claims that are not trusted, by agent id, for up to 20 connected agents.
        copies: Up to 20 agents of which a copy was refused during the last day.
        successors: For each missing agent whose machine was reinstalled, the agent that runs there.
        without_limits: The number of connected agents that enforce no limits on their tasks.
        foreign: The addresses or ids of up to 1,000 agents of another cluster that try to register.
        over_disk_share: The users whose tasks a nearly full disk refuses, by agent id, for up to 20
            agents that are not `short_of_space`.
        without_disk_quotas: The number of agents whose disk users share without kernel quotas.
        failed_starts: Up to 20 agents that have lately failed to start an instance which another
            agent could start, each with the job and the error.
        setup_problems: Up to 20 agents on which some features may not work, such as GPUs or
            containers. Each problem is a cause, a semicolon, and the remedy.
        without_loopbacks: The number of agents whose batch tasks share 127.0.0.1.
        no_loopback_reason: The reason of one of them.
        omitted: The number of entries that each shortened attribute lacks, by its name.
    """

    states: dict[str, int]
    versions: dict[str, int]
    missing: list[MissingAgent]
    backlog: int = 0
    unresponsive: int = 0
    is_brake_engaged: bool = False
    distrusted: dict[str, str] = field(default_factory=dict)
    copies: list[CopiedAgent] = field(default_factory=list)
    successors: dict[str, str] = field(default_factory=dict)
    without_limits: int = 0
    foreign: list[str] = field(default_factory=list)
    over_disk_share: dict[str, list[UserDiskUse]] = field(default_factory=dict)
    without_disk_quotas: int = 0
    failed_starts: dict[str, str] = field(default_factory=dict)
    setup_problems: dict[str, list[str]] = field(default_factory=dict)
    without_loopbacks: int = 0
    no_loopback_reason: str = ""
    omitted: dict[str, int] = field(default_factory=dict)


class BackupSummary(Struct, frozen=True):
    """The backups of a cluster.

    Attributes:
        made_at_ms: The time of the last complete backup, if there is one.
        made_by: The master that made it.
        path: Its URL in a store, its file on that master, or "" if a user fetched it.
        error: Why the last scheduled backup failed, or "".
        interval_ms: The interval between scheduled backups, if this master schedules any.
        is_restore_held: Whether the work of a restored cluster waits for its release.
        holders: The agents that keep the newest backup.
        on_agents_at_ms: The time of that backup, if there is one.
        lacks_authentication: Whether the recovery key is too old to authenticate backups.
    """

    made_at_ms: int | None
    made_by: str
    path: str
    error: str
    interval_ms: int | None
    is_restore_held: bool
    holders: list[str] = field(default_factory=list)
    on_agents_at_ms: int | None = None
    lacks_authentication: bool = False


def is_only_on_master(backup_path: str) -> bool:
    """Return whether the backup with this `BackupSummary.path` would be lost with its master."""
    return bool(backup_path) and not is_in_store(backup_path)


class MasterToken(Struct, frozen=True):
    """A token with which a master can still join, and get all keys of the cluster.

    Attributes:
        id: Its id, for `trimast token revoke --id`.
        uses: How often it may still be used.
        expires_at_ms: Its expiry, in milliseconds since the Unix epoch.
    """

    id: str
    uses: int
    expires_at_ms: int


class DroppedNotification(Struct, frozen=True):
    """A notification that was given up.

    Attributes:
        job: The name of its job.
        recipient: Its recipient. An address is `mail` unless the caller may read the job's output.
        at_ms: When it was given up, in milliseconds since the Unix epoch.
        reason: The response of the server, or another reason.
    """

    job: str
    recipient: str
    at_ms: int
    reason: str


class StaleTemplate(Struct, frozen=True):
    """A template with addresses of masters that have been replaced.

    Attributes:
        id: Its id, for `trimast token revoke --id`.
        kind: `master` or `agent`.
        stale: Those addresses.
        remaining: Its other addresses.
        is_at_risk: Whether its machines find no master, or will not once one more is replaced.
    """

    id: str
    kind: str
    stale: list[str]
    remaining: list[str]
    is_at_risk: bool

    def __str__(self) -> str:
        remaining = f"only {', '.join(self.remaining)}" if self.remaining else "none"
        return (
            f"of the masters in the {self.kind} template {self.id}, {remaining} can still be found"
        )

    @property
    def remedy(self) -> str:
        return (
            "boot new machines from: trimast template issue DIRECTORY --masters DNS_NAME; then: "
            f"trimast token revoke --id {self.id}"
        )


class AutopilotDecision(Struct, frozen=True):
    """A change that the autopilot has begun or given up.

    Attributes:
        detail: The decision in words.
        at_ms: Its time, in milliseconds since the Unix epoch.
    """

    detail: str
    at_ms: int


class UnderReplicatedResults(Struct, frozen=True):
    """The jobs whose unfetched results are on fewer than two agents for one reason.

    Attributes:
        cause: The reason.
        job_count: The number of jobs.
        jobs: The names of up to five of them.
    """

    cause: Cause
    job_count: int
    jobs: tuple[str, ...]

    def describe_jobs(self) -> str:
        """Return a phrase such as `7 jobs (a, b, c, d, e, …)`."""
        more = ", …" if self.job_count > len(self.jobs) else ""
        return f"{pluralize(self.job_count, 'job')} ({', '.join(self.jobs)}{more})"


class ClusterSummary(Struct, frozen=True):
    """The agents, work and backups of a cluster, according to the registry of one master.

    Attributes:
        agents: The agents.
        jobs: The unfinished jobs.
        backup: The last backup.
        paused_pools: The last error of each pool that is paused.
        master_tokens: The tokens for masters that can still be used.
        master_identities: The ids of all machines that have the keys of a master.
        lost_results: The number of lost results of each finished job that has some.
        underreplicated_jobs: The unfinished jobs with a file that no majority of the masters holds,
            each with the number of copies of its rarest file. Only the leader knows them.
        orphans: The number of unfinished jobs and frameworks of each user who was revoked, or may
            no longer run work.
        is_locking_out: Whether `trimast lockout` has begun, and has not finished.
        roster: The ids of the masters that the autopilot may use, as voters or spares.
        autopilot: Its status, or null without a leader or an autopilot.
        autopilot_decision: Its last decision to change something, if any.
        spares_max: How many masters the templates allow beyond the wanted size; null without any.
        unstarted_masters: The ids of the masters that have joined, but have never run.
        policy_conflicts: The settings on which the files of the masters differed when the policy
            was taken from them, each with their values in words.
        scarce_results: The jobs whose results lack a second copy. Only the leader knows them.
        scarce_checkpoints: The number of jobs with checkpoints that no second agent can take.
        keeps_unknown_results: Whether agents keep the results of jobs that a restore has lost.
        drills: The drills.
        short_services: Up to 20 services that have lacked instances for 10 s, problems first.
        stale_templates: The templates that list addresses at which no master runs any longer.
        unsent_order: An order that this master could not send to an agent in the last hour, or "".
        notification_errors: Why notifications are stuck, by `mail` or the chat, such as `chat:ops`.
        dropped_notifications: Up to 20 that were given up in the last week, newest first.
    """

    agents: AgentSummary
    jobs: JobSummary
    backup: BackupSummary
    paused_pools: dict[str, str] = field(default_factory=dict)
    master_tokens: list[MasterToken] = field(default_factory=list)
    master_identities: list[str] = field(default_factory=list)
    lost_results: dict[str, int] = field(default_factory=dict)
    underreplicated_jobs: dict[str, int] = field(default_factory=dict)
    orphans: dict[str, int] = field(default_factory=dict)
    is_locking_out: bool = False
    roster: list[str] = field(default_factory=list)
    autopilot: AutopilotStatus | None = None
    autopilot_decision: AutopilotDecision | None = None
    spares_max: int | None = None
    unstarted_masters: list[str] = field(default_factory=list)
    policy_conflicts: dict[str, str] = field(default_factory=dict)
    scarce_results: list[UnderReplicatedResults] = field(default_factory=list)
    scarce_checkpoints: int = 0
    keeps_unknown_results: bool = False
    drills: DrillSummary = field(default_factory=DrillSummary)
    short_services: list[ShortService] = field(default_factory=list)
    stale_templates: list[StaleTemplate] = field(default_factory=list)
    unsent_order: str = ""
    notification_errors: dict[str, str] = field(default_factory=dict)
    dropped_notifications: list[DroppedNotification] = field(default_factory=list)


def count_omitted(limit: int, **lists: Sized) -> dict[str, int]:
    """Return the number of entries beyond the limit, for each list that has some."""
    return {name: len(entries) - limit for name, entries in lists.items() if len(entries) > limit}


def majority_of(members: int) -> int:
    return members // 2 + 1


def failure_tolerance(healthy: int, members: int) -> int:
    """Return how many more masters may fail before the quorum is lost."""
    return max(0, healthy - majority_of(members))
