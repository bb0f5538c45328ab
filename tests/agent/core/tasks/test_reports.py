"""Reports are sent in order once they are on disk, and repeated until acknowledged."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import (
    ADDRESS,
    FINISHED,
    KEY,
    LINK,
    OTHER,
    RUNNING,
    STARTING,
    agent_with_running_task,
    feed,
    of_type,
    on_disk,
    records_in,
    run_order,
    said,
    started,
    uuid,
    welcome,
    welcomed_agent,
)
from tests.harness.agent.one_executor import EXECUTOR, agent_with_executor
from trimast.agent.core import events as ev
from trimast.agent.core.container_ids import container_id
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import ReleaseSandbox, RunProbe, WriteRecords
from trimast.agent.core.events import (
    DeadlinePassed,
    LinkClosed,
    LinkOpened,
    ProcessExited,
    RunTasks,
)
from trimast.agent.core.log_effects import LogReportsAcknowledged
from trimast.agent.core.records import Record, ReportsAcknowledged, StatusReported
from trimast.agent.core.state import AgentRules
from trimast.agent.core.tasks.reports import (
    ACK_DELAY_MS,
    BUSY_REPORTS,
    ROUND_MS,
    ROUNDS_MAX,
    STARTING_DELAY_BUSY_MS,
    STARTING_DELAY_MS,
    status_of_executor,
    status_of_task,
)
from trimast.model.agent_link import LinkId, Ping, ReportsTaken, StatusReports
from trimast.model.checks import Check, Probe, ProbeKind
from trimast.model.container import ContainerInfo, ContainerStatus, Network
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.task_lifecycle import TaskState


def agent_with_finished_task() -> Agent:
    agent = agent_with_running_task()
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    on_disk(agent)
    return agent


def resends_at(agent: Agent, now_ms: int) -> list[object]:
    """The times of repetition while the master acknowledges nothing."""
    said(agent, Ping(), now_ms=now_ms)
    return list(of_type(agent.handle(DeadlinePassed(), now_ms), StatusReports))


def test_unacknowledged_reports_are_repeated_less_and_less_often() -> None:
    agent = agent_with_finished_task()
    again = [StatusReports(LINK, (STARTING, RUNNING, FINISHED), again=True)]
    sent_at_s = [at_s for at_s in range(2_000) if resends_at(agent, at_s * 1000) == again]
    assert sent_at_s == [10, 30, 70, 150, 310, 630, 1230, 1830]


def test_acknowledged_reports_are_not_sent_again() -> None:
    agent = agent_with_finished_task()
    assert said(agent, ReportsTaken((uuid(1), uuid(2)))) == [
        LogReportsAcknowledged(2),
    ]
    assert resends_at(agent, 10_000) == [StatusReports(LINK, (FINISHED,), again=True)]


def test_a_task_is_forgotten_once_its_final_status_is_acknowledged() -> None:
    agent = agent_with_finished_task()
    assert said(agent, ReportsTaken((uuid(3),))) == [
        ReleaseSandbox(KEY, 7),
        LogReportsAcknowledged(1),
    ]
    assert (agent.state.tasks, agent.state.by_uuid) == ({}, {})
    assert agent.state.ended == {KEY: 7}
    assert resends_at(agent, 10_000) == []


def test_repeated_and_unknown_acknowledgements_are_ignored() -> None:
    agent = agent_with_finished_task()
    said(agent, ReportsTaken((uuid(1),)))
    assert said(agent, ReportsTaken((uuid(1), uuid(99), b"", b"short"))) == []


def test_a_report_that_is_not_on_disk_cannot_be_acknowledged() -> None:
    agent = agent_with_running_task()
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    assert said(agent, ReportsTaken((uuid(3),))) == []
    assert on_disk(agent) == [StatusReports(LINK, (FINISHED,))]


def test_without_a_link_reports_wait_for_the_next_registration() -> None:
    agent = agent_with_running_task()
    agent.handle(LinkClosed(LINK, "gone"), 0)
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    assert on_disk(agent) == []
    assert of_type(agent.handle(DeadlinePassed(), 10_000), StatusReports) == []
    assert of_type(agent.handle(LinkOpened(LinkId(2)), 11_000), StatusReports) == []
    effects = said(agent, welcome(), now_ms=11_001)
    assert effects[-1] == StatusReports(LinkId(2), (STARTING, RUNNING, FINISHED), again=True)


def test_a_new_link_resets_the_retry_delay() -> None:
    agent = agent_with_finished_task()
    for at_ms in (10_000, 30_000):
        resends_at(agent, at_ms)
    agent.handle(LinkClosed(LINK, "gone"), 40_000)
    agent.handle(LinkOpened(LinkId(2)), 40_000)
    said(agent, welcome(), now_ms=40_000)
    said(agent, Ping(), now_ms=49_999)
    agent.handle(DeadlinePassed(), 50_000)
    assert agent.state.tasks[KEY].stream.attempts == 1


def test_reports_that_were_written_together_are_sent_together() -> None:
    agent = agent_with_running_task()
    said(agent, run_order(OTHER, 8))
    on_disk(agent)
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    agent.handle(started(OTHER, 8), 0)
    [sent] = of_type(on_disk(agent), StatusReports)
    assert isinstance(sent, StatusReports)
    assert [(r.task_id, r.sequence) for r in sent.reports] == [("t", 3), ("u", 1), ("u", 2)]


def test_the_number_of_remembered_tasks_is_limited() -> None:
    agent = welcomed_agent(AgentRules(ended_max=1))
    for number, key in enumerate((KEY, OTHER)):
        said(agent, run_order(key))
        on_disk(agent)
        agent.handle(started(key), 0)
        agent.handle(ProcessExited(key, 7, 0, None), 0)
        on_disk(agent)
        said(agent, ReportsTaken((uuid(3 * number + 3),)))
    assert agent.state.ended == {OTHER: 7}


MANY = [TaskKey(FrameworkId("f"), TaskId(f"t{number}")) for number in range(BUSY_REPORTS + 1)]


def busy_agent() -> Agent:
    """An agent that is starting enough tasks to count as busy."""
    agent = welcomed_agent()
    said(agent, ev.RunTasks(tuple(run for key in MANY for run in run_order(key).tasks)))
    on_disk(agent)
    return agent


def states_in(records: list[Record]) -> list[TaskState]:
    return [record.update.state for record in records if isinstance(record, StatusReported)]


def test_starting_is_sent_with_running() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    assert of_type(on_disk(agent), StatusReports) == []
    agent.handle(started(), 3)
    assert on_disk(agent, 3) == [StatusReports(LINK, (STARTING, RUNNING))]


def test_starting_is_sent_alone_if_the_start_takes_long() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    on_disk(agent)
    assert agent.next_deadline_ms() == STARTING_DELAY_MS
    assert agent.handle(ev.DeadlinePassed(), STARTING_DELAY_MS) == [
        StatusReports(LINK, (STARTING,))
    ]
    agent.handle(started(), 900)
    assert on_disk(agent, 900) == [StatusReports(LINK, (RUNNING,))]


def test_starting_waits_for_a_link() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    on_disk(agent)
    agent.handle(ev.LinkClosed(LINK, "gone"), 1)
    assert agent.handle(ev.DeadlinePassed(), STARTING_DELAY_MS) == []


def test_an_idle_agent_writes_reports_at_once() -> None:
    agent = agent_with_running_task()
    [write] = of_type(agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0), WriteRecords)
    assert isinstance(write, WriteRecords)
    assert write.records == (StatusReported(FINISHED),)


def test_a_busy_agent_writes_and_sends_all_reports_of_a_short_task_together() -> None:
    agent = busy_agent()
    key = MANY[3]
    assert records_in(feed(agent, started(key), ev.ProcessExited(key, 7, 0, None), now_ms=5)) == []
    assert agent.next_deadline_ms() == 5, "its cores stand still"
    written = records_in(agent.handle(ev.DeadlinePassed(), 5))
    assert states_in(written) == [TaskState.RUNNING, TaskState.FINISHED]
    [sent] = on_disk(agent, 30)
    assert isinstance(sent, StatusReports)
    assert [(r.task_id, r.sequence) for r in sent.reports] == [("t3", n) for n in (1, 2, 3)]


def test_later_exits_are_batched() -> None:
    agent = busy_agent()
    feed(agent, started(MANY[3]), ev.ProcessExited(MANY[3], 7, 0, None), now_ms=5)
    agent.handle(ev.DeadlinePassed(), 5)
    feed(agent, started(MANY[4]), ev.ProcessExited(MANY[4], 7, 0, None), now_ms=6)
    assert agent.next_deadline_ms() == 5 + ROUND_MS


def test_on_a_busy_agent_running_waits_for_two_rounds_at_most() -> None:
    agent = busy_agent()
    agent.handle(started(MANY[0]), 0)
    rounds = [agent.handle(ev.DeadlinePassed(), ROUND_MS * (n + 1)) for n in range(ROUNDS_MAX + 1)]
    states = [states_in(records_in(effects)) for effects in rounds]
    assert states == [[], [], [TaskState.RUNNING]]


def test_a_report_never_overtakes_an_earlier_one_of_its_task() -> None:
    agent = busy_agent()
    agent.handle(started(MANY[0]), 0)
    # A master acknowledges nearly all reports, so the agent is not busy any more.
    said(agent, ReportsTaken(tuple(uuid(number) for number in range(2, len(MANY)))))
    assert records_in(agent.handle(ev.ProcessExited(MANY[0], 7, 0, None), 1)) == []
    written = records_in(agent.handle(ev.DeadlinePassed(), ROUND_MS))
    assert states_in(written) == [TaskState.RUNNING, TaskState.FINISHED]


def test_a_busy_agent_gives_starts_more_time() -> None:
    agent = busy_agent()
    assert (
        of_type(agent.handle(ev.DeadlinePassed(), STARTING_DELAY_BUSY_MS - 1), StatusReports) == []
    )
    [sent] = agent.handle(ev.DeadlinePassed(), STARTING_DELAY_BUSY_MS)
    assert isinstance(sent, StatusReports)
    assert len(sent.reports) == len(MANY)


def test_an_acknowledgement_is_written_with_the_next_batch() -> None:
    agent = agent_with_running_task()
    said(agent, ReportsTaken((uuid(1), uuid(2))))
    ended = agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
    assert records_in(ended) == [ReportsAcknowledged((uuid(1), uuid(2))), StatusReported(FINISHED)]


def test_an_acknowledgement_is_written_within_a_second() -> None:
    agent = agent_with_running_task()
    said(agent, ReportsTaken((uuid(1),)))
    assert records_in(agent.handle(ev.DeadlinePassed(), ACK_DELAY_MS - 1)) == []
    written = records_in(agent.handle(ev.DeadlinePassed(), ACK_DELAY_MS))
    assert written == [ReportsAcknowledged((uuid(1),))]


def test_deferred_records_are_written_once() -> None:
    agent = agent_with_running_task()
    said(agent, ReportsTaken((uuid(1),)))
    agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
    assert of_type(agent.handle(ev.DeadlinePassed(), ACK_DELAY_MS), WriteRecords) == []


@pytest.mark.parametrize("end_tasks", [False, True])
def test_a_stopping_agent_writes_everything_at_once(end_tasks: bool) -> None:
    agent = agent_with_running_task()
    said(agent, ReportsTaken((uuid(1), uuid(2))))
    agent.handle(ev.StopRequested(end_tasks=end_tasks), 0)
    agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
    assert agent.state.deferred == []


BY_TCP = Check(Probe(ProbeKind.TCP, port=80))


def test_a_task_has_the_address_of_its_machine() -> None:
    state = agent_with_running_task().state
    told = ContainerStatus(container_id(KEY, 7), 42, ADDRESS)
    assert status_of_task(state, state.tasks[KEY]) == told


def test_a_task_with_its_own_network_has_no_address() -> None:
    state = agent_with_running_task().state
    task = state.tasks[KEY]
    task.metadata = replace(task.metadata, has_own_network=True)
    assert status_of_task(state, task) == ContainerStatus(container_id(KEY, 7), 42)


def test_a_task_behind_a_bridge_has_an_address_of_its_own() -> None:
    agent = welcomed_agent()
    [run] = run_order().tasks
    task = replace(run.task, container=ContainerInfo(network=Network.BRIDGE), check=BY_TCP)
    said(agent, RunTasks((replace(run, task=task),)))
    on_disk(agent)
    agent.handle(replace(started(), address="172.27.64.2"), 0)
    told = ContainerStatus(container_id(KEY, 7), 42, "172.27.64.2")
    assert status_of_task(agent.state, agent.state.tasks[KEY]) == told
    [probe] = of_type(agent.handle(DeadlinePassed(), BY_TCP.delay_ms), RunProbe)
    assert isinstance(probe, RunProbe)
    assert probe.address == "172.27.64.2"


def test_a_task_of_an_executor_has_the_executors_container() -> None:
    state = agent_with_executor().state
    executor = state.executors[EXECUTOR]
    told = status_of_executor(state, executor)
    assert told == ContainerStatus(
        container_id(EXECUTOR.process_key, executor.fence), executor.pid, ADDRESS
    )
