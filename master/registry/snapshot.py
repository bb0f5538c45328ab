"""A consistent snapshot of the registry. Cheap to take, since records are immutable.

`RegistrySnapshot` is the table of all that is stored. A field gives a section its name, its place
and the type of its records, and says how they are copied from the state and added to an empty one.
"""
# ruff: noqa: RUF009 - These calls return `field`.

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, fields
from itertools import chain
from typing import Any, Final, NamedTuple

from trimast.master.registry.access.auth_state import (
    BrowserSession,
    IdentityKey,
    LockoutRecord,
    LoginRecord,
    TemplateOrigin,
)
from trimast.master.registry.access.sign_on_records import GroupGrant, Member, Provider, Renewal
from trimast.master.registry.clock import ClockReading
from trimast.master.registry.cluster.agent_backup_record import AgentBackupRecord
from trimast.master.registry.cluster.drill_records import DrillHistory
from trimast.master.registry.cluster.usage import UsageKey
from trimast.master.registry.jobs.attempts import JobAttempts
from trimast.master.registry.jobs.checkpoint_table import Lineage
from trimast.master.registry.jobs.manifests import PendingManifest
from trimast.master.registry.jobs.outbox import Drop, Notification, add_notification
from trimast.master.registry.jobs.records import Instance, JobRecord, Survivor
from trimast.master.registry.jobs.variables import VariableSet
from trimast.master.registry.pool_records import PoolMachine, PoolRecord
from trimast.master.registry.records import (
    AgentRecord,
    AutopilotRecord,
    BackupRecord,
    ClusterIdentity,
    FrameworkRecord,
    IdCounter,
    JobVolume,
    MachineRecord,
    OperationRecord,
    PolicyRecord,
    RestoreRecord,
    RoleRecord,
    SecretRecord,
    TaskRecord,
)
from trimast.master.registry.request_outcomes import RequestRecord
from trimast.master.registry.state import RegistryState
from trimast.model.access import AuthorityRecord, Grant, Handover, IdentityRecord, TokenRecord
from trimast.model.accounts import UnixAccount
from trimast.model.agent import VolumeRecord
from trimast.model.agent_backups import BackupHolders
from trimast.model.ids import AgentId, JobName, MasterId
from trimast.model.jobs.rules import JobRules
from trimast.model.resources import Resources
from trimast.model.value import Value

_Table = Callable[[RegistryState], dict[Any, Any]]
_Add = Callable[[RegistryState, Any], object]


class Section(NamedTuple):
    """How a field of `RegistrySnapshot` is taken from the state, and how one record gets back."""

    copy: Callable[[RegistryState], Any]
    add: _Add


def _section(copy: Callable[[RegistryState], Any], add: _Add) -> Any:
    return field(metadata={Section: Section(copy, add)})


def _listed(records: Callable[[RegistryState], Iterable[Any]], add: _Add) -> Any:
    return _section(lambda state: list(records(state)), add)


def _values(table: _Table, key: Callable[[Any], object]) -> Any:
    """Store the values of a dict, from which its keys follow."""
    return _listed(
        lambda state: table(state).values(),
        lambda state, record: table(state).__setitem__(key(record), record),
    )


def _items(table: _Table) -> Any:
    return _listed(
        lambda state: table(state).items(), lambda state, item: table(state).__setitem__(*item)
    )


def _keys(table: _Table) -> Any:
    """Store a dict that serves as an ordered set."""
    return _listed(table, lambda state, key: table(state).__setitem__(key, None))


def _single(name: str, owner: Callable[[RegistryState], object] = lambda state: state) -> Any:
    return _section(
        lambda state: getattr(owner(state), name),
        lambda state, record: setattr(owner(state), name, record),
    )


class Header(Value):
    """The parts of the registry that are not records."""

    epoch: int
    leader_id: MasterId | None
    command_version: int
    rules_version: int
    access_version: int
    authorities: tuple[AuthorityRecord, ...]
    revoked_masters: tuple[bytes, ...]
    retired_masters: tuple[str, ...]


