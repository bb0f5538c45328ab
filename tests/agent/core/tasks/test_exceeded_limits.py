"""Tasks that exceed their disk are killed, and fail for that reason."""

from tests.harness.agent.one_agent import KEY, OTHER, agent_with_running_task, records_in, said
from trimast.agent.core.effects import KillProcess
from trimast.agent.core.events import DiskExceeded, KillTasks, ProcessExited
from trimast.agent.core.log_effects import LogTaskFinished
from trimast.agent.core.records import StatusReported
from trimast.agent.core.tasks.exceeded_limits import disk_limitation
from trimast.agent.core.tasks.task import OverDisk
from trimast.model.agent_link import KillTask
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

MIB = 1024 * 1024
EXCEEDED = DiskExceeded(KEY, 7, OverDisk(5 * MIB, 4 * MIB))
KILLED = ProcessExited(KEY, 7, None, 9)


def test_a_task_that_exceeds_its_disk_is_killed_and_its_final_status_has_the_reason() -> None:
    agent = agent_with_running_task()
    assert agent.handle(EXCEEDED, 0) == [KillProcess(KEY, 7)]
    effects = agent.handle(KILLED, 0)
    message = "Disk usage (5.0MB) exceeds quota (4.0MB)"
    why = StatusReason.CONTAINER_LIMITATION_DISK
    assert effects[0] == LogTaskFinished(KEY, 7, TaskState.FAILED, message, why)
    [record] = records_in(effects)
    assert isinstance(record, StatusReported)
    assert record.update.reason is why
    assert record.update.limitation == disk_limitation(EXCEEDED.over)


def test_a_task_is_killed_only_once() -> None:
    agent = agent_with_running_task()
    agent.handle(EXCEEDED, 0)
    assert agent.handle(EXCEEDED, 1) == []


def test_a_task_that_was_being_killed_is_reported_as_killed() -> None:
    agent = agent_with_running_task()
    said(agent, KillTasks((KillTask(*KEY, None),)))
    agent.handle(EXCEEDED, 0)
    [note] = (e for e in agent.handle(KILLED, 0) if isinstance(e, LogTaskFinished))
    assert note.state is TaskState.KILLED


def test_a_late_measurement_is_ignored() -> None:
    agent = agent_with_running_task()
    assert agent.handle(DiskExceeded(OTHER, 7, EXCEEDED.over), 0) == []
    assert agent.handle(DiskExceeded(KEY, 6, EXCEEDED.over), 0) == []
    agent.handle(KILLED, 0)
    assert agent.handle(EXCEEDED, 0) == []
