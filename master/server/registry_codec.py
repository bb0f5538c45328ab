"""MessagePack encoding of the registry: commands in the replicated log, and snapshots.

The classes are the format: a command is identified by the name of its class, and fields by their
position. See docs/decisions/0043-msgspec-for-stored-formats.md.
"""

from collections.abc import Iterable, Iterator
from functools import lru_cache, reduce
from operator import or_
from sys import intern
from typing import TYPE_CHECKING, Any, Final

from msgspec import Raw, msgpack
from msgspec.structs import astuple, force_setattr, replace

from trimast.master.registry.auth_state import (
    BrowserSession,
    IdentityKey,
    LockoutRecord,
    LoginRecord,
    TemplateOrigin,
)
from trimast.master.registry.checkpoints.table import Lineage
from trimast.master.registry.clock import ClockReading
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.commands import COMMANDS
from trimast.master.registry.jobs.attempts import JobAttempts
from trimast.master.registry.jobs.manifests import PendingManifest
from trimast.master.registry.jobs.records import Instance, JobRecord, Survivor
from trimast.master.registry.jobs.reports import UpdateInstanceStatuses
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.jobs.submission import SubmitJob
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
from trimast.master.registry.snapshot import RegistrySnapshot
from trimast.master.registry.state import RegistryState
from trimast.master.registry.tasks import LaunchGroup, LaunchTask, UpdateTaskStatus
from trimast.master.registry.usage import UsageKey
from trimast.master.server.compat.stored_jobs import (
    FlatJobRecord,
    FlatSubmitJob,
    flatten_record,
    flatten_submission,
    restore_record,
    restore_submission,
)
from trimast.model.access import AuthorityRecord, Grant, Handover, IdentityRecord, TokenRecord
from trimast.model.accounts import UnixAccount
from trimast.model.agent import VolumeRecord
from trimast.model.ids import AgentId, JobName, MasterId
from trimast.model.jobs.provenance import intern_provenance
from trimast.model.resources import Resources
from trimast.model.status_update import StatusUpdate
from trimast.model.task import TaskInfo
from trimast.model.value import Value
from trimast.net.messages import BadMessage

_RECORDS_PER_CHUNK: Final = 128
_CHUNK_BYTES: Final = 64 * 1024
_SHARED_VALUES_MAX: Final = 10_000
_CACHED_RESOURCES_MAX: Final = 1_024
_CACHED_NAME_CHARS_MAX: Final = 1_024

# Masters compare digests of their snapshots, so sets must be written in sorted order.
_encode: Final = msgpack.Encoder(order="deterministic").encode

if TYPE_CHECKING:
    _AnyCommand = Command
else:
    _AnyCommand = reduce(or_, (kind for kind in COMMANDS if kind is not SubmitJob), FlatSubmitJob)


class _StoredEntry(Entry):
    """An entry whose type lists all commands, which the decoder needs."""

    command: _AnyCommand


_decode_entry: Final = msgpack.Decoder(_StoredEntry).decode


def command_to_bytes(entry: Entry) -> bytes:
    """Return the bytes of an entry in the log.

    Raises:
        OverflowError: An integer does not fit into 64 bits.
        UnicodeEncodeError: A string has a lone surrogate.
    """
    if isinstance(entry.command, SubmitJob):
        entry = replace(entry, command=flatten_submission(entry.command))
    return _encode(entry)


def command_from_bytes(data: bytes) -> Entry:
    """Return the entry that `data` encodes.

    Raises:
        BadMessage: The data is not a command that this release knows.
    """
    try:
        entry = Entry(*astuple(_decode_entry(data)))
    except ValueError as error:
        raise BadMessage(f"not a registry command: {error}") from error
    _deduplicate_command(entry.command)
    if isinstance(entry.command, FlatSubmitJob):
        return replace(entry, command=restore_submission(entry.command))
    return entry


class _Header(Value):
    """The parts of the registry that are not collections of records."""

    epoch: int
    leader_id: MasterId | None
    command_version: int
    rules_version: int
    access_version: int
    authorities: tuple[AuthorityRecord, ...]
    revoked_masters: tuple[bytes, ...]
    retired_masters: tuple[str, ...]


