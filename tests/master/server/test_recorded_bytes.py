"""Commands, snapshots and messages to agents keep the bytes of format 1."""

from collections.abc import Iterator
from dataclasses import is_dataclass
from pathlib import Path
from typing import Any, Final, get_args, get_type_hints

import pytest
from msgspec import Raw, Struct, msgpack
from msgspec.structs import replace

from tests.harness.agent.full_messages import FULL_SOURCE
from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    FRAMEWORK_INFO,
    TASK,
    a_report,
    a_task,
    a_welcome,
)
from tests.harness.recorded_bytes import assert_as_recorded
from tests.harness.registry.access_commands import FOUND, PROVIDER, SMALL, TERMS, VISION
from tests.harness.registry.every_command import EVERY_COMMAND
from trimast.framework.operations import create_volume, reserve, tracked
from trimast.master.registry.access.auth_state import BrowserSession, LoginRecord, TemplateOrigin
from trimast.master.registry.access.sign_on_records import Member, Renewal
from trimast.master.registry.apply import apply
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.cluster.agent_backup_record import AgentBackupRecord
from trimast.master.registry.cluster.agents import AdmitAgent, DrainAgent, MarkAgentUnreachable
from trimast.master.registry.cluster.drill_records import DrillHistory, DrillPlan, DrillRecord
from trimast.master.registry.cluster.pools import RequestMachines, SetPool
from trimast.master.registry.cluster.usage import UsageKey, record_usage
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.commands import COMMANDS
from trimast.master.registry.epochs import BeginEpoch
from trimast.master.registry.frameworks.registration import AdmitFramework, RemoveFramework
from trimast.master.registry.frameworks.reservations import ConvertResources
from trimast.master.registry.frameworks.tasks import (
    LaunchGroup,
    LaunchTask,
    RequestKill,
    UpdateTaskStatus,
)
from trimast.master.registry.job_commands.cron import RunCronJob
from trimast.master.registry.job_commands.limits import JobBudget
from trimast.master.registry.job_commands.reports import StopInstances, UpdateInstanceStatuses
from trimast.master.registry.job_commands.starts import AgentAssignment, StartInstances
from trimast.master.registry.job_commands.submission import ControlJob, JobAction, SubmitJob
from trimast.master.registry.jobs.attempts import Attempt, EndReason
from trimast.master.registry.jobs.checkpoint_table import Checkpoint, Lineage
from trimast.master.registry.jobs.manifests import describe_job
from trimast.master.registry.jobs.outbox import Drop, Notification
from trimast.master.registry.jobs.records import (
    IdBlock,
    ImagePin,
    InputChange,
    JobRecord,
    JobState,
    RolloutProgress,
    StopReason,
    Survivor,
    VersionRecord,
)
from trimast.master.registry.jobs.secrets import SetSecret
from trimast.master.registry.jobs.variables import VariableSet
from trimast.master.registry.jobs.volumes import add_volume
from trimast.master.registry.outcome import Applied
from trimast.master.registry.pool_records import PoolInfo
from trimast.master.registry.records import (
    AgentCopy,
    ClusterIdentity,
    Drain,
    IdCounter,
    JobVolume,
    MachineId,
    MachineRecord,
    PlannedDrain,
    Restriction,
    RoleRecord,
    SecretKey,
    TaskRecord,
)
from trimast.master.registry.request_outcomes import ClientRequest, RequestOutcome, RequestRecord
from trimast.master.registry.services.surges import SurgeInstances, SurgeStep
from trimast.master.registry.snapshot import RegistrySnapshot, capture
from trimast.master.registry.state import RegistryState
from trimast.master.server import registry_codec
from trimast.master.server.agent_service import messages_from_orders
from trimast.master.server.registry_codec import (
    SnapshotDecoder,
    command_from_bytes,
    command_to_bytes,
    snapshot_chunks,
)
from trimast.model.access import AccessRules, Grant, Handover, KnownIdentity, Level
from trimast.model.accounts import UnixAccount, choose_uid
from trimast.model.agent import AgentInfo, HeldVolume, VolumeRecord
from trimast.model.agent_backups import BackupHolder, BackupHolders
from trimast.model.agent_link import (
    AgentRejected,
    CopyCheckpoint,
    CopyResults,
    ExecutorMessage,
    ExpectedResult,
    FrameworkChanged,
    KeepVolumes,
    KillTask,
    Order,
    PauseTask,
    Ping,
    ReportsTaken,
    RouteService,
    RunTask,
    SetTimeLimit,
    ShutDownExecutor,
    TaskSecret,
    VerifyResults,
    WriteManifest,
)
from trimast.model.attributes import Attribute
from trimast.model.checks import Check, CheckResult, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo, Uri
from trimast.model.container import (
    ContainerInfo,
    ContainerStatus,
    ImageInfo,
    Network,
    PortMapping,
    Rlimit,
    Volume,
)
from trimast.model.drills import DrillKind
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, JobName, MasterId, TaskId
from trimast.model.jobs.checkpoints import TakenCheckpoint
from trimast.model.jobs.info import JOBS, JobInfo
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.process_options import Environment, VolumeMount
from trimast.model.jobs.ranges import Follower
from trimast.model.jobs.results import Holder, Upload
from trimast.model.jobs.rules import Bounds, JobRules
from trimast.model.jobs.uses import ServiceUse
from trimast.model.jobs.volumes import VolumeClaim, VolumeKey
from trimast.model.releases import COMMAND_VERSION
from trimast.model.resource_syntax import Quantities, Quantity
from trimast.model.resources import Resources
from trimast.model.status_update import RunSummary
from trimast.model.task import DiscoveryInfo, ExecutorInfo, ExecutorKind, NamedPort, Visibility
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import DAY_MS
from trimast.model.value import Value

