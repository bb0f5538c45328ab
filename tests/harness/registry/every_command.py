"""One command of each kind at least, with all of its fields."""

from typing import Final

from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
    FRAMEWORK,
    FRAMEWORK_INFO,
    ONE_CORE,
    TASK,
    TWO_CORES,
    a_report,
    a_task,
)
from tests.harness.registry.access_commands import ACCESS_COMMANDS, PROVIDER, VISION
from trimast.framework.operations import reserve, tracked
from trimast.master.registry.access.auth import (
    ConfirmMaster,
    ForgetMaster,
    MapAccount,
    ReplaceAuthority,
)
from trimast.master.registry.access.auth_state import LockoutRecord, LoginRecord, PasswordHashes
from trimast.master.registry.access.handover import HandOverJobs
from trimast.master.registry.access.logins import (
    AgeCredentials,
    CreateLink,
    EndLogin,
    EndSession,
    ExpireLogins,
    ExpireSessions,
    OpenSession,
)
from trimast.master.registry.access.sign_on import GrantGroup, LinkUser, SetProvider, SignOn
from trimast.master.registry.checkpoints.copies import UpdateCheckpointHolders
from trimast.master.registry.checkpoints.rounds import MemberCopy, RecordCopyRound
from trimast.master.registry.checkpoints.spare_copies import GiveUpCopies
from trimast.master.registry.cluster.agent_rules import PlanDrain, RestrictAgent
from trimast.master.registry.cluster.agents import (
    AdmitAgent,
    DrainAgent,
    ExpireAgent,
    ForgetAgent,
    MarkAgentUnreachable,
    RecordAbsences,
    RecordAgentCopy,
    RecordAgentStall,
    RecordBrokenGpus,
    RemoveAgent,
    ReplaceAgent,
    TrustAgent,
    UpdateAgent,
)
from trimast.master.registry.cluster.autopilot import ConfigureAutopilot, RecordAutopilotDecision
from trimast.master.registry.cluster.backups import (
    RecordAgentBackup,
    RecordBackup,
    RecordBackupFailure,
    ReleaseHold,
    SetAuthenticationKey,
    SetRecoveryKey,
)
from trimast.master.registry.cluster.drill_records import DrillPlan, DrillResult
from trimast.master.registry.cluster.drills import (
    AcknowledgeDrill,
    FinishDrill,
    RecordDrillFault,
    StartDrill,
)
from trimast.master.registry.cluster.failovers import (
    BeginDiskDrill,
    BeginDrill,
    BeginIsolationDrill,
    Reconnection,
    Reconnections,
    RecordFailover,
)
from trimast.master.registry.cluster.lockout import (
    BeginLockout,
    FinishLockout,
    ResealSecret,
    ResealVariables,
    Suspects,
)
from trimast.master.registry.cluster.maintenance import ScheduleMaintenance, SetMachineMode
from trimast.master.registry.cluster.policy import AdoptPolicy, SetPolicy
from trimast.master.registry.cluster.pools import MoveMachine, RemovePool, RequestMachines, SetPool
from trimast.master.registry.cluster.roles import RoleChange, RuleChange, SetRoles
from trimast.master.registry.command import Command
from trimast.master.registry.epochs import BeginEpoch, ConfirmQuorum, RecordInternalError
from trimast.master.registry.frameworks.registration import (
    AdmitFramework,
    MarkFrameworkDisconnected,
    RemoveFramework,
    RetireTasks,
)
from trimast.master.registry.frameworks.reservations import (
    AcknowledgeOperation,
    ConvertResources,
    RemoveDestroyedVolumes,
)
from trimast.master.registry.frameworks.tasks import (
    AcknowledgeStatusUpdate,
    LaunchGroup,
    LaunchTask,
    MarkTaskGone,
    RequestKill,
    UpdateTaskStatus,
)
from trimast.master.registry.job_commands.cron import RunCronJob, TriggerCronJob
from trimast.master.registry.job_commands.lost_results import FinishResultAudit, MarkResultsLost
from trimast.master.registry.job_commands.notifications import (
    DropNotifications,
    FinishNotifications,
)
from trimast.master.registry.job_commands.reports import StopInstances, UpdateInstanceStatuses
from trimast.master.registry.job_commands.retries import RetryWithVersion
from trimast.master.registry.job_commands.rewinds import (
    RetryFromCheckpoint,
    RetryVersionFromCheckpoint,
)
from trimast.master.registry.job_commands.starts import (
    AgentAssignment,
    PrefetchInstances,
    PrefetchQueue,
    RecordReservation,
    StartInstances,
)
from trimast.master.registry.job_commands.submission import (
    ControlJob,
    FinishUpdate,
    JobAction,
    ScaleJob,
    SetJobAside,
    SubmitJob,
)
from trimast.master.registry.job_commands.time_limits import ChangeTimeLimit
from trimast.master.registry.job_commands.volume_commands import (
    AdoptVolumes,
    AgeVolumes,
    DeleteVolume,
)
from trimast.master.registry.jobs.outbox import Notification
from trimast.master.registry.jobs.records import JobState, ReservedRoom, StopReason, Survivor
from trimast.master.registry.jobs.secrets import DeleteSecret, SetSecret
from trimast.master.registry.pool_records import PoolInfo, Stage
from trimast.master.registry.records import (
    Absence,
    Drain,
    MachineId,
    MachineRecord,
    PolicyRecord,
    SecretKey,
)
from trimast.master.registry.request_outcomes import JobRevision, RequestOutcome
from trimast.master.registry.requests import RecordOutcome
from trimast.master.registry.results.eviction import EvictJobs, EvictTombstones, FinishManifests
from trimast.master.registry.results.fetched import ForgetJobs, ForgetUnknownJobs, MarkFetched
from trimast.master.registry.results.holders import EndWithoutCopies, RecordCopies
from trimast.master.registry.services.progress import FinishRestart, RecordProgress
from trimast.master.registry.services.surges import SurgeInstances, SurgeStep
from trimast.master.registry.services.survivors import RecordSurvivors
from trimast.master.registry.versions import AdoptRules
from trimast.model.access import AuthorityRecord
from trimast.model.agent import BrokenGpu, HeldVolume, Incarnation
from trimast.model.agent_backups import BackupHolder
from trimast.model.canary import Damage
from trimast.model.command import CommandInfo
from trimast.model.drills import DrillKind, DrillStage
from trimast.model.ids import AgentId, ExecutorId, JobName, MasterId, OperationId, TaskId, TaskKey
from trimast.model.jobs.checkpoints import CheckpointId, TakenCheckpoint
from trimast.model.jobs.info import JOBS, TimeLimitChange
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.ranges import MemberRun, RangeResult
from trimast.model.jobs.rules import Bounds
from trimast.model.jobs.volumes import VolumeKey
from trimast.model.passwords import Passwords
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.resource_syntax import Quantities, Quantity
from trimast.model.status_update import StatusSource, StatusUpdate
from trimast.model.task import NO_COMMAND, ExecutorInfo, ExecutorKind
from trimast.model.task_lifecycle import TaskState

