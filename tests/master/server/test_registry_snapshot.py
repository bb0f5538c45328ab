"""Snapshots of the registry are encoded and decoded without loss."""

from dataclasses import fields

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.harness.leader.led_cluster import AGENT_INFO, FRAMEWORK_INFO, a_report, a_task
from trimast.framework.operations import reserve, tracked
from trimast.master.registry.cluster.agents import AdmitAgent, MarkAgentUnreachable
from trimast.master.registry.cluster.usage import USED_MAX, UsageKey, record_usage
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.epochs import BeginEpoch
from trimast.master.registry.frameworks.registration import (
    AdmitFramework,
    MarkFrameworkDisconnected,
    RemoveFramework,
)
from trimast.master.registry.frameworks.reservations import AcknowledgeOperation, ConvertResources
from trimast.master.registry.frameworks.tasks import (
    AcknowledgeStatusUpdate,
    LaunchGroup,
    LaunchTask,
    MarkTaskGone,
    RequestKill,
    UpdateTaskStatus,
)
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import OperationRecord
from trimast.master.registry.state import RegistryState
from trimast.master.registry.versions import AdoptRules
from trimast.master.server.registry_codec import (
    SnapshotDecoder,
    command_from_bytes,
    command_to_bytes,
)
from trimast.master.server.registry_log import RegistryLog
from trimast.model.command import CommandInfo
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, MasterId, OperationId, TaskId
from trimast.model.jobs.parser import job_from_fields
from trimast.model.resources import SCALAR_MILLI_MAX, Resources
from trimast.model.task import NO_COMMAND, ExecutorInfo, ExecutorKind
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import DAY_MS
from trimast.net.grpc.messages import BadMessage
from trimast.replication.state_machine import SnapshotUnreadable

AGENTS = [AgentId("a1"), AgentId("a2"), AgentId("a3")]
FRAMEWORKS = [FrameworkId("f1"), FrameworkId("f2")]
TASKS = [TaskId(f"t{number}") for number in range(5)]
LARGE = replace(
    AGENT_INFO,
    resources=Resources.of({"cpus": 9_000, "mem": 9_000_000}, {"ports": [(1, 99)]}, {"d": ["x"]}),
    version="1.2",
)

EXECUTOR = ExecutorInfo(
    ExecutorId("x"), ExecutorKind.DEFAULT, resources=Resources.of({"cpus": 100})
)

agents = st.sampled_from(AGENTS)
frameworks = st.sampled_from(FRAMEWORKS)
tasks = st.sampled_from(TASKS)
amounts = st.builds(
    lambda cpus, ports: Resources.of({"cpus": cpus}, {"ports": ports}),
    st.integers(1, 1_500),
    st.lists(st.integers(1, 99).map(lambda port: (port, port)), max_size=2),
)


@st.composite
def launches(draw: st.DrawFn) -> LaunchTask:
    task = a_task(draw(tasks), draw(amounts), draw(agents))
    entry = CommandInfo("x", draw(st.booleans()), ("a", "b"), (("N", "v"),), "someone")
    task = replace(task, command=entry, labels=(("k", "v"),), data=b"\0\xff", kill_grace_ms=5)
    if draw(st.booleans()):
        return LaunchTask(draw(frameworks), task)
    return LaunchTask(draw(frameworks), replace(task, executor=EXECUTOR), draw(st.booleans()))


@st.composite
def groups(draw: st.DrawFn) -> LaunchGroup:
    mine = replace(EXECUTOR, kind=ExecutorKind.CUSTOM, command=CommandInfo("serve"))
    agent_id, names = draw(agents), draw(st.lists(tasks, min_size=1, max_size=3, unique=True))
    together = [a_task(name, draw(amounts), agent_id) for name in names]
    together = [replace(task, executor=mine, command=NO_COMMAND) for task in together]
    return LaunchGroup(draw(frameworks), tuple(together), draw(st.booleans()))


@st.composite
def operations(draw: st.DrawFn) -> ConvertResources | AcknowledgeOperation:
    framework_id, name = draw(frameworks), draw(st.sampled_from(["op-1", "op-2"]))
    if draw(st.booleans()):
        operation = tracked(reserve("db", cpus=0.1), name)
        return ConvertResources(framework_id, draw(agents), operation)
    record = OperationRecord(
        framework_id, AGENTS[0], tracked(reserve("db", cpus=0.1), name), draw(st.integers(1, 30))
    )
    return AcknowledgeOperation(framework_id, OperationId(name), record.uuid)


@st.composite
def reports(draw: st.DrawFn) -> UpdateTaskStatus:
    state = draw(st.sampled_from(list(TaskState)))
    report = a_report(state, draw(st.integers(1, 3)), fence=draw(st.integers(1, 30)))
    return UpdateTaskStatus(
        replace(report, framework_id=draw(frameworks), task_id=draw(tasks), agent_id=draw(agents))
    )


