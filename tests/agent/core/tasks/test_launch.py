"""A task is recorded, then started, and never twice."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import (
    ADDRESS,
    AGENT,
    EPOCH,
    FINISHED,
    INFO,
    KEY,
    LINK,
    OTHER,
    RULES,
    RUNNING,
    STARTING,
    accepted,
    agent_with_running_task,
    last_report,
    new_agent,
    of_type,
    on_disk,
    prefetch,
    report,
    run_order,
    said,
    started,
    task_info,
    uuid,
    welcome,
    welcomed_agent,
)
from trimast.agent.core import effects as fx
from trimast.agent.core import events as ev
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.events import RunTasks
from trimast.agent.core.log_effects import LogTaskFinished, OrderRefusal, RefuseOrder
from trimast.agent.core.records import ProcessSpawned, StatusReported
from trimast.agent.core.recovery import recover
from trimast.agent.core.tasks.launch import task_environment
from trimast.agent.core.tasks.reports import STARTING_DELAY_MS
from trimast.agent.core.write_ahead import records_of
from trimast.model import agent_link
from trimast.model.agent_link import ReportsTaken, RunTask
from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo, Network
from trimast.model.ids import AgentId, ExecutorId, TaskKey
from trimast.model.resources import NOTHING
from trimast.model.status_update import IMAGE_DIGEST_LABEL, StatusReason, StatusSource
from trimast.model.task import NO_COMMAND, ExecutorInfo, ExecutorKind, TaskInfo
from trimast.model.task_lifecycle import TaskState


def test_an_order_is_recorded_first() -> None:
    agent = welcomed_agent()
    assert said(agent, run_order()) == [fx.WriteRecords(3, (accepted(), StatusReported(STARTING)))]


def test_once_it_is_on_disk_the_task_is_started() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    assert on_disk(agent) == [fx.StartProcess(AGENT, KEY, 7, task_info(), "user")]


def test_tasks_of_one_order_are_written_together_and_reported_together() -> None:
    agent = welcomed_agent()
    both = ev.RunTasks(run_order().tasks + run_order(OTHER, 8).tasks)
    [write] = said(agent, both)
    assert isinstance(write, fx.WriteRecords)
    second = report(2, TaskState.STARTING, key=OTHER, fence=8, sequence=1)
    on_disk(agent)
    assert agent.handle(ev.DeadlinePassed(), STARTING_DELAY_MS) == [
        agent_link.StatusReports(LINK, (STARTING, second))
    ]


def test_a_started_process_is_recorded_then_reported() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    on_disk(agent)
    assert agent.handle(started(), 0) == [
        fx.WriteRecords(4, (ProcessSpawned(KEY, 7, 42, 99, "boot-1"), StatusReported(RUNNING)))
    ]
    assert on_disk(agent) == [agent_link.StatusReports(LINK, (STARTING, RUNNING))]


def test_a_failed_start_is_reported() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    on_disk(agent)
    failed = report(
        2,
        TaskState.FAILED,
        source=StatusSource.AGENT,
        reason=StatusReason.CONTAINER_LAUNCH_FAILED,
        message="no such user",
    )
    assert agent.handle(ev.StartFailed(KEY, 7, "no such user"), 0) == [
        LogTaskFinished(
            KEY, 7, TaskState.FAILED, "no such user", StatusReason.CONTAINER_LAUNCH_FAILED
        ),
        fx.WriteRecords(4, (StatusReported(failed),)),
    ]


def test_a_failed_start_can_be_reported_whatever_its_files_are_called() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    on_disk(agent)
    agent.handle(ev.StartFailed(KEY, 7, "cannot unpack caf\udce9.txt"), 0)
    *_, failed = agent.state.tasks[KEY].stream.unacknowledged
    assert failed.message == "cannot unpack caf?.txt"


@pytest.mark.parametrize("disk_is_done", [False, True])
def test_a_repeated_order_starts_nothing(disk_is_done: bool) -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    if disk_is_done:
        on_disk(agent)
    refusal = RefuseOrder(OrderRefusal.ALREADY_HELD, EPOCH, KEY, 7)
    assert said(agent, run_order()) == [refusal]
    assert len(of_type(on_disk(agent), fx.StartProcess)) == (0 if disk_is_done else 1)


@pytest.mark.parametrize("fence", [6, 8])
def test_another_launch_of_a_live_task_is_refused(fence: int) -> None:
    agent = agent_with_running_task()
    refusal = RefuseOrder(OrderRefusal.FENCE_DIFFERS, EPOCH, KEY, fence)
    assert said(agent, run_order(fence=fence)) == [refusal]


@pytest.mark.parametrize("fence", [6, 7])
def test_a_forgotten_task_is_never_started_again(fence: int) -> None:
    agent = agent_with_running_task()
    agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
    on_disk(agent)
    said(agent, ReportsTaken((uuid(1), uuid(2), uuid(3))))
    refusal = RefuseOrder(OrderRefusal.ALREADY_ENDED, EPOCH, KEY, fence)
    assert said(agent, run_order(fence=fence)) == [refusal]


def test_a_later_launch_under_the_same_id_replaces_a_finished_task() -> None:
    agent = agent_with_running_task()
    agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
    on_disk(agent)
    effects = said(agent, run_order(fence=8))
    again = report(4, TaskState.STARTING, fence=8, sequence=1)
    assert effects == [
        fx.ReleaseSandbox(KEY, 7),
        fx.WriteRecords(6, (accepted(fence=8), StatusReported(again))),
    ]
    assert on_disk(agent) == [fx.StartProcess(AGENT, KEY, 8, task_info(), "user")]
    assert said(agent, ReportsTaken((FINISHED.uuid,))) == []
    assert agent.handle(ev.DeadlinePassed(), STARTING_DELAY_MS) == [
        agent_link.StatusReports(LINK, (again,))
    ]


def test_an_earlier_launch_of_a_finished_task_is_refused() -> None:
    agent = agent_with_running_task()
    agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
    refusal = RefuseOrder(OrderRefusal.FENCE_DIFFERS, EPOCH, KEY, 6)
    assert said(agent, run_order(fence=6)) == [refusal]


def test_a_task_meant_for_another_agent_is_refused() -> None:
    agent = welcomed_agent()
    [run] = run_order().tasks
    strange = replace(run, task=replace(run.task, agent_id=AgentId("agent-2")))
    refusal = RefuseOrder(OrderRefusal.WRONG_AGENT, EPOCH, KEY, 7)
    assert said(agent, ev.RunTasks((strange,))) == [refusal]


def unreadable(key: TaskKey = KEY, fence: int = 7) -> RunTask:
    outline = TaskInfo(key.task_id, key.task_id, AgentId(""), NOTHING, NO_COMMAND)
    return RunTask(key.framework_id, outline, fence, "", decode_error="it has no command")


def test_a_task_that_cannot_be_read_is_refused_and_the_others_start() -> None:
    agent = welcomed_agent()
    said(agent, ev.RunTasks((unreadable(), *run_order(OTHER, 8).tasks)))
    [update] = agent.state.tasks[KEY].stream.unacknowledged
    assert (update.state, update.reason) == (TaskState.ERROR, StatusReason.TASK_INVALID)
    assert update.message == "refused: it has no command"
    assert of_type(on_disk(agent), fx.StartProcess) == [
        fx.StartProcess(AGENT, OTHER, 8, task_info(OTHER), "user")
    ]


def test_a_refusal_survives_a_restart_and_is_made_once() -> None:
    agent = welcomed_agent()
    said(agent, ev.RunTasks((unreadable(),)))
    on_disk(agent)
    agent.state, _ = recover(records_of(agent.state), RULES, INFO)
    agent.handle(ev.LinkOpened(LINK), 0)
    said(agent, welcome())
    refusal = RefuseOrder(OrderRefusal.ALREADY_HELD, EPOCH, KEY, 7)
    assert said(agent, ev.RunTasks((unreadable(),))) == [refusal]
    assert len(agent.state.tasks[KEY].stream.unacknowledged) == 1


def test_an_unreadable_task_kills_its_group() -> None:
    agent = welcomed_agent()
    group = ExecutorInfo(ExecutorId("g"), ExecutorKind.DEFAULT)
    runs = [unreadable(), *run_order(OTHER, 7).tasks]
    said(agent, ev.RunTasks(tuple(replace(r, task=replace(r.task, executor=group)) for r in runs)))
    assert agent.state.tasks[OTHER].state is TaskState.KILLED
    assert of_type(on_disk(agent), fx.StartProcess) == []


def test_a_stopping_agent_starts_nothing() -> None:
    agent = agent_with_running_task()
    agent.handle(ev.StopRequested(), 0)
    refusal = RefuseOrder(OrderRefusal.STOPPING, EPOCH, OTHER, 7)
    assert said(agent, run_order(OTHER)) == [refusal]


OF_GROUP = replace(task_info(), executor=ExecutorInfo(ExecutorId("g"), ExecutorKind.DEFAULT))
ROLE = ("MESOS_ALLOCATION_ROLE", "web/api")
IP = ("MESOS_CONTAINER_IP", ADDRESS)
IN_A_NETWORK = [
    ContainerInfo(network=Network.NONE),
    ContainerInfo(image=ImageInfo("busybox", network=Network.NONE)),
]


@pytest.mark.parametrize(
    ("info", "role", "told"),
    [
        (task_info(), "web/api", (ROLE,)),
        (task_info(), "", ()),
        (OF_GROUP, "web/api", (ROLE, IP)),
        (replace(OF_GROUP, container=ContainerInfo(image=ImageInfo("busybox"))), "", (IP,)),
        *((replace(OF_GROUP, container=each), "web/api", (ROLE,)) for each in IN_A_NETWORK),
    ],
)
def test_a_task_gets_its_role_and_a_task_of_a_group_its_address(
    info: TaskInfo, role: str, told: tuple[tuple[str, str], ...]
) -> None:
    assert task_environment(new_agent().state, info, role) == told


def test_an_unknown_address_is_left_out() -> None:
    state = new_agent().state
    state.address = ""
    assert task_environment(state, OF_GROUP, "") == ()


def test_variables_of_the_task_take_precedence() -> None:
    own = ("MESOS_ALLOCATION_ROLE", "mine")
    info = replace(task_info(), command=CommandInfo("true", environment=(own,)))
    assert dict(task_environment(new_agent().state, info, "web/api")) == dict([own])


def test_the_commands_of_checks_have_the_same_variables() -> None:
    check = HealthCheck(Check(Probe(ProbeKind.COMMAND, command=CommandInfo("true"))))
    agent = welcomed_agent()
    info = replace(OF_GROUP, health_check=check)
    said(agent, RunTasks((RunTask(KEY.framework_id, info, 7, "user", role="web/api"),)))
    [order] = of_type(on_disk(agent), StartProcess)
    assert isinstance(order, StartProcess)
    assert order.task == replace(info, command=replace(info.command, environment=(ROLE, IP)))
    watch = agent.state.tasks[KEY].metadata.watch
    assert watch is not None
    assert watch.environment == (ROLE, IP)
    # Unchanged, because pages show this description and a master may send it again.
    assert agent.state.tasks[KEY].info == info


def test_an_unknown_role_is_left_out() -> None:
    task = agent_with_running_task().state.tasks[KEY]
    assert task.info is not None
    assert (task.role, task.info.command.environment) == ("", ())


def test_an_identified_image_is_reported_only_for_its_launch() -> None:
    agent = agent_with_running_task()
    assert agent.handle(ev.ImageIdentified(OTHER, 7, "image"), 0) == []
    assert agent.handle(ev.ImageIdentified(KEY, 6, "image"), 0) == []
    agent.handle(ev.ImageIdentified(KEY, 7, "image"), 0)
    labels = ((IMAGE_DIGEST_LABEL, "image"),)
    assert last_report(agent) == replace(report(3, TaskState.RUNNING), labels=labels)


def test_the_image_of_an_unhealthy_task_waits_for_its_next_report() -> None:
    agent = agent_with_running_task()
    agent.state.tasks[KEY].healthy = False
    assert agent.handle(ev.ImageIdentified(KEY, 7, "image"), 0) == []
    agent.handle(ev.ProcessPaused(KEY, 7, paused=True), 0)
    assert last_report(agent).labels == ((IMAGE_DIGEST_LABEL, "image"),)


def test_a_prefetched_task_is_returned_at_once() -> None:
    agent = agent_with_running_task()
    prefetch(agent)
    assert not of_type(on_disk(agent), fx.StartProcess)
    assert last_report(agent, OTHER).state is TaskState.DROPPED