JOB: Final = JobName("job")
FULL_JOB: Final = job_from_fields(
    {
        "name": "job",
        "command": ["x"],
        "items": ["a", "b"],
        "constraints": ["rack=r1", "!ssd"],
        "retries": 3,
        "lost_after": "never",
        "priority": -7,
        "max_per_agent": 2,
        "strategy": "balance",
        "after": ["first", "second:any"],
        "ports": 2,
        "secrets": [{"name": "PASSWORD", "env": "PW", "file": "pw"}],
        "gang": True,
        "update": {"max_parallel": 3, "min_healthy_time": "1m"},
        "health": {"http": "/", "port": "PORT1", "grace": "10s"},
    }
)
_SERVICE: Final = job_from_fields(
    {"name": "j", "command": "x", "service": True, "lost_after": "1m", "scale": {"max": 2}}
)
_CRON: Final = {
    "schedule": "@daily",
    "time_zone": "Asia/Tokyo",
    "overlap": "allow",
    "max_delay": "2m",
}
_SCHEDULE: Final = job_from_fields({"name": "j", "command": "x", "cron": _CRON, "lost_after": "5m"})
_ENDED: Final = StatusUpdate(
    JOBS,
    TASK,
    AgentId(""),
    TaskState.FAILED,
    StatusSource.AGENT,
    0,
    sequence=2,
    fence=7,
    message="why",
    exit_code=3,
)
_TWO_STARTS: Final = (
    AgentAssignment(AgentId("a1"), (0, 1), ports=(7, 5, 8, 9)),
    AgentAssignment(AgentId("a2"), (5,)),
)
_ONE_CPU: Final = Quantities((Quantity("cpus", 1_000), Quantity("gpus", 0)))
_SHARED: Final = ExecutorInfo(ExecutorId("x"), ExecutorKind.DEFAULT, resources=ONE_CORE)
_CUSTOM: Final = ExecutorInfo(ExecutorId("x"), command=CommandInfo("serve"))
_GROUPED: Final = replace(a_task(), executor=_SHARED)

