"""A consistent snapshot of the registry. Cheap to take, since records are immutable."""

from dataclasses import dataclass, field, fields

from trimast.master.registry.auth_state import AccessState
from trimast.master.registry.jobs.attempts import JobAttempts
from trimast.master.registry.jobs.records import Instance, JobRecord
from trimast.master.registry.pool_records import PoolMachine, PoolRecord
from trimast.master.registry.records import (
    AgentRecord,
    BackupRecord,
    FrameworkRecord,
    MachineRecord,
    OperationRecord,
    RestoreRecord,
    RoleRecord,
    SecretRecord,
    TaskRecord,
)
from trimast.master.registry.state import RegistryState
from trimast.master.registry.usage import UsageKey
from trimast.model.agent import VolumeRecord
from trimast.model.ids import AgentId, MasterId
from trimast.model.resources import Resources


@dataclass(frozen=True, slots=True)
class RegistrySnapshot:
    """A copy of the registry. Lists keep the state's order, which determines eviction."""

    epoch: int
    leader_id: MasterId | None
    agents: list[AgentRecord]
    frameworks: list[FrameworkRecord]
    tasks: list[TaskRecord]
    completed_tasks: list[TaskRecord]
    completed_frameworks: list[FrameworkRecord]
    used: list[tuple[AgentId, Resources]]
    reserved: list[tuple[AgentId, Resources]]
    volumes: list[tuple[AgentId, tuple[VolumeRecord, ...]]]
    operations: list[OperationRecord] = field(default_factory=list)
    jobs: list[tuple[JobRecord, list[tuple[int, Instance]]]] = field(default_factory=list)
    command_version: int = 0
    rules_version: int = 0
    past_jobs: list[JobRecord] = field(default_factory=list)
    access: AccessState = field(default_factory=AccessState)
    roles: list[RoleRecord] = field(default_factory=list)
    usage: list[tuple[int, UsageKey, Resources]] = field(default_factory=list)
    machines: list[MachineRecord] = field(default_factory=list)
    backups: BackupRecord = field(default_factory=BackupRecord)
    restore: RestoreRecord = field(default_factory=RestoreRecord)
    attempts: list[JobAttempts] = field(default_factory=list)
    secrets: list[SecretRecord] = field(default_factory=list)
    pools: list[PoolRecord] = field(default_factory=list)
    pool_machines: list[PoolMachine] = field(default_factory=list)


def capture(state: RegistryState) -> RegistrySnapshot:
    return RegistrySnapshot(
        state.epoch,
        state.leader_id,
        list(state.agents.values()),
        list(state.frameworks.values()),
        list(state.tasks.values()),
        list(state.completed_tasks.values()),
        list(state.completed_frameworks.values()),
        list(state.used.items()),
        list(state.reserved.items()),
        list(state.volumes.items()),
        [record for kept in state.operations.values() for record in kept.values()],
        [
            (job, list(state.jobs.instances.get(name, {}).items()))
            for name, job in state.jobs.records.items()
        ],
        state.command_version,
        state.rules_version,
        list(state.jobs.past.values()),
        state.access.copy(),
        list(state.roles.values()),
        [(day, use, used) for day, uses in state.usage.items() for use, used in uses.items()],
        list(state.machines.values()),
        state.backups,
        state.restore,
        [state.jobs.attempts.of(name) for name in state.jobs.attempts.jobs],
        list(state.secrets.values()),
        pools=list(state.pools.values()),
        pool_machines=list(state.pool_machines.values()),
    )


def replace_all(state: RegistryState, restored: RegistryState) -> None:
    """Replace the contents in place, since other parts hold a reference to `state`."""
    for each in fields(RegistryState):
        setattr(state, each.name, getattr(restored, each.name))