RECORDED: Final = Path(__file__).parent / "recorded"
EXECUTOR: Final = ExecutorId("x")

ORDERS: Final[list[Order]] = [
    a_welcome(AGENT, send_inventory=True, ping_ms=2_000),
    RunTask(FRAMEWORK, a_task(), 5, "ann"),
    RunTask(
        FRAMEWORK,
        a_task(),
        5,
        "ann",
        ends_with_agent=True,
        framework=FRAMEWORK_INFO,
        group_size=2,
        role="web",
        owner="ann",
    ),
    RunTask(JOBS, a_task(), 5, "", followers=(Follower(1, "x", ("a",), (("N", "1"),)),)),
    RunTask(JOBS, a_task(), 5, "", secrets=(TaskSecret("PASSWORD", "PW", "pw", b"value", "why"),)),
    KillTask(FRAMEWORK, TASK, None),
    KillTask(FRAMEWORK, TASK, 0),
    PauseTask(FRAMEWORK, TASK, paused=True),
    SetTimeLimit(TASK, 60_000),
    RouteService(ServiceUse("db", "ann", 7), ("10.0.0.1:31000",)),
    ExecutorMessage(FRAMEWORK, EXECUTOR, b"data"),
    ShutDownExecutor(FRAMEWORK, EXECUTOR),
    ReportsTaken((b"1", b"2")),
    Ping(2_000),
    VerifyResults(JobName("train"), 7, (ExpectedResult(0, 1),)),
    CopyCheckpoint(FULL_SOURCE, "ann"),
    CopyResults(
        3, JobName("train"), 7, "ann", Holder("a1", "10.0.0.1:5051", "key"), (ExpectedResult(0, 1),)
    ),
    WriteManifest("s3://bucket", True, "ann/train.7.0000000000008", 9, b"data"),
    KeepVolumes(()),
    KeepVolumes((VolumeRecord(HeldVolume("db", "v", 7), is_doomed=True),)),
    AccessRules(
        3,
        b"pem",
        (KnownIdentity(IdentityKind.USER, "ann", (b"key",)),),
        (("ann", Grant(Level.DEVELOPER, ("team/*",), ("web",))),),
    ),
    AgentRejected("why"),
    FrameworkChanged(FRAMEWORK, FRAMEWORK_INFO),
]