EVERY_COMMAND: Final[list[Command]] = [
    BeginEpoch(MasterId("m1")),
    AdmitAgent(AGENT, AGENT_INFO),
    MarkAgentUnreachable(AGENT),
    DrainAgent(AGENT, Drain(5)),
    DrainAgent(AGENT, Drain(None)),
    DrainAgent(AGENT, None),
    RestrictAgent(AGENT, ("bio/*",), needs_gpus=False),
    PlanDrain(AGENT, 1_800_000_000_000, 5),
    RemoveAgent(AGENT),
    TrustAgent(AGENT, AGENT_INFO.traits),
    AdmitFramework(FRAMEWORK, FRAMEWORK_INFO),
    MarkFrameworkDisconnected(FRAMEWORK, 1),
    RemoveFramework(FRAMEWORK, None),
    RemoveFramework(FRAMEWORK, 3),
    RetireTasks(FRAMEWORK, (TASK, TaskId("t2"))),
    LaunchTask(FRAMEWORK, a_task(TaskId("t2"))),
    LaunchTask(FRAMEWORK, replace(a_task(), command=NO_COMMAND, executor=_CUSTOM), True),
    LaunchGroup(FRAMEWORK, (_GROUPED, replace(_GROUPED, task_id=TaskId("t2"))), True),
    LaunchTask(FRAMEWORK, a_task(TaskId("t3")), role="eng"),
    LaunchGroup(FRAMEWORK, (_GROUPED,), role="eng"),
    UpdateTaskStatus(a_report(TaskState.RUNNING, 1, fence=4)),
    UpdateTaskStatus(
        a_report(TaskState.FINISHED, 2, fence=4), (a_report(TaskState.RUNNING, 1, fence=4),)
    ),
    AcknowledgeStatusUpdate(FRAMEWORK, TASK, b"x" * 16),
    AcknowledgeStatusUpdate(FRAMEWORK, TASK, b"x" * 16, covers_earlier=True),
    RequestKill(FRAMEWORK, TASK, None),
    RequestKill(FRAMEWORK, TASK, 0),
    MarkTaskGone(4, a_report(TaskState.GONE, 0, fence=0)),
    MarkTaskGone(9, replace(a_report(TaskState.GONE, 0, fence=0), exit_code=3)),
    ConvertResources(FRAMEWORK, AGENT, reserve("db", cpus=0.1)),
    ConvertResources(FRAMEWORK, AGENT, tracked(reserve("db", cpus=0.1), "op-1")),
    AcknowledgeOperation(FRAMEWORK, OperationId("op-1"), b"x" * 16),
    RemoveDestroyedVolumes(AGENT, (HeldVolume("db", "v", 7),)),
    SubmitJob(FULL_JOB),
    SubmitJob(_SERVICE),
    SubmitJob(_SCHEDULE),
    StartInstances(JOB, _TWO_STARTS, version=3),
    StartInstances(JOB, _TWO_STARTS, version=3, role="eng/ml"),
    PrefetchInstances(
        JOB,
        (PrefetchQueue(TaskId("job.1.0"), (4, 5)), PrefetchQueue(TaskId("job.2.0"), (6,))),
        "eng",
    ),
    ScheduleMaintenance((MachineRecord(MachineId("host", "10.0.0.1"), 1, 5, 6, True),)),
    SetMachineMode((MachineId("host"), MachineId(ip="10.0.0.1")), True),
    SetRoles((RoleChange("eng", 2_000), RoleChange("ops", None, _ONE_CPU, _ONE_CPU)), True),
    SetRoles((), rules=(RuleChange("eng", "job_max", Bounds(_ONE_CPU, 60_000)),)),
    UpdateInstanceStatuses((_ENDED, replace(_ENDED, exit_code=None, signal=9))),
    UpdateInstanceStatuses((a_report(TaskState.RUNNING, 1, fence=1, framework_id=JOBS),)),
    StartInstances(JOB, (AgentAssignment(AgentId("a1"), (0,), followers=((1, 2),)),)),
    UpdateInstanceStatuses(
        (replace(_ENDED, range_result=RangeResult((MemberRun(1, 2, 3, 4, True),), 1, 5)),)
    ),
    StopInstances(JOB, (1, 2), StopReason.LOST),
    ControlJob(JOB, JobAction.CANCEL, "why"),
    ControlJob(JOB, JobAction.RETRY, lost=((1, 2),)),
    SetJobAside(JOB, JobAction.HOLD, "why"),
    RetryWithVersion(JOB, JobAction.RETRY, info=FULL_JOB, check_index=3, has_new_code=True),
    FinishUpdate(JOB, 3, "why"),
    ScaleJob(JOB, 3, "why"),
    ChangeTimeLimit(JOB, TimeLimitChange(60_000, is_exempt=True), check_index=3),
    MarkFetched(JOB, 3, 60_000),
    ForgetJobs(((JOB, 3),)),
    SurgeInstances(JOB, (1, 2), SurgeStep.BEGIN),
    RunCronJob(JOB, 60_000),
    TriggerCronJob(JOB, 61_000),
    FinishNotifications((Notification("chat:ops", JOB, 7, 1_000, JobState.DONE, 2, 2, 0),)),
    DropNotifications(((Notification("chat:ops", JOB, 7, 1_000, JobState.DONE, 2, 2, 0), "400"),)),
    SetPool(PoolInfo("cpu", "local", TWO_CORES, env=(("NAME", "value"),))),
    RequestMachines("cpu", ((AGENT, b"digest"),), "why"),
    MoveMachine(AGENT, Stage.REQUESTED, Stage.RELEASING, "why", is_failure=True),
    RemovePool("cpu"),
    AdoptRules(2),
    RecordOutcome(
        RequestOutcome(
            Refused(RefusalReason.INVALID, "no"), 404, JobRevision(JobName("web"), 5, 2, 9), 3
        )
    ),
    MapAccount("ann", "asmith"),
    ConfirmQuorum(),
    ConfigureAutopilot(is_on=True, size=5, remove=("m2",), admit=("m4",)),
    RecordAutopilotDecision("swap", "swap m1, which is unreachable, for m4"),
    BeginDrill(MasterId("m1"), 5, JobName("drill-1")),
    BeginDiskDrill(MasterId("m1"), 5, JobName("drill-1")),
    BeginIsolationDrill(MasterId("m1"), 5, JobName("drill-1")),
    RecordFailover(
        epoch=2,
        old_leader=MasterId("m1"),
        new_leader=MasterId("m2"),
        is_handover=False,
        began_at_ms=1_700_000_000_000,
        candidate_ms=20,
        elected_ms=30,
        committed_ms=60,
        first_offer_ms=None,
        agents=Reconnections(2, 1, 90, (Reconnection("a1", "host-1", 90),)),
        frameworks=Reconnections(0),
        tasks=7,
        lost=1,
    ),
    RecordInternalError(b"digest", MasterId("m1")),
    *ACCESS_COMMANDS,
    CreateLink(b"link", b"key"),
    OpenSession(b"link", b"session"),
    ExpireSessions(),
    ExpireLogins(),
    AgeCredentials(7_000),
    EndSession("alice", b"session"),
    EndLogin("alice", b"key", is_forced=True),
    RecordAgentStall(AGENT, "why"),
    RecordBrokenGpus(AGENT, (BrokenGpu("1", "why"),)),
    SetRecoveryKey("age1recipient"),
    BeginLockout(
        replaces=AuthorityRecord(b"old", b"sealed"),
        authority=AuthorityRecord(b"new", b"sealed"),
        lockout=LockoutRecord(
            AuthorityRecord(b"old", b"resealed"),
            ((b"m2", b"wrapped"),),
            (b"former",),
            (PasswordHashes(b"salt", (b"hash",)),),
        ),
        suspects=Suspects(("m1",), 7_000, ("m4",)),
        login=None,
        recipient="age1next",
    ),
    ResealSecret(SecretKey("PW"), b"sealed", b"resealed"),
    ResealVariables(b"digest", b"resealed"),
    ReplaceAuthority(AuthorityRecord(b"old", b"sealed"), AuthorityRecord(b"new", b"sealed")),
    FinishLockout(AuthorityRecord(b"new", b"sealed")),
    RecordBackup(MasterId("m1"), "age1recipient", "/backups/prod.backup"),
    RecordBackupFailure(MasterId("m1"), "the disk is full"),
    SetAuthenticationKey("age1recipient", b"key"),
    RecordAgentBackup("blue_7_9.backup", (BackupHolder(AGENT, "host-1"),), 120_000, b"facts"),
    StartDrill(DrillPlan(DrillKind.FREEZE, 5, JobName("drill-1"), 2, "eng", 60_000)),
    RecordDrillFault(7, (("a",), ("b",))),
    FinishDrill(7, DrillResult(DrillStage.FAILED, "why", Damage(1, 2, 3), 4, 5, 6)),
    AcknowledgeDrill(),
    ReleaseHold((JobName("train"),), is_last=True),
    SetSecret(SecretKey("PASSWORD", user="alice"), b"sealed", is_text=True),
    DeleteSecret(SecretKey("PASSWORD", role="eng")),
    ConfirmMaster("m2"),
    ForgetMaster("m2"),
    SetProvider(PROVIDER),
    GrantGroup("vision", VISION),
    LinkUser("ada", "subject"),
    SignOn(PROVIDER, "subject", "ada", ("vision",), LoginRecord(b"key of ada"), b"sealed"),
    HandOverJobs("ann", "bob", (JOB,), uses_existing_secrets=True),
    AdoptVolumes(AGENT, ("data+0+7+ann",)),
    AgeVolumes(AGENT),
    DeleteVolume(VolumeKey("ann", "data", 0), AGENT, 7),
    UpdateAgent(AGENT, AGENT_INFO, Incarnation("first", "machine"), is_stopping=True),
    RecordAgentCopy(AGENT, "10.0.0.2:5051"),
    RecordAbsences(((AGENT, Absence(1, 2, is_confirmed=True)), (AgentId("a2"), None))),
    RecordReservation(JobName("train"), (ReservedRoom(AGENT, 2, held_since_ms=5),)),
    RecordProgress(JOB, 3, (0, 1)),
    FinishRestart(JOB, 7, "why"),
    MarkResultsLost(AGENT, JobName("train"), 7, ((0, 1),)),
    FinishResultAudit(AGENT, 7),
    ForgetAgent(AGENT, 7_000),
    ExpireAgent(AGENT),
    ReplaceAgent(AGENT, AgentId("a2"), is_stranded=True),
    EvictJobs(((JOB, 7),), from_past=True),
    EvictTombstones(((TaskKey(FRAMEWORK, TASK), 7),), (FRAMEWORK,)),
    FinishManifests((("ann/train.7.0000000000008", 9),)),
    RetryFromCheckpoint(JOB, JobAction.RETRY, attempt=2),
    RetryVersionFromCheckpoint(
        JOB, JobAction.RETRY, info=FULL_JOB, check_index=3, has_new_code=True, attempt=None
    ),
    UpdateCheckpointHolders(CheckpointId(JOB, 7, 0, 1, 9), (AGENT,), (AgentId("a2"),)),
    RecordCopyRound(
        5_000, (MemberCopy(CheckpointId(JOB, 7, 0, 1, 9), AGENT, TakenCheckpoint(b"d", 8)),), True
    ),
    RecordSurvivors(AGENT, (Survivor(JOB, 0, 1, AGENT, (31_000,)),)),
    AdoptPolicy(PolicyRecord((("jobs_max", 7), ("preempt", True)), (("jobs_max", "why"),)), b"key"),
    SetPolicy("credentials", Passwords(b"salt", (("ann", b"hash"),), ("ann",))),
    GiveUpCopies(AGENT, JOB, 7, (AgentId("a2"),), ((0, 1),), (CheckpointId(JOB, 7, 0, 1, 9),)),
    RecordCopies(AGENT, AgentId("a2"), JOB, 7, ((0, 1),), empty=((1, 0),), expired=((2, 0),)),
    EndWithoutCopies(JOB, 7, 3),
    ForgetUnknownJobs(),
]
