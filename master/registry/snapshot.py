"""A consistent snapshot of the registry. Cheap to take, since records are immutable."""

from dataclasses import dataclass, field, fields

from trimast.master.registry.auth_state import AccessState
from trimast.master.registry.checkpoints.table import Lineage
from trimast.master.registry.clock import ClockReading
from trimast.master.registry.jobs.attempts import JobAttempts
from trimast.master.registry.jobs.manifests import PendingManifest
from trimast.master.registry.jobs.records import Instance, JobRecord, Survivor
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
from trimast.master.registry.usage import UsageKey
from trimast.model.agent import VolumeRecord
from trimast.model.ids import AgentId, JobName, MasterId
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
    jobs: list[JobRecord] = field(default_factory=list)
    instances: dict[JobName, dict[int, Instance]] = field(default_factory=dict)
    command_version: int = 0
    rules_version: int = 0
    past_jobs: list[JobRecord] = field(default_factory=list)
    access: AccessState = field(default_factory=AccessState)
    roles: list[RoleRecord] = field(default_factory=list)
    usage: list[tuple[int, UsageKey, Resources]] = field(default_factory=list)
    machines: list[MachineRecord] = field(default_factory=list)
    backups: BackupRecord = field(default_factory=BackupRecord)
    autopilot: AutopilotRecord = field(default_factory=AutopilotRecord)
    policy: PolicyRecord | None = None
    identity: ClusterIdentity = field(default_factory=ClusterIdentity)
    removed_agents: list[tuple[AgentId, int]] = field(default_factory=list)
    restore: RestoreRecord = field(default_factory=RestoreRecord)
    clock: ClockReading | None = None
    slurm_ids: IdCounter = field(default_factory=IdCounter)
    attempts: list[JobAttempts] = field(default_factory=list)
    checkpoints: list[list[Lineage]] = field(default_factory=list)
    manifests: list[PendingManifest] = field(default_factory=list)
    unused_attempts: list[tuple[JobName, int]] = field(default_factory=list)
    survivors: list[tuple[AgentId, tuple[Survivor, ...]]] = field(default_factory=list)
    job_volumes: list[JobVolume] = field(default_factory=list)
    secrets: list[SecretRecord] = field(default_factory=list)
    pools: list[PoolRecord] = field(default_factory=list)
    pool_machines: list[PoolMachine] = field(default_factory=list)
    requests: list[RequestRecord] = field(default_factory=list)
    forgotten_requests: list[tuple[str, int]] = field(default_factory=list)


def capture(state: RegistryState) -> RegistrySnapshot:
    return RegistrySnapshot(
        epoch=state.epoch,
        leader_id=state.leader_id,
        agents=list(state.agents.values()),
        frameworks=list(state.frameworks.values()),
        tasks=list(state.tasks.values()),
        completed_tasks=list(state.completed_tasks.values()),
        completed_frameworks=list(state.completed_frameworks.values()),
        used=list(state.used.items()),
        reserved=list(state.reserved.items()),
        volumes=list(state.volumes.items()),
        operations=[record for kept in state.operations.values() for record in kept.values()],
        jobs=list(state.jobs.records.values()),
        instances={name: dict(instances) for name, instances in state.jobs.instances.items()},
        command_version=state.command_version,
        rules_version=state.rules_version,
        past_jobs=list(state.jobs.past.values()),
        access=state.access.copy(),
        roles=list(state.roles.values()),
        usage=[(day, use, used) for day, uses in state.usage.items() for use, used in uses.items()],
        machines=list(state.machines.values()),
        backups=state.backups,
        autopilot=state.autopilot,
        policy=state.policy,
        identity=state.identity,
        removed_agents=list(state.removed_agents.items()),
        restore=state.restore,
        clock=state.clock,
        slurm_ids=state.slurm_ids,
        attempts=[state.jobs.attempts.of(name) for name in state.jobs.attempts.jobs],
        checkpoints=[list(job.values()) for job in state.jobs.checkpoints.lineages.values()],
        manifests=list(state.jobs.manifests.pending.values()),
        unused_attempts=list(state.jobs.unused_attempts.items()),
        survivors=list(state.jobs.survivors_on.items()),
        job_volumes=list(state.job_volumes.values()),
        secrets=list(state.secrets.values()),
        pools=list(state.pools.values()),
        pool_machines=list(state.pool_machines.values()),
        requests=list(state.requests.records.values()),
        forgotten_requests=list(state.requests.forgotten_index.items()),
    )


def replace_all(state: RegistryState, restored: RegistryState) -> None:
    """Replace the contents in place, since other parts hold a reference to `state`."""
    for attribute in fields(RegistryState):
        setattr(state, attribute.name, getattr(restored, attribute.name))