def _copy_header(state: RegistryState) -> Header:
    return Header(
        epoch=state.epoch,
        leader_id=state.leader_id,
        command_version=state.command_version,
        rules_version=state.rules_version,
        access_version=state.access.version,
        authorities=state.access.authorities,
        revoked_masters=state.access.revoked_masters,
        retired_masters=state.access.retired_masters,
    )


def _add_header(state: RegistryState, header: Header) -> None:
    state.epoch = header.epoch
    state.leader_id = header.leader_id
    state.command_version = header.command_version
    state.rules_version = header.rules_version
    state.access.version = header.access_version
    state.access.authorities = header.authorities
    state.access.revoked_masters = header.revoked_masters
    state.access.retired_masters = header.retired_masters


def _usage(table: _Table) -> Any:
    """Store each usage key of each day or month as one record."""
    return _listed(
        lambda state: ((day, *use) for day, uses in table(state).items() for use in uses.items()),
        lambda state, record: table(state).setdefault(record[0], {}).__setitem__(*record[1:]),
    )


@dataclass(frozen=True, slots=True)
class RegistrySnapshot:
    """A copy of the registry. Lists keep the state's order, which determines eviction."""

    header: Header = _section(_copy_header, _add_header)
    backups: BackupRecord = _single("backups")
    agent_backups: AgentBackupRecord = _single("agent_backups")
    backup_holders: BackupHolders | None = _single("backup_holders", lambda s: s.access)
    restore: RestoreRecord = _single("restore")
    clock: ClockReading = _single("clock")
    lockout: LockoutRecord | None = _single("lockout", lambda s: s.access)
    identity: ClusterIdentity = _single("identity")
    autopilot: AutopilotRecord = _single("autopilot")
    drills: DrillHistory = _single("drills")
    policy: PolicyRecord | None = _single("policy")
    agents: list[AgentRecord] = _values(lambda s: s.agents, lambda agent: agent.agent_id)
    removed_agents: list[tuple[AgentId, int]] = _items(lambda s: s.removed_agents)
    frameworks: list[FrameworkRecord] = _values(lambda s: s.frameworks, lambda f: f.framework_id)
    tasks: list[TaskRecord] = _listed(
        lambda s: s.tasks.values(), lambda s, task: s.restore_tasks([task])
    )
    completed_tasks: list[TaskRecord] = _values(
        lambda s: s.completed_tasks, lambda task: (task.key, task.fence)
    )
    completed_frameworks: list[FrameworkRecord] = _values(
        lambda s: s.completed_frameworks, lambda framework: framework.framework_id
    )
    used: list[tuple[AgentId, Resources]] = _items(lambda s: s.used)
    reserved: list[tuple[AgentId, Resources]] = _items(lambda s: s.reserved)
    volumes: list[tuple[AgentId, tuple[VolumeRecord, ...]]] = _items(lambda s: s.volumes)
    job_volumes: list[JobVolume] = _listed(
        lambda s: s.job_volumes.values(), RegistryState.put_job_volume
    )
    roles: list[RoleRecord] = _values(lambda s: s.roles, lambda role: role.name)
    job_rules: list[tuple[str, JobRules]] = _items(lambda s: s.job_rules)
    machines: list[MachineRecord] = _values(lambda s: s.machines, lambda record: record.machine)
    secrets: list[SecretRecord] = _values(lambda s: s.secrets, lambda secret: secret.key)
    pools: list[PoolRecord] = _values(lambda s: s.pools, lambda pool: pool.info.name)
    pool_machines: list[PoolMachine] = _values(lambda s: s.pool_machines, lambda record: record.id)
    requests: list[RequestRecord] = _listed(
        lambda s: s.requests.records.values(), lambda s, request: s.requests.restore(request)
    )
    forgotten_requests: list[tuple[str, int]] = _items(lambda s: s.requests.forgotten_index)
    usage: list[tuple[int, UsageKey, Resources]] = _usage(lambda s: s.usage)
    monthly_usage: list[tuple[int, UsageKey, Resources]] = _usage(lambda s: s.monthly_usage)
    identities: list[IdentityRecord] = _listed(
        lambda s: s.access.identities.values(), lambda s, record: s.access.put_identity(record)
    )
    tokens: list[TokenRecord] = _values(lambda s: s.access.tokens, lambda token: token.digest)
    grants: list[tuple[str, Grant]] = _items(lambda s: s.access.grants)
    revoked_users: list[tuple[str, int]] = _items(lambda s: s.access.revoked_users)
    login_expiries: list[tuple[bytes, int]] = _items(lambda s: s.access.login_expiries)
    logins: list[LoginRecord] = _values(lambda s: s.access.logins, lambda login: login.key)
    sessions: list[BrowserSession] = _values(lambda s: s.access.sessions, lambda r: r.digest)
    accounts: list[UnixAccount] = _values(lambda s: s.access.accounts, lambda account: account.user)
    handovers: list[Handover] = _values(lambda s: s.access.handovers, lambda handover: handover.job)
    retired_hosts: list[tuple[str, str]] = _items(lambda s: s.access.retired_hosts)
    origins: list[tuple[IdentityKey, TemplateOrigin]] = _items(lambda s: s.access.origins)
    shut_out: list[IdentityKey] = _keys(lambda s: s.access.shut_out)
    unstarted_masters: list[str] = _keys(lambda s: s.access.unstarted_masters)
    provider: Provider | None = _single("provider", lambda s: s.access)
    group_grants: list[tuple[str, GroupGrant]] = _items(lambda s: s.access.group_grants)
    members: list[tuple[str, Member]] = _items(lambda s: s.access.members)
    renewals: list[tuple[bytes, Renewal]] = _items(lambda s: s.access.renewals)
    operations: list[OperationRecord] = _listed(
        lambda s: (record for kept in s.operations.values() for record in kept.values()),
        RegistryState.add_operation,
    )
    jobs: list[JobRecord] = _listed(
        lambda s: s.jobs.records.values(), lambda s, job: s.jobs.restore(job)
    )
    instances: dict[JobName, dict[int, Instance]] = _section(
        lambda s: {name: dict(instances) for name, instances in s.jobs.instances.items()},
        lambda s, record: s.jobs.set_instance(*record),
    )
    past_jobs: list[JobRecord] = _listed(
        lambda s: s.jobs.past.values(), lambda s, job: s.jobs.put_past(job)
    )
    checkpoints: list[list[Lineage]] = _listed(
        lambda s: (list(job.values()) for job in s.jobs.checkpoints.lineages.values()),
        lambda s, lineage: s.jobs.checkpoints.put(lineage),
    )
    unused_attempts: list[tuple[JobName, int]] = _items(lambda s: s.jobs.unused_attempts)
    slurm_ids: IdCounter = _single("slurm_ids")
    survivors: list[tuple[AgentId, tuple[Survivor, ...]]] = _listed(
        lambda s: s.jobs.survivors_on.items(), lambda s, item: s.jobs.set_survivors(*item)
    )
    attempts: list[JobAttempts] = _listed(
        lambda s: map(s.jobs.attempts.of, s.jobs.attempts.jobs),
        lambda s, attempts: s.jobs.attempts.restore(attempts),
    )
    manifests: list[PendingManifest] = _listed(
        lambda s: s.jobs.manifests.pending.values(),
        lambda s, manifest: s.jobs.manifests.put(manifest),
    )
    notifications: list[Notification] = _listed(
        lambda s: chain.from_iterable(s.jobs.outbox.values()),
        lambda s, notification: add_notification(s.jobs.outbox, notification),
    )
    dropped_notifications: list[Drop] = _listed(
        lambda s: s.jobs.dropped_notifications,
        lambda s, drop: s.jobs.dropped_notifications.append(drop),
    )
    variables: list[VariableSet] = _listed(
        lambda s: s.jobs.variables.sets.values(), lambda s, record: s.jobs.variables.put(record)
    )


SECTIONS: Final[dict[str, Section]] = {
    each.name: each.metadata[Section] for each in fields(RegistrySnapshot)
}


def capture(state: RegistryState) -> RegistrySnapshot:
    return RegistrySnapshot(*(section.copy(state) for section in SECTIONS.values()))


def replace_all(state: RegistryState, restored: RegistryState) -> None:
    """Replace the contents in place, since other parts hold a reference to `state`."""
    for attribute in fields(RegistryState):
        setattr(state, attribute.name, getattr(restored, attribute.name))