_CHECK: Final = Check(
    Probe(ProbeKind.HTTP, CommandInfo("probe"), 80, "https", "/", (200,)), 1, 2, 3
)
_IMAGE: Final = ImageInfo(
    "alpine",
    True,
    Network.BRIDGE,
    False,
    ("/dev/x",),
    (Volume("/in", "/out", True),),
    (("k", "v"),),
)
FULL_TASK: Final = replace(
    a_task(),
    command=CommandInfo(
        "run", False, ("run",), (("A", "b"),), "ann", (Uri("http://x/y", True, False, True, "z"),)
    ),
    kill_grace_ms=1,
    labels=(("k", "v"),),
    data=b"data",
    limits=(("cpus", 2), ("mem", None)),
    container=ContainerInfo(
        (Rlimit("nofile", 1, 2),),
        ("CHOWN",),
        True,
        False,
        Network.BRIDGE,
        _IMAGE,
        (24, 80),
        (PortMapping(1, 2),),
    ),
    check=_CHECK,
    health_check=HealthCheck(_CHECK, 4, 5),
    max_completion_ms=6,
    discovery=DiscoveryInfo(
        Visibility.CLUSTER, "n", "e", "l", "v", (NamedPort(80, "http", "tcp"),)
    ),
)
FULL_UPDATE: Final = replace(
    a_report(TaskState.FAILED, 2, fence=3),
    exit_code=4,
    signal=5,
    healthy=False,
    check=CheckResult(ProbeKind.HTTP, 1, 500, False),
    container=ContainerStatus("c", 7, "10.0.0.1"),
    summary=RunSummary(1, 2, 3, "error", Upload.STORED, checkpoint=TakenCheckpoint(b"digest", 5)),
)
ENTRIES: Final = [
    Entry(3, 4, LaunchTask(FRAMEWORK, FULL_TASK)),
    Entry(3, 4, UpdateTaskStatus(FULL_UPDATE)),
    *(Entry(3, 1_700_000_000_123, each, "ann") for each in EVERY_COMMAND),
    Entry(3, 4, BeginEpoch(MasterId("m1")), "ann", True, JobBudget(5, 6, 7, 8)),
]


def test_commands() -> None:
    written = [(type(entry.command).__name__, command_to_bytes(entry)) for entry in ENTRIES]
    assert_as_recorded(RECORDED / "commands", written)
    assert [command_from_bytes(data) for _, data in written] == ENTRIES


def test_the_commands_of_release_1_0_have_only_gained_trailing_fields() -> None:
    """The records in them are also in the snapshots of a cluster that began with that release."""
    for line in (RECORDED / "commands-1.0.0").read_text(encoding="ascii").splitlines():
        name, digits = line.split()
        released = bytes.fromhex(digits)
        current = command_to_bytes(command_from_bytes(released))
        assert extends(msgpack.decode(current), msgpack.decode(released)), name


def extends(current: object, released: object) -> bool:
    if isinstance(current, list) and isinstance(released, list):
        return len(current) >= len(released) and all(map(extends, current, released, strict=False))
    return current == released


def test_orders_to_agents() -> None:
    sent: list[tuple[str, bytes]] = []
    for order in ORDERS:
        [message] = messages_from_orders([order], epoch=7)
        sent.append((type(order).__name__, message.SerializeToString()))
    assert_as_recorded(RECORDED / "orders", sent)