class _StoredJob(Value):
    """A job with its bit sets as bytes, because MessagePack integers have only 64 bits.

    Attributes:
        provenance_from: An earlier job of the snapshot that has this job's provenance, or None.
    """

    record: FlatJobRecord
    failed: bytes
    again: bytes
    withdrawn: bytes
    provenance_from: JobName | None = None

    @classmethod
    def from_record(cls, job: JobRecord, first_jobs: dict[bytes, JobName]) -> "_StoredJob":
        """Convert a job, and add it to `first_jobs` if it is the first with its provenance."""
        provenance_from = first_jobs.get(job.info.provenance)
        if provenance_from is not None:
            job = replace(job, info=replace(job.info, provenance=b""))
        elif job.info.provenance:
            first_jobs[job.info.provenance] = job.info.name
        failed, again, withdrawn = map(_to_bytes, (job.failed, job.again, job.withdrawn))
        record = replace(flatten_record(job), failed=0, again=0, withdrawn=0)
        return cls(record, failed, again, withdrawn, provenance_from)

    def to_record(self, earlier: JobsState, *, is_evicted: bool) -> JobRecord:
        stored = (self.failed, self.again, self.withdrawn)
        failed, again, withdrawn = (int.from_bytes(bits, "little") for bits in stored)
        record = restore_record(self.record, is_evicted=is_evicted)
        if self.provenance_from is not None:
            source = earlier.find(self.provenance_from)
            if source is None:
                raise BadMessage(f"not a registry snapshot: job {self.provenance_from} is missing")
            record = replace(record, info=replace(record.info, provenance=source.info.provenance))
        return replace(record, failed=failed, again=again, withdrawn=withdrawn)