commands: st.SearchStrategy[Command] = st.one_of(
    st.just(BeginEpoch(MasterId("m2"))),
    st.just(AdoptRules(2)),
    st.builds(AdmitAgent, agents, st.just(LARGE)),
    st.builds(MarkAgentUnreachable, agents),
    st.builds(AdmitFramework, frameworks, st.just(FRAMEWORK_INFO)),
    st.builds(MarkFrameworkDisconnected, frameworks, st.integers(1, 2)),
    st.builds(RemoveFramework, frameworks, st.none()),
    launches(),
    launches(),
    groups(),
    operations(),
    reports(),
    reports(),
    st.builds(
        AcknowledgeStatusUpdate,
        frameworks,
        tasks,
        st.just(a_report(TaskState.RUNNING, 1, fence=1).uuid),
    ),
    st.builds(RequestKill, frameworks, tasks, st.sampled_from([None, 0, 7])),
    st.builds(
        lambda framework_id, task_id, fence: MarkTaskGone(
            fence,
            replace(
                a_report(TaskState.GONE, 0, fence=0), framework_id=framework_id, task_id=task_id
            ),
        ),
        frameworks,
        tasks,
        st.integers(1, 30),
    ),
)

BEGINNING: list[Command] = [
    BeginEpoch(MasterId("m1")),
    *(AdmitAgent(agent_id, LARGE) for agent_id in AGENTS[:2]),
    *(AdmitFramework(framework_id, FRAMEWORK_INFO) for framework_id in FRAMEWORKS),
    *(
        LaunchTask(FRAMEWORKS[n % 2], a_task(task, agent_id=AGENTS[0]))
        for n, task in enumerate(TASKS)
    ),
]


def decide(log: RegistryLog, index: int, command: Command) -> object:
    return log.apply(index, command_to_bytes(Entry(log.state.epoch, 1_000 + index, command)))


def restored(log: RegistryLog, index: int = 1) -> RegistryLog:
    other = RegistryLog()
    held = other.state
    restoration = other.restore(index)
    for chunk in log.capture().chunks():
        restoration.take(chunk)
    assert held == RegistryState(), "nothing changes before all is read"
    restoration.install()
    assert held is other.state
    return other


def in_order(state: RegistryState) -> list[object]:
    """The whole state, with the order in which records are forgotten."""
    dicts = [getattr(state, each.name) for each in fields(RegistryState)][2:8]
    return [state, [list(each.items()) for each in dicts]]


@settings(max_examples=150, deadline=None)
@given(st.lists(commands, max_size=25), st.lists(commands, max_size=8))
def test_a_restored_registry_is_equal_and_behaves_equally(
    before: list[Command], after: list[Command]
) -> None:
    log = RegistryLog()
    for index, command in enumerate([*BEGINNING, *before], 1):
        decide(log, index, command)
    other = restored(log)
    assert in_order(other.state) == in_order(log.state)
    assert list(other.capture().chunks()) == list(log.capture().chunks())
    for index, command in enumerate(after, 1_000):
        assert decide(other, index, command) == decide(log, index, command)
        # Masters compare hashes of these bytes, and stop if they differ.
        assert list(other.capture().chunks()) == list(log.capture().chunks())
    assert in_order(other.state) == in_order(log.state)


def test_later_commands_do_not_change_a_capture() -> None:
    log = RegistryLog()
    for index, command in enumerate(BEGINNING, 1):
        decide(log, index, command)
    capture, chunks = log.capture(), list(log.capture().chunks())
    decide(log, 99, RemoveFramework(FRAMEWORKS[0], None))
    assert list(capture.chunks()) == chunks


def test_invalid_snapshots_are_refused() -> None:
    log = RegistryLog()
    decide(log, 1, BEGINNING[0])
    restoration = log.restore(5)
    with pytest.raises(SnapshotUnreadable, match="of entry 5"):
        restoration.take(b"\xff\xff")
    assert log.state.epoch == 1


def test_data_after_the_end_of_a_snapshot_is_refused() -> None:
    reading = SnapshotDecoder()
    for chunk in RegistryLog().capture().chunks():
        reading.take(chunk)
    with pytest.raises(BadMessage, match="after the end"):
        reading.take(chunk)


def test_commands_and_snapshots_agree_on_what_a_task_is() -> None:
    entry = Entry(1, 2, BEGINNING[-1])
    assert command_from_bytes(command_to_bytes(entry)) == entry


def test_bit_sets_of_jobs_may_exceed_64_bits() -> None:
    log = RegistryLog()
    info = job_from_fields({"name": "wide", "command": "x", "count": 5_000})
    log.state.jobs.restore(JobRecord(info, 1, 1, failed=1 << 4_000 | 1, again=1 << 64))
    assert restored(log).state == log.state


def test_the_largest_usage_can_be_stored() -> None:
    log, use = RegistryLog(), UsageKey("*", "ann", "web")
    record_usage(log.state.usage, use, Resources.of({"disk": SCALAR_MILLI_MAX}), 0, DAY_MS)
    assert restored(log).state.usage == {0: {use: Resources((("disk", USED_MAX),))}}


def test_restored_agents_share_resources() -> None:
    log = RegistryLog()
    for index, command in enumerate(BEGINNING, 1):
        decide(log, index, command)
    first, second, *_ = restored(log).state.agents.values()
    assert first.info.resources is second.info.resources


def test_restored_tasks_share_ids_and_resources() -> None:
    log = RegistryLog()
    for index, command in enumerate(BEGINNING, 1):
        decide(log, index, command)
    first, _, third, *_ = restored(log).state.tasks.values()
    assert first.framework_id is third.framework_id
    assert first.agent_id is third.agent_id
    assert first.info.resources is third.info.resources
    assert first.info.command is third.info.command
