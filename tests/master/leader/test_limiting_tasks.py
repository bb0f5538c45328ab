"""A client that never acknowledges the end of its tasks cannot fill the memory of the masters."""

import pytest
from msgspec.structs import replace

from master.leader.events import CommandRequested, FrameworkSubscribed, ReportAcknowledged
from master.leader.settings import LeaderSettings
from master.presence.frameworks import StreamId
from master.registry.access.identities import GrantAccess
from tests.master.led_cluster import (
    FRAMEWORK,
    FRAMEWORK_INFO,
    LedCluster,
    a_report,
    a_task,
    updates_in,
)
from tests.master.registry.access.commands import FOUND
from trimast.model.access import Grant, Level
from trimast.model.ids import FrameworkId, TaskId
from trimast.model.status_update import StatusUpdate
from trimast.model.task_lifecycle import TaskState

MIB = 1024 * 1024


def a_cluster(level: Level = Level.DEVELOPER, *, is_enrolled: bool = True) -> LedCluster:
    cluster = LedCluster(settings=LeaderSettings(client_task_bytes_max=MIB))
    cluster.feed(CommandRequested(1, FOUND))
    cluster.feed(CommandRequested(1, GrantAccess("c2", Grant(level))))
    cluster.agent_connects()
    info = replace(FRAMEWORK_INFO, principal="c2")
    for number, framework_id in enumerate((FRAMEWORK, FrameworkId("f2")), 1):
        cluster.feed(
            FrameworkSubscribed(
                StreamId(number), framework_id, info, by="c2", is_enrolled=is_enrolled
            )
        )
    return cluster


def launch(cluster: LedCluster, name: str, data: bytes = b"") -> list[StatusUpdate]:
    """By the framework that is offered the agent next. Returns the answers."""
    *_, offer = cluster.offers_within(1_000)
    stream = cluster.leader.state.frameworks.stream_of[offer.framework_id]
    task = replace(a_task(TaskId(name)), data=data)
    return updates_in(cluster.accept(task, offers=[offer.offer_id], stream_id=stream.stream_id))


def end_with_data(cluster: LedCluster, name: str) -> StatusUpdate:
    [task] = [each for each in cluster.registry.tasks.values() if each.info.task_id == name]
    ended = a_report(TaskState.FINISHED, 1, fence=task.fence, task_id=TaskId(name))
    ended = replace(ended, framework_id=task.framework_id, data=bytes(2 * MIB))
    cluster.report(ended)
    return ended


def test_launches_wait_until_status_updates_are_acknowledged() -> None:
    cluster = a_cluster()
    assert launch(cluster, "large") == []
    ended = end_with_data(cluster, "large")
    [answer] = launch(cluster, "next")
    assert answer.state is TaskState.DROPPED
    assert answer.message == (
        "Task launched while tasks of c2 take 2 MiB on each master, and 1 are allowed: kill some,"
        " or acknowledge their status updates"
    )
    stream = cluster.leader.state.frameworks.stream_of[ended.framework_id]
    cluster.feed(ReportAcknowledged(stream.stream_id, ended.task_id, ended.uuid))
    assert launch(cluster, "next") == []


def test_running_tasks_count_until_they_end() -> None:
    cluster = a_cluster()
    assert launch(cluster, "large", data=bytes(2 * MIB)) == []
    assert len(launch(cluster, "next")) == 1


@pytest.mark.parametrize("level", [Level.DEVELOPER, Level.OPERATOR])
def test_the_limit_does_not_hold_for_operators_and_unknown_clients(level: Level) -> None:
    cluster = a_cluster(level, is_enrolled=level is Level.OPERATOR)
    assert launch(cluster, "large", data=bytes(2 * MIB)) == []
    assert launch(cluster, "next") == []