def _to_bytes(bits: int) -> bytes:
    return bits.to_bytes((bits.bit_length() + 7) // 8, "little")


_SECTION_TYPES: Final[dict[str, Any]] = {
    "header": list[_Header],
    "backups": list[BackupRecord],
    "restore": list[RestoreRecord],
    "clock": list[ClockReading],
    "lockout": list[LockoutRecord],
    "identity": list[ClusterIdentity],
    "autopilot": list[AutopilotRecord],
    "policy": list[PolicyRecord],
    "agents": list[AgentRecord],
    "removed_agents": list[tuple[AgentId, int]],
    "frameworks": list[FrameworkRecord],
    "tasks": list[TaskRecord],
    "completed_tasks": list[TaskRecord],
    "completed_frameworks": list[FrameworkRecord],
    "used": list[tuple[AgentId, Resources]],
    "reserved": list[tuple[AgentId, Resources]],
    "volumes": list[tuple[AgentId, tuple[VolumeRecord, ...]]],
    "job_volumes": list[JobVolume],
    "roles": list[RoleRecord],
    "machines": list[MachineRecord],
    "secrets": list[SecretRecord],
    "pools": list[PoolRecord],
    "pool_machines": list[PoolMachine],
    "requests": list[RequestRecord],
    "forgotten_requests": list[tuple[str, int]],
    "usage": list[tuple[int, UsageKey, Resources]],
    "identities": list[IdentityRecord],
    "tokens": list[TokenRecord],
    "grants": list[tuple[str, Grant]],
    "revoked_users": list[tuple[str, int]],
    "login_expiries": list[tuple[bytes, int]],
    "logins": list[LoginRecord],
    "sessions": list[BrowserSession],
    "accounts": list[UnixAccount],
    "handovers": list[Handover],
    "retired_hosts": list[tuple[str, str]],
    "origins": list[tuple[IdentityKey, TemplateOrigin]],
    "shut_out": list[IdentityKey],
    "unstarted_masters": list[str],
    "operations": list[OperationRecord],
    "jobs": list[_StoredJob],
    "instances": list[tuple[JobName, int, Instance]],
    "past_jobs": list[_StoredJob],
    "checkpoints": list[Lineage],
    "unused_attempts": list[tuple[JobName, int]],
    "slurm_ids": list[IdCounter],
    "survivors": list[tuple[AgentId, tuple[Survivor, ...]]],
    "attempts": list[JobAttempts],
    "attempt_pages": list[tuple[JobName, int, bytes]],
    "manifests": list[PendingManifest],
    "manifest_pages": list[tuple[str, int, bytes]],
    "end": list[None],
}
"""Each chunk of a snapshot is the name of a section and a list of some of its records."""

_SECTION_DECODERS: Final = {name: msgpack.Decoder(kind) for name, kind in _SECTION_TYPES.items()}
_decode_chunk: Final = msgpack.Decoder(tuple[str, Raw]).decode


def snapshot_chunks(snapshot: RegistrySnapshot) -> Iterator[bytes]:
    """Yield chunks that take about a millisecond each to decode. This empties the snapshot."""
    for section, records in _sections(snapshot).items():
        batch: list[Raw] = []
        size = 0
        for data in map(_encode, records):
            batch.append(Raw(data))
            size += len(data)
            if len(batch) == _RECORDS_PER_CHUNK or size >= _CHUNK_BYTES:
                yield _encode((section, batch))
                batch = []
                size = 0
        if batch:
            yield _encode((section, batch))
    yield _encode(("end", []))


def _sections(snapshot: RegistrySnapshot) -> dict[str, Iterable[object]]:
    access = snapshot.access
    header = _Header(
        epoch=snapshot.epoch,
        leader_id=snapshot.leader_id,
        command_version=snapshot.command_version,
        rules_version=snapshot.rules_version,
        access_version=access.version,
        authorities=access.authorities,
        revoked_masters=access.revoked_masters,
        retired_masters=access.retired_masters,
    )
    first_jobs: dict[bytes, JobName] = {}
    return {
        "header": [header],
        "backups": [snapshot.backups],
        "restore": [snapshot.restore],
        "clock": {snapshot.clock} - {None},
        "lockout": {access.lockout} - {None},
        # Earlier releases do not know this section, so it is left out until there is an id.
        "identity": {snapshot.identity} - {ClusterIdentity()},
        "autopilot": {snapshot.autopilot} - {AutopilotRecord()},
        "policy": {snapshot.policy} - {None},
        "agents": snapshot.agents,
        "removed_agents": snapshot.removed_agents,
        "frameworks": snapshot.frameworks,
        "tasks": _drain(snapshot.tasks),
        "completed_tasks": snapshot.completed_tasks,
        "completed_frameworks": snapshot.completed_frameworks,
        "used": snapshot.used,
        "reserved": snapshot.reserved,
        "volumes": snapshot.volumes,
        "job_volumes": snapshot.job_volumes,
        "roles": snapshot.roles,
        "machines": snapshot.machines,
        "secrets": snapshot.secrets,
        "pools": snapshot.pools,
        "pool_machines": snapshot.pool_machines,
        "requests": snapshot.requests,
        "forgotten_requests": snapshot.forgotten_requests,
        "usage": snapshot.usage,
        "identities": access.identities.values(),
        "tokens": access.tokens.values(),
        "grants": access.grants.items(),
        "revoked_users": access.revoked_users.items(),
        "login_expiries": access.login_expiries.items(),
        "logins": access.logins.values(),
        "sessions": access.sessions.values(),
        "accounts": access.accounts.values(),
        "handovers": access.handovers.values(),
        "retired_hosts": access.retired_hosts.items(),
        "origins": access.origins.items(),
        "shut_out": access.shut_out,
        "unstarted_masters": access.unstarted_masters,
        "operations": snapshot.operations,
        "jobs": (_StoredJob.from_record(job, first_jobs) for job in snapshot.jobs),
        "instances": (
            (job.info.name, number, instance)
            for job in snapshot.jobs
            for number, instance in snapshot.instances.get(job.info.name, {}).items()
        ),
        "past_jobs": (_StoredJob.from_record(job, first_jobs) for job in snapshot.past_jobs),
        "checkpoints": (lineage for job in snapshot.checkpoints for lineage in job),
        "unused_attempts": snapshot.unused_attempts,
        # An unused counter is left out.
        "slurm_ids": {snapshot.slurm_ids} - {IdCounter()},
        "survivors": snapshot.survivors,
        "attempts": (replace(attempts, pages={}) for attempts in snapshot.attempts),
        "attempt_pages": (
            (attempts.job, number, page)
            for attempts in snapshot.attempts
            for number, page in attempts.pages.items()
        ),
        "manifests": (
            replace(manifest, attempts=replace(manifest.attempts, pages={}))
            for manifest in snapshot.manifests
        ),
        "manifest_pages": (
            (manifest.job.prefix, number, page)
            for manifest in snapshot.manifests
            for number, page in manifest.attempts.pages.items()
        ),
    }


def _drain(tasks: list[TaskRecord]) -> Iterator[TaskRecord]:
    """Release records one by one: freeing a million at once would block the event loop."""
    tasks.reverse()
    while tasks:
        yield tasks.pop()


class SnapshotDecoder:
    """Builds a registry from the chunks of a snapshot.

    Attributes:
        state: The registry built from the chunks so far.
        is_complete: Whether the last chunk was read.
    """

    def __init__(self) -> None:
        self.state: Final = RegistryState()
        self.is_complete = False
        self._seen: dict[Any, Any] = {}

    def take(self, chunk: bytes) -> None:
        """Add the records of the next chunk to the state.

        Raises:
            BadMessage: The chunk is not part of a snapshot that this release knows.
        """
        if self.is_complete:
            raise BadMessage("data after the end of a registry snapshot")
        try:
            section, data = _decode_chunk(chunk)
            if section not in _SECTION_DECODERS:
                raise ValueError(f"unknown section {section!r}")
            records = _SECTION_DECODERS[section].decode(data)
        except ValueError as error:
            raise BadMessage(f"not a registry snapshot: {error}") from error
        if section == "tasks":
            self._deduplicate(records)
            self.state.restore_tasks(records)
        else:
            for record in records:
                self._add(section, record)
        self.state.changes.commit()
        self.is_complete = section == "end"

    def _add(self, section: str, record: Any) -> None:
        state = self.state
        access = self.state.access
        match section:
            case "header":
                state.epoch = record.epoch
                state.leader_id = record.leader_id
                state.command_version = record.command_version
                state.rules_version = record.rules_version
                access.version = record.access_version
                access.authorities = record.authorities
                access.revoked_masters = record.revoked_masters
                access.retired_masters = record.retired_masters
            case "lockout":
                access.lockout = record
            case (
                "autopilot" | "backups" | "clock" | "identity" | "policy" | "restore" | "slurm_ids"
            ):
                setattr(state, section, record)
            case "instances":
                state.jobs.set_instance(*record)
            case "agents":
                force_setattr(record, "agent_id", intern(record.agent_id))
                force_setattr(record.info, "resources", self._share(record.info.resources))
                state.agents[record.agent_id] = record
            case "removed_agents":
                agent_id, deleted_ms = record
                state.removed_agents[agent_id] = deleted_ms
            case "frameworks" | "completed_frameworks":
                getattr(state, section)[record.framework_id] = record
            case "completed_tasks":
                self._deduplicate([record])
                state.completed_tasks[record.key, record.fence] = record
            case "used":
                agent_id, resources = record
                state.used[AgentId(intern(agent_id))] = self._share(resources)
            case "reserved" | "volumes":
                agent_id, value = record
                getattr(state, section)[agent_id] = value
            case "job_volumes":
                state.put_job_volume(record)
            case "roles":
                state.roles[record.name] = record
            case "machines":
                state.machines[record.machine] = record
            case "secrets":
                state.secrets[record.key] = record
            case "pools":
                state.pools[record.info.name] = record
            case "pool_machines":
                state.pool_machines[record.id] = record
            case "requests":
                state.requests.restore(record)
            case "forgotten_requests":
                user, index = record
                state.requests.forgotten_index[user] = index
            case "usage":
                day, use, seconds = record
                state.usage.setdefault(day, {})[use] = seconds
            case "identities":
                access.put_identity(record)
            case "tokens":
                access.tokens[record.digest] = record
            case "grants":
                access.grants.update([record])
            case "revoked_users":
                access.revoked_users.update([record])
            case "login_expiries":
                access.login_expiries.update([record])
            case "logins":
                access.logins[record.key] = record
            case "sessions":
                access.sessions[record.digest] = record
            case "accounts":
                access.accounts[record.user] = record
            case "retired_hosts" | "origins":
                getattr(access, section).update([record])
            case "shut_out" | "unstarted_masters":
                getattr(access, section)[record] = None
            case "handovers":
                access.handovers[record.job] = record
            case "operations":
                state.add_operation(record)
            case "jobs":
                state.jobs.restore(record.to_record(state.jobs, is_evicted=False))
            case "past_jobs":
                state.jobs.put_past(record.to_record(state.jobs, is_evicted=True))
            case "checkpoints":
                state.jobs.checkpoints.put(record)
            case "unused_attempts":
                name, attempt = record
                state.jobs.unused_attempts[name] = attempt
            case "survivors":
                state.jobs.set_survivors(*record)
            case "attempts":
                state.jobs.attempts.restore(record)
            case "manifests":
                force_setattr(record, "provenance", intern_provenance(record.provenance))
                state.jobs.manifests.put(record)
            case "manifest_pages":
                prefix, number, page = record
                state.jobs.manifests.pending[prefix].attempts.pages[number] = page
            case "attempt_pages":
                state.jobs.attempts.restore_page(*record)
            case _:
                raise AssertionError(f"section {section} has no records")

    def _share(self, resources: Resources) -> Resources:
        shared: Resources = self._seen.setdefault(resources, resources)
        return shared

    def _deduplicate(self, tasks: list[TaskRecord]) -> None:
        share = self._seen.setdefault
        for task in tasks:
            info = task.info
            latest = task.latest
            force_setattr(task, "framework_id", intern(task.framework_id))
            force_setattr(task, "role", intern(task.role))
            force_setattr(info, "agent_id", intern(info.agent_id))
            force_setattr(info, "resources", share(info.resources, info.resources))
            command = share(info.command, info.command)
            if command is info.command:
                _intern_variables(info)
            else:
                force_setattr(info, "command", command)
            if task.job_instance is not None:
                force_setattr(task.job_instance, "job", intern(task.job_instance.job))
            if task.reports and task.reports[-1] == latest:
                force_setattr(task, "latest", task.reports[-1])
            elif latest is not None:
                _deduplicate_update(latest, task)
            for update in task.reports + task.earlier:
                _deduplicate_update(update, task)
        if len(self._seen) > _SHARED_VALUES_MAX:
            self._seen.clear()


# The decoder creates a new object for each string and value, although most tasks have the same
# framework, agent and resources as thousands of others. The functions below replace such objects by
# shared ones. They change frozen values in place, which is safe only directly after decoding.


def _deduplicate_command(command: Command) -> None:
    match command:
        case UpdateTaskStatus():
            for update in command.updates:
                _deduplicate_update(update)
        case UpdateInstanceStatuses():
            for update in command.updates:
                force_setattr(update, "framework_id", intern(update.framework_id))
        case LaunchTask() | LaunchGroup():
            force_setattr(command, "framework_id", intern(command.framework_id))
            force_setattr(command, "role", intern(command.role))
            for task in command.tasks:
                force_setattr(task, "agent_id", intern(task.agent_id))
                if _is_small(task.resources):
                    force_setattr(task, "resources", _share_resources(task.resources))
                _intern_variables(task)
        case _:
            pass


def _deduplicate_update(update: StatusUpdate, task: TaskRecord | None = None) -> None:
    force_setattr(update, "framework_id", intern(update.framework_id))
    force_setattr(update, "agent_id", intern(update.agent_id))
    if task is None:
        return
    if update.task_id == task.info.task_id:
        force_setattr(update, "task_id", task.info.task_id)
    if update.fence == task.fence:
        force_setattr(update, "fence", task.fence)


def _intern_variables(task: TaskInfo) -> None:
    variables = task.command.environment
    if variables:
        interned = tuple((intern(name), value) for name, value in variables)
        force_setattr(task.command, "environment", interned)


def _is_small(resources: Resources) -> bool:
    """Return whether the resources may be cached, which keeps them after their task is gone."""
    if resources.ranges or resources.sets:
        return False
    return sum(len(name) for name, _ in resources.scalars) <= _CACHED_NAME_CHARS_MAX


@lru_cache(_CACHED_RESOURCES_MAX)
def _share_resources(resources: Resources) -> Resources:
    """Return the first equal value that was passed recently."""
    return resources
