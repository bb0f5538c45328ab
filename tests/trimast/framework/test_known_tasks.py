"""The driver's memory of its tasks, state by state."""

from typing import Final

import pytest
from msgspec.structs import replace

from tests.harness.clients.fake_master import AGENT, an_update, uuid
from trimast.framework.builders import command_task
from trimast.framework.known_tasks import LOSSES_MAX, KnownTasks, Verdict
from trimast.framework.launch import Launch
from trimast.model.ids import AgentId, OfferId, TaskId
from trimast.model.status_update import StatusUpdate
from trimast.model.task_lifecycle import TERMINAL_STATES, TaskState

T1, T2 = TaskId("t1"), TaskId("t2")
UNKNOWN: Final[StatusUpdate] = an_update(T1, TaskState.UNKNOWN)


def launched(*task_ids: TaskId, remembered_max: int = 100, launches_max: int = 9) -> KnownTasks:
    tasks = KnownTasks(remembered_max, launches_max)
    if task_ids:
        tasks.launched(a_launch(*task_ids), 1)
    return tasks


def a_launch(*task_ids: TaskId) -> Launch:
    return Launch((OfferId("o1"),), AGENT, tuple(command_task(each, "true") for each in task_ids))


@pytest.mark.parametrize("end", sorted(TERMINAL_STATES | {TaskState.UNKNOWN}))
def test_each_task_finishes_once(end: TaskState) -> None:
    tasks = launched(T1)
    assert tasks.take(an_update(T1, end, uuid(1)), 1) is Verdict.DELIVER
    for again in TERMINAL_STATES:
        assert tasks.take(an_update(T1, again), 2) is Verdict.KNOWN
    assert tasks.open_ids == ()


def test_a_task_reported_as_lost_may_run_again() -> None:
    tasks = launched(T1, T2)
    tasks.take(an_update(T1, TaskState.LOST, uuid(1)), 1)
    tasks.take(an_update(T2, TaskState.FINISHED, uuid(2)), 1)
    assert tasks.take(an_update(T1, TaskState.RUNNING), 1) is Verdict.DELIVER
    assert tasks.take(an_update(T2, TaskState.RUNNING), 1) is Verdict.KNOWN
    assert tasks.open_ids == (T1,)


def test_a_response_without_a_change_is_not_reported() -> None:
    tasks = launched(T1)
    tasks.take(an_update(T1, TaskState.RUNNING, uuid(1)), 1)
    tasks.begin_reconciliation()
    assert tasks.unanswered() == [T1]
    assert tasks.take(an_update(T1, TaskState.RUNNING), 2) is Verdict.KNOWN
    assert tasks.unanswered() == []


def test_a_requested_response_is_always_reported() -> None:
    tasks = launched(T1)
    tasks.take(an_update(T1, TaskState.FINISHED, uuid(1)), 1)
    tasks.record_query([T1, T2])
    tasks.begin_reconciliation()
    assert tasks.unanswered() == [T1, T2]
    assert tasks.take(an_update(T1, TaskState.GONE), 2) is Verdict.DELIVER
    assert tasks.take(an_update(T1, TaskState.GONE), 2) is Verdict.KNOWN


def test_a_kill_is_repeated_until_the_task_has_finished() -> None:
    tasks = launched(T1)
    tasks.kill(T1, 500)
    assert tasks.kills == {T1: 500}
    tasks.take(an_update(T1, TaskState.KILLED, uuid(1)), 1)
    assert tasks.kills == {}
    tasks.kill(T1, None)
    assert tasks.kills == {}


def test_a_launch_is_lost_if_a_later_leader_does_not_know_its_task() -> None:
    tasks = launched(T1, T2)
    assert tasks.take(UNKNOWN, 1) is Verdict.KNOWN, "the leader has answered before the launch"
    assert tasks.take(UNKNOWN, 2) is Verdict.LAUNCH_LOST
    assert tasks.launch_of(T1) == a_launch(T1)
    tasks.sent(a_launch(T1), 2)
    assert tasks.take(UNKNOWN, 2) is Verdict.KNOWN
    assert tasks.open_ids == (T1, T2)


def test_for_a_simple_framework_an_unknown_task_is_lost_on_no_agent() -> None:
    tasks = launched(T1)
    lost = an_update(T1, TaskState.LOST)
    assert tasks.take(replace(lost, agent_id=AgentId("")), 2) is Verdict.LAUNCH_LOST
    assert tasks.take(lost, 2) is Verdict.DELIVER


def test_a_task_with_an_update_is_never_launched_again() -> None:
    for update in (an_update(T1, TaskState.STAGING), an_update(T1, TaskState.RUNNING, uuid(1))):
        tasks = launched(T1)
        tasks.take(update, 2)
        assert tasks.launch_of(T1) is None
        assert tasks.take(UNKNOWN, 3) is Verdict.DELIVER


def test_leaders_are_asked_about_a_launch_until_it_has_an_update() -> None:
    tasks = launched(T1, T2)
    tasks.take(an_update(T2, TaskState.RUNNING, uuid(1)), 1)
    tasks.begin_reconciliation()
    tasks.confirmed([T1, T2])
    assert tasks.unanswered() == [T1]
    tasks.take(an_update(T1, TaskState.STAGING), 2)
    assert tasks.unanswered() == []


def test_a_launch_that_several_leaders_have_lost_is_left_to_the_scheduler() -> None:
    tasks = launched(T1)
    streams = range(2, LOSSES_MAX + 3)
    verdicts = [tasks.take(UNKNOWN, stream) for stream in streams]
    assert verdicts == [Verdict.LAUNCH_LOST] * LOSSES_MAX + [Verdict.DELIVER]


def test_the_number_of_kept_launches_is_limited() -> None:
    tasks = launched(T1, T2, launches_max=1)
    assert tasks.take(UNKNOWN, 2) is Verdict.DELIVER
    assert tasks.take(replace(UNKNOWN, task_id=T2), 2) is Verdict.LAUNCH_LOST


def test_the_memory_of_updates_is_limited() -> None:
    tasks = launched(T1, remembered_max=2)
    for number in (1, 2, 3):
        tasks.take(an_update(T1, TaskState.RUNNING, uuid(number)), 1)
    assert tasks.take(an_update(T1, TaskState.RUNNING, uuid(3)), 1) is Verdict.DUPLICATE
    assert tasks.take(an_update(T1, TaskState.RUNNING, uuid(1)), 1) is Verdict.DELIVER
