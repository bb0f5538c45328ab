"""The details of one launch of a task."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.led_cluster import (
    FRAMEWORK,
    STREAM,
    TASK,
    a_cluster_with_agent_and_framework,
    a_report,
)
from trimast.auth.principal import ANYBODY, Principal, acting_for
from trimast.master.api.errors import ApiError
from trimast.master.api.frameworks.task_routes import EVENTS_MAX, TaskDetails, TaskRoutes
from trimast.master.leader.events import ReportAcknowledged
from trimast.master.registry.state import RegistryState
from trimast.master.views.events import LogEvent, Subject
from trimast.master.views.history import ClusterHistory
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.model.task_lifecycle import TaskState


def show(
    registry: RegistryState, history: ClusterHistory, fence: int = 0, caller: Principal = ANYBODY
) -> TaskDetails:
    call: Any = SimpleNamespace(registry=registry)
    with acting_for(caller):
        return asyncio.run(TaskRoutes(history).show_task(call, FRAMEWORK, TASK, fence=fence))


def test_each_launch_of_a_task_is_shown_by_its_fence() -> None:
    cluster = a_cluster_with_agent_and_framework()
    first = cluster.running_task()
    ended = a_report(TaskState.FINISHED, 2, fence=first)
    cluster.report(ended)
    for uuid in (a_report(TaskState.RUNNING, 1, fence=first).uuid, ended.uuid):
        cluster.feed(ReportAcknowledged(STREAM, TASK, uuid))
    second = cluster.running_task()
    history = ClusterHistory()
    for index, state in ((first, "staging"), (first + 1, "finished"), (second, "staging")):
        event = LogEvent(index, 0, Subject.TASK, TASK, state, framework_id=FRAMEWORK)
        history.ring.add(index, [event])

    def shown(fence: int) -> tuple[int, str, list[str]]:
        details = show(cluster.registry, history, fence)
        assert details.task is not None
        return details.task.fence, details.task.state, [event.state for event in details.events]

    assert shown(0) == shown(second) == (second, "running", ["staging"])
    assert shown(first) == (first, "finished", ["staging", "finished"])
    assert show(RegistryState(), history).task is None


def test_an_unknown_task_is_not_found() -> None:
    with pytest.raises(ApiError, match="no task"):
        show(RegistryState(), ClusterHistory())


def test_the_command_of_a_task_is_only_for_those_who_may_read_its_output() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    record = cluster.registry.frameworks[FRAMEWORK]
    mine = replace(record, info=replace(record.info, principal="ann"))
    cluster.registry.frameworks[FRAMEWORK] = mine

    def shown_to(name: str, level: Level) -> str:
        caller = Principal(IdentityKind.USER, name, Grant(level))
        return show(cluster.registry, ClusterHistory(), caller=caller).command

    assert shown_to("ann", Level.DEVELOPER) == shown_to("olga", Level.OPERATOR) == "true"
    assert shown_to("bob", Level.DEVELOPER) == shown_to("eve", Level.VIEWER) == ""


@pytest.mark.parametrize(("user", "may_read"), [("ann", True), ("bob", False)])
def test_an_attempt_without_a_record_belongs_to_the_owner_of_its_job(
    user: str, may_read: bool
) -> None:
    cluster, history = JobCluster(), ClusterHistory()
    name = cluster.submit()
    job = cluster.registry.jobs.records[name] = replace(cluster.job(), owner="ann")
    event = LogEvent(job.index + 1, 0, Subject.TASK, "job.0.0", "dropped", framework_id="jobs")
    history.ring.add(event.index, [event])
    call: Any = SimpleNamespace(registry=cluster.registry, user="")
    with acting_for(Principal(IdentityKind.USER, user, Grant(Level.DEVELOPER))):
        details = asyncio.run(TaskRoutes(history).show_task(call, "jobs", "job.0.0"))
    assert (details.task, details.may_read_output) == (None, may_read)


def test_an_instance_stands_for_its_latest_task() -> None:
    cluster = JobCluster()
    cluster.connect("a1")
    cluster.submit(name="web", retries=1)
    call: Any = SimpleNamespace(registry=cluster.registry, user="")

    def resolve(name: str) -> str:
        with acting_for(ANYBODY):
            details = asyncio.run(TaskRoutes(ClusterHistory()).show_task(call, "jobs", name))
        assert details.task is not None
        return details.task.id

    assert resolve("web.0") == "web.0.0"
    cluster.end("web.0.0", state=TaskState.FAILED, wait_ms=5_000)
    assert (resolve("web.0"), resolve("web.0.0")) == ("web.0.1", "web.0.0")
    cluster.end("web.0.1")
    assert resolve("web.0") == "web.0.1"
    with pytest.raises(ApiError):
        resolve("web.1")


@pytest.mark.parametrize("excess", [0, 3])
def test_omitted_events_are_counted(excess: int) -> None:
    history = ClusterHistory()
    for index in range(1, EVENTS_MAX + excess + 1):
        event = LogEvent(index, 0, Subject.TASK, TASK, "running", framework_id=FRAMEWORK)
        history.ring.add(index, [event])
    details = show(RegistryState(), history)
    assert (details.omitted_events, details.events[0].index) == (excess, excess + 1)
