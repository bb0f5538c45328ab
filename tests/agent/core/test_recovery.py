"""The state of an agent after a restart."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import (
    ADDRESS,
    AGENT,
    FINISHED,
    INFO,
    KEY,
    LINK,
    OTHER,
    RULES,
    RUNNING,
    STARTING,
    CountedStamps,
    accepted,
    agent_with_running_task,
    of_type,
    report,
    run_order,
    said,
    started,
    uuid,
    welcome,
)
from trimast.agent.core import effects as fx
from trimast.agent.core import events as ev
from trimast.agent.core import records as rec
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.log_effects import LogTaskFinished, LogTaskRecovered
from trimast.agent.core.recovery import recover
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Phase, TaskMetadata
from trimast.agent.core.write_ahead import records_of
from trimast.model.agent_link import KillTask
from trimast.model.status_update import StatusReason, StatusSource
from trimast.model.task_lifecycle import TaskState

ADMITTED = rec.AgentRegistered(AGENT)
ACCEPTED = accepted()
BEGUN = rec.ProcessSpawned(KEY, 7, 42, 99, "boot-1")
RAN: list[rec.Record] = [
    ADMITTED,
    rec.EpochSeen(3),
    ACCEPTED,
    rec.StatusReported(STARTING),
    BEGUN,
    rec.StatusReported(RUNNING),
]


FIND = fx.FindProcess(AGENT, KEY, 7, 42, 99, "boot-1")
FIND_IF_ANY = fx.FindProcess(AGENT, KEY, 7)


def recovered(records: list[rec.Record]) -> tuple[AgentState, list[fx.AgentEffect]]:
    state, effects = recover(records, RULES, INFO)
    state.address = ADDRESS
    return state, effects


def recovered_agent(records: list[rec.Record]) -> Agent:
    """The agent is registered again. Later uuids begin with number 100."""
    agent = Agent(recovered(records)[0], CountedStamps(made=100))
    agent.handle(ev.LinkOpened(LINK), 0)
    said(agent, welcome())
    return agent


def test_a_new_agent_searches_for_the_leader() -> None:
    state, effects = recovered([])
    assert (state.agent_id, state.epoch_seen, state.tasks) == (None, 0, {})
    assert effects == [fx.OpenLink(epoch_min=0)]


def test_the_id_and_the_highest_epoch_are_restored() -> None:
    state, effects = recovered([ADMITTED, rec.EpochSeen(3), rec.EpochSeen(9), rec.EpochSeen(4)])
    assert (state.agent_id, state.epoch_seen, state.epoch_written) == (AGENT, 9, 9)
    assert effects == [fx.OpenLink(epoch_min=9)]


def test_the_agent_looks_for_a_task_that_was_running() -> None:
    state, effects = recovered(RAN)
    assert effects == [FIND, fx.OpenLink(epoch_min=3)]
    assert state.tasks[KEY].phase is Phase.RECOVERING


def test_the_agent_looks_for_a_task_that_was_starting() -> None:
    _, effects = recovered([ADMITTED, accepted(), rec.StatusReported(STARTING)])
    assert effects == [FIND_IF_ANY, fx.OpenLink(epoch_min=0)]


def test_a_task_that_still_runs_is_not_reported_again() -> None:
    agent = recovered_agent(RAN)
    assert agent.handle(started(), 0) == [LogTaskRecovered(KEY, 7, 42)]
    assert agent.state.tasks[KEY].phase is Phase.RUNNING


def test_a_task_whose_start_was_not_recorded_is_reported_as_running() -> None:
    agent = recovered_agent([ADMITTED, rec.EpochSeen(3), accepted(), rec.StatusReported(STARTING)])
    [note, write] = agent.handle(started(), 0)
    running = report(101, TaskState.RUNNING, sequence=2)
    assert note == LogTaskRecovered(KEY, 7, 42)
    assert write == fx.WriteRecords(1, (BEGUN, rec.StatusReported(running)))


def test_a_task_that_exited_meanwhile_has_its_real_exit_status() -> None:
    agent = recovered_agent(RAN)
    agent.handle(started(), 0)
    [note, _write] = agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
    assert note == LogTaskFinished(KEY, 7, TaskState.FINISHED, "Command exited with status 0")


def test_a_task_that_was_never_started_is_dropped() -> None:
    agent = recovered_agent([ADMITTED, rec.EpochSeen(3), accepted(), rec.StatusReported(STARTING)])
    [_note, write] = agent.handle(ev.ProcessMissing(KEY, 7), 0)
    dropped = report(
        101,
        TaskState.DROPPED,
        sequence=2,
        source=StatusSource.AGENT,
        reason=StatusReason.AGENT_RESTARTED,
        message="The agent restarted before it started the task, so the task never ran",
    )
    assert write == fx.WriteRecords(1, (rec.StatusReported(dropped),))
    assert of_type(said(agent, run_order()), fx.StartProcess) == []


@pytest.mark.parametrize(
    ("why", "state", "reason"),
    [
        (ev.VanishReason.LAUNCHER_DIED, TaskState.FAILED, StatusReason.EXECUTOR_TERMINATED),
        (ev.VanishReason.RECORDS_DAMAGED, TaskState.FAILED, StatusReason.EXECUTOR_TERMINATED),
        (ev.VanishReason.CONTAINER_UNKNOWN, TaskState.FAILED, StatusReason.EXECUTOR_TERMINATED),
        (ev.VanishReason.MACHINE_RESTARTED, TaskState.LOST, StatusReason.AGENT_RESTARTED),
    ],
)
def test_an_unknown_exit_status_is_reported_as_unknown(
    why: ev.VanishReason, state: TaskState, reason: StatusReason
) -> None:
    agent = recovered_agent(RAN)
    [write] = of_type(agent.handle(ev.ProcessVanished(KEY, 7, why), 0), fx.WriteRecords)
    assert isinstance(write, fx.WriteRecords)
    [made] = write.records
    assert isinstance(made, rec.StatusReported)
    assert (made.update.state, made.update.reason) == (state, reason)
    assert (made.update.exit_code, made.update.signal) == (None, None)


def test_a_task_of_another_boot_is_lost_not_dropped() -> None:
    metadata = TaskMetadata(boot_id="boot-0")
    agent = recovered_agent(
        [ADMITTED, rec.TaskAccepted(KEY, 7, 0, metadata), rec.StatusReported(STARTING)]
    )
    [note, _write] = agent.handle(ev.ProcessMissing(KEY, 7), 0)
    assert isinstance(note, LogTaskFinished)
    assert note.state is TaskState.LOST


def test_a_task_killed_while_it_is_recovered_gets_the_signal_once_found() -> None:
    agent = recovered_agent(RAN)
    assert said(agent, ev.KillTasks((KillTask(*KEY, 1_000),))) == []
    assert agent.handle(started(), 10)[1:] == [fx.TerminateProcess(KEY, 7)]
    assert agent.handle(ev.DeadlinePassed(), 1_000) == [fx.KillProcess(KEY, 7)]


def test_a_kill_continues_after_a_restart() -> None:
    agent = recovered_agent(RAN)
    found = replace(started(), asked=ev.StopReason.BY_ORDER)
    assert agent.handle(found, 0) == [LogTaskRecovered(KEY, 7, 42)]
    assert agent.handle(ev.DeadlinePassed(), 3_000) == [fx.KillProcess(KEY, 7)]
    [note, _write] = agent.handle(ev.ProcessExited(KEY, 7, None, 9), 3_001)
    assert isinstance(note, LogTaskFinished)
    assert note.state is TaskState.KILLED


def test_a_task_without_checkpointing_is_killed_after_a_restart() -> None:
    metadata = TaskMetadata("boot-1", ends_with_agent=True)
    agent = recovered_agent(
        [ADMITTED, rec.EpochSeen(3), rec.TaskAccepted(KEY, 7, 0, metadata), *RAN[3:]]
    )
    assert agent.handle(started(), 0)[1:] == [
        fx.TerminateProcess(KEY, 7, reports_killed=False),
        fx.KillProcess(KEY, 7),
    ]
    [note, _write] = agent.handle(ev.ProcessExited(KEY, 7, None, 9), 0)
    assert isinstance(note, LogTaskFinished)
    assert note.state is TaskState.LOST


def test_a_task_keeps_its_grace_period_after_a_restart() -> None:
    records: list[rec.Record] = [ADMITTED, rec.EpochSeen(3), accepted(kill_grace_ms=50), *RAN[3:]]
    agent = recovered_agent(records)
    agent.handle(started(), 0)
    said(agent, ev.KillTasks((KillTask(*KEY, None),)))
    assert agent.next_deadline_ms() == 50


def test_a_finished_task_is_kept_until_its_reports_are_acknowledged() -> None:
    state, effects = recovered(
        [*RAN, rec.StatusReported(FINISHED), rec.ReportsAcknowledged((uuid(1),))]
    )
    assert effects == [fx.OpenLink(epoch_min=3)]
    task = state.tasks[KEY]
    assert task.phase is Phase.ENDED
    assert task.stream.next_to_send() == [RUNNING, FINISHED]


def test_a_forgotten_task_is_not_started_again_after_a_restart() -> None:
    state, _ = recovered([*RAN, rec.StatusReported(FINISHED), rec.ReportsAcknowledged((uuid(3),))])
    assert (state.tasks, state.by_uuid, state.ended) == ({}, {}, {KEY: 7})


def test_a_later_launch_under_the_same_id_is_another_task() -> None:
    state, effects = recovered([*RAN, rec.StatusReported(FINISHED), rec.TaskAccepted(KEY, 8)])
    assert state.ended == {KEY: 7}
    assert state.tasks[KEY].fence == 8
    assert not any(isinstance(e, fx.FindProcess) and e.pid for e in effects)


def test_repeated_records_change_nothing() -> None:
    once: list[rec.Record] = [
        *RAN,
        rec.StatusReported(FINISHED),
        rec.ReportsAcknowledged((uuid(1),)),
        rec.TasksForgotten(((OTHER, 5),)),
    ]
    settled: list[rec.Record] = [
        *RAN,
        rec.StatusReported(FINISHED),
        rec.ReportsAcknowledged((uuid(3),)),
    ]
    for story in (once, settled):
        assert recovered([*story, *story]) == recovered(story)


def test_the_numbers_of_reports_continue_after_a_restart() -> None:
    as_it_went: list[rec.Record] = [*RAN, rec.ReportsAcknowledged((uuid(1), uuid(2)))]
    rewritten: list[rec.Record] = [ADMITTED, rec.EpochSeen(3), accepted(settled=2), BEGUN]
    assert recovered(as_it_went) == recovered(rewritten)
    for records in (as_it_went, rewritten):
        agent = recovered_agent(records)
        assert agent.handle(started(), 0) == [LogTaskRecovered(KEY, 7, 42)]
        agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
        unacknowledged = agent.state.tasks[KEY].stream.unacknowledged
        assert [update.sequence for update in unacknowledged] == [3]


def test_a_repeated_report_is_restored_once() -> None:
    records = [*records_of(agent_with_running_task().state), rec.StatusReported(RUNNING)]
    state, _ = recover(records, RULES, INFO)
    assert list(state.tasks[KEY].stream.unacknowledged) == [STARTING, RUNNING]
    assert state.tasks[KEY].holds_resources


def test_a_repeated_record_does_not_revive_a_forgotten_task() -> None:
    state, _ = recover(
        [rec.AgentRegistered(AGENT), rec.TasksForgotten(((KEY, 7),)), accepted()], RULES, INFO
    )
    assert not state.tasks