def a_full_registry() -> RegistryState:
    """A registry with records of every kind, and every optional field."""
    machine = AgentInfo(
        "host-1",
        5051,
        Resources.of({"cpus": 9_000, "mem": 9_000_000, "disk": 9_000_000}, {"ports": [(1, 99)]}),
        (Attribute("rack", "r1"),),
        boot_id="boot-1",
        version="0.1",
    )
    jobs = [
        job_from_fields(
            {"name": "batch", "command": "x", "count": 4, "retries": 1, "lost_after": "5m"}
        ),
        job_from_fields({"name": "web", "command": "x", "service": True, "lost_after": "1m"}),
        job_from_fields({"name": "each", "command": "x", "cron": "* * * * *", "lost_after": "5m"}),
    ]
    shared = ExecutorInfo(EXECUTOR, ExecutorKind.DEFAULT, resources=Resources.of({"cpus": 100}))
    grouped = a_task(TaskId("g1"), agent_id=AgentId("a2"))
    volume = create_volume("db", "v", "data", disk_mib=64)
    batch = JobName("batch")

    def on_a2(*numbers: int) -> tuple[AgentAssignment, ...]:
        return (AgentAssignment(AgentId("a2"), numbers),)

    def end_of(task_id: str, state: TaskState, fence: int) -> UpdateInstanceStatuses:
        update = a_report(state, 1, fence=fence, task_id=TaskId(task_id), framework_id=JOBS)
        return UpdateInstanceStatuses((update,))

    story: list[Command] = [
        BeginEpoch(MasterId("m1")),
        FOUND,
        *(AdmitAgent(AgentId(name), machine) for name in ("a1", "a2", "a3")),
        AdmitFramework(FRAMEWORK, FRAMEWORK_INFO),
        AdmitFramework(FrameworkId("f2"), FRAMEWORK_INFO),
        RemoveFramework(FrameworkId("f2"), None),
        ConvertResources(FRAMEWORK, AGENT, tracked(reserve("db", cpus=0.1, disk_mib=64), "op-1")),
        ConvertResources(FRAMEWORK, AGENT, volume),
        LaunchTask(FRAMEWORK, a_task()),
        UpdateTaskStatus(a_report(TaskState.RUNNING, 1, fence=11)),
        RequestKill(FRAMEWORK, TASK, 7),
        LaunchGroup(FRAMEWORK, (replace(grouped, executor=shared),)),
        *map(SubmitJob, jobs),
        StartInstances(
            batch, (AgentAssignment(AgentId("a2"), (0, 1, 2), followers=((), (), (3,))),)
        ),
        end_of("batch.0.0", TaskState.FINISHED, 18),
        end_of("batch.1.0", TaskState.FAILED, 18),
        StopInstances(batch, (2,), StopReason.LOST),
        StartInstances(JobName("web"), on_a2(0)),
        SubmitJob(
            job_from_fields({"name": "web", "command": "y", "service": True, "lost_after": "1m"})
        ),
        SurgeInstances(JobName("web"), (0,), SurgeStep.BEGIN),
        ControlJob(batch, JobAction.HOLD, "why"),
        RunCronJob(JobName("each"), 60_000),
        MarkAgentUnreachable(AgentId("a3")),
        DrainAgent(AgentId("a2"), Drain(5)),
        SetSecret(SecretKey("PASSWORD", role="eng"), b"sealed", is_text=True),
        SetPool(PoolInfo("cpu", "local", machine.resources)),
        RequestMachines("cpu", ((AgentId("cpu-1"), b"digest"),), "why"),
    ]
    state = RegistryState()
    for index, each in enumerate(story, 1):
        outcome = apply(state, index, Entry(state.epoch, 1_000 + index, each, "ann"))
        assert isinstance(outcome, Applied), (index, each, outcome)
    distrusted = replace(
        state.agents[AgentId("a1")],
        agent_id=AgentId("S7"),
        claimed=SMALL,
        copy=AgentCopy("10.0.0.2:5051", 7),
        restriction=Restriction(("bio/*",), needs_gpus=True),
        planned_drain=PlannedDrain(8, Drain(9)),
    )
    state.agents[distrusted.agent_id] = distrusted
    state.index_task(TaskRecord(FRAMEWORK, a_task(TaskId("t9")), 99, 1_099, role="eng/ml"))
    failure = Attempt(70, 1, AGENT, EndReason.EXITED, 2, exit_code=3, message="why")
    failed = JobRecord(replace(jobs[0], name=JobName("past")), 4, 5, failed=1 << 70)
    failed = replace(failed, history=(VersionRecord(1, jobs[0], 5, failures=(failure,)),))
    failed = replace(failed, slurm_ids=(IdBlock(3, 71),))
    failed = replace(failed, input_changes=(InputChange(JobName("batch"), 6, b"\x01"),))
    state.slurm_ids = IdCounter(74, 5)
    state.identity = ClusterIdentity("blue", follows_restore=True)
    state.removed_agents[AgentId("a4")] = state.clock_ms
    checkpoint = Checkpoint(0, 18, b"digest", 5, (AGENT,), is_stored=False, is_empty=False)
    state.jobs.checkpoints.put(Lineage(batch, 1, (checkpoint,)))
    state.jobs.unused_attempts[JobName("past")] = 2
    state.jobs.variables.put(VariableSet(b"digest", "ann", b"sealed"))
    state.jobs.set_survivors(AGENT, (Survivor(JobName("web"), 0, 1, AGENT, (31_000,)),))
    state.jobs.put_past(replace(failed, failures=(failure,), ended_at_ms=6))
    stored = replace(state.jobs.records[batch], ended_at_ms=6)
    attempts = state.jobs.attempts.of(batch)
    state.jobs.manifests.put(describe_job(stored, JobState.CANCELLED, attempts, 7, 8))
    add_database(state, jobs[1])
    state.agent_backups = AgentBackupRecord((("age1recipient", b"key"),), 7, 8, b"facts", "why")
    state.access.backup_holders = BackupHolders("blue_7_9.backup", (BackupHolder("a1", "host-1"),))
    drill = DrillRecord(DrillPlan(DrillKind.KILL, 0, JobName("drill-1"), 2), 7, 1, 8, "ann", True)
    state.drills = DrillHistory((drill,), scheduled_at_ms=5)
    state.access.retired_hosts["m0"] = "10.0.0.8"
    state.access.origins[IdentityKind.AGENT, AGENT] = TemplateOrigin(b"digest", TERMS)
    state.access.shut_machine_out((IdentityKind.MASTER, "m0"))
    state.access.unstarted_masters["m2"] = None
    state.access.provider = PROVIDER
    state.access.group_grants["vision"] = VISION
    state.access.members["ada"] = Member(PROVIDER.issuer, "subject", ("vision",), True)
    state.access.renewals[b"key"] = Renewal("ada", "laptop", b"sealed", 9)
    state.access.revoked_users["carl"] = 7
    state.access.login_expiries[b"key"] = 8
    state.access.logins[b"key"] = LoginRecord(b"key", "laptop", "10.0.0.9", 7, b"parent", b"old")
    state.access.sessions[b"link"] = BrowserSession(b"link", b"key", 9, is_link=True)
    state.access.accounts["carl"] = UnixAccount("carl", choose_uid("carl"), "cmiller")
    state.access.handovers[batch] = Handover(batch, 4, 9, "ann")
    ended = TaskRecord(FRAMEWORK, a_task(TaskId("t8")), 98, 1_098, TaskState.FINISHED)
    state.completed_tasks[ended.key, ended.fence] = ended
    cpus = Quantities((Quantity("cpus", 0),))
    use = UsageKey("eng", "ann", "web")
    record_usage(state.usage, use, Resources.of({"cpus": 500}), DAY_MS - 1_000, DAY_MS + 3_000)
    state.roles["eng"] = RoleRecord("eng", 2_000, cpus, cpus, "ann")
    state.job_rules["eng"] = JobRules(job_max=Bounds(cpus, 60_000))
    machine_id = MachineId("host", "10.0.0.1")
    state.machines[machine_id] = MachineRecord(machine_id, 1, 5, 6, is_down=True)
    dropped = Notification("ada@example.org", batch, 7, 1_000, JobState.DONE, 2, 2, 0)
    state.jobs.dropped_notifications.append(Drop(dropped, "ada", 2_000, "550 5.1.1"))
    state.rules_version = COMMAND_VERSION
    request = ClientRequest("ada", b"key", b"content", 7)
    state.requests.add(RequestRecord(request, RequestOutcome(), 9, ClusterMs(5)))
    state.requests.forgotten_index["ada"] = 6
    return state


def add_database(state: RegistryState, service: JobInfo) -> None:
    """Add a service with a named volume, an environment, a pinned image and a rollout."""
    environment = Environment("ab", "3.11", ("src",), "/bin/python3", "json")
    info = replace(service, name=JobName("db")).with_run(
        claims=(VolumeClaim("data", "/data", 64),),
        options=replace(
            service.run.options, environment=environment, uses=(ServiceUse("a", "b", 1),)
        ),
    )
    pin = ImagePin(1, "sha256:00", has_run=True)
    state.jobs.put(JobRecord(info, 6, 7, progress=RolloutProgress(8), image_pins=(pin,)), 8)
    key = VolumeKey("ann", "data", 0)
    add_volume(state, JobVolume(key, AgentId("a2"), key.held_since(9), "eng", 64, "/data"))


def test_snapshots() -> None:
    state = a_full_registry()
    chunks = list(snapshot_chunks(capture(state)))
    assert_as_recorded(RECORDED / "snapshot", records_in(chunks))
    decoder = SnapshotDecoder()
    for chunk in chunks:
        decoder.take(chunk)
    assert decoder.state == state


def test_old_records_change_only_by_their_migration(monkeypatch: pytest.MonkeyPatch) -> None:
    """They lack later fields, and stay in the registry for any time. Never record them again."""
    monkeypatch.setattr(registry_codec, "complete_record", lambda _section, record: record)
    lines = (RECORDED / "snapshot-of-old-rules").read_text(encoding="ascii").splitlines()
    records = [(section, bytes.fromhex(digits)) for section, digits in map(str.split, lines)]
    decoder = SnapshotDecoder()
    for section, record in records:
        decoder.take(msgpack.encode((section, [Raw(record)])))
    decoder.take(msgpack.encode(("end", [])))
    written = records_in(list(snapshot_chunks(capture(decoder.state))))
    for (section, record), (written_section, written_record) in zip(records, written, strict=True):
        read = msgpack.decode(record)
        kept = without_later_fields(msgpack.decode(written_record), read)
        assert (written_section, kept) == (section, read)


def without_later_fields(written: Any, read: Any) -> Any:
    """Return a decoded record without the empty fields that were appended to its classes."""
    if isinstance(written, dict) and isinstance(read, dict):
        return {key: without_later_fields(value, read.get(key)) for key, value in written.items()}
    if not isinstance(written, list) or not isinstance(read, list) or any(written[len(read) :]):
        return written
    return list(map(without_later_fields, written, read, strict=False))


def records_in(chunks: list[bytes]) -> Iterator[tuple[str, bytes]]:
    for chunk in chunks:
        section, records = msgpack.decode(chunk, type=tuple[str, list[Raw]])
        yield from ((section, bytes(record)) for record in records)


def test_every_stored_type_has_an_example() -> None:
    stored = set[type]()
    for kind in (*COMMANDS, Entry, *get_type_hints(RegistrySnapshot).values()):
        stored |= set(types_named_by(kind))
    examples = (ENTRIES, capture(a_full_registry()))
    # Only orders have mounts. A stored job has claims instead.
    assert stored - {Command, VolumeMount} - set(types_in(examples)) == set()


def types_named_by(kind: Any) -> Iterator[type]:
    if isinstance(kind, type) and issubclass(kind, Value):
        yield kind
    has_fields = isinstance(kind, type) and (issubclass(kind, Struct) or is_dataclass(kind))
    hints = get_type_hints(kind) if has_fields else {}
    for part in (*get_args(kind), *(hints[name] for name in hints if not name.startswith("_"))):
        yield from types_named_by(part)


def types_in(value: Any) -> Iterator[type]:
    yield type(value)
    if isinstance(value, Struct) or is_dataclass(value):
        value = [getattr(value, name) for name in get_type_hints(type(value))]
    if isinstance(value, tuple | list | dict):
        for part in value.values() if isinstance(value, dict) else value:
            yield from types_in(part)


def test_every_kind_of_command_has_an_example() -> None:
    assert {type(each) for each in EVERY_COMMAND} == set(COMMANDS)
