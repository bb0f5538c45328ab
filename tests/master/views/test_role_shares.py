"""Sums by role of what tasks and executors use, with their ports."""

import pytest
from msgspec.structs import replace

from master.registry.records import TaskRecord
from master.registry.state import RegistryState
from master.views.registry_view import take_view
from master.views.role_shares import (
    ports_by_role,
    shares_of_offers,
    shares_of_tasks,
    tasks_by_agent,
)
from tests.master.led_cluster import AGENT, FRAMEWORK, a_cluster_with_agent_and_framework, a_task
from trimast.model.command import CommandInfo
from trimast.model.executor import ExecutorInfo
from trimast.model.ids import ExecutorId, TaskId
from trimast.model.resource_kind import Kind
from trimast.model.resources import Resources
from trimast.model.task_lifecycle import TaskState

CORE = Resources.of({"cpus": 1000})


def a_record(name: str, role: str, resources: Resources = CORE) -> TaskRecord:
    info = replace(a_task(), task_id=TaskId(name), resources=resources)
    return TaskRecord(FRAMEWORK, info, 1, 0, role=role)


def with_executor(record: TaskRecord) -> TaskRecord:
    executor = ExecutorInfo(ExecutorId("e"), command=CommandInfo("e"), resources=CORE)
    return replace(record, info=replace(record.info, executor=executor))


def test_the_resources_of_a_role_include_ports() -> None:
    port = Resources.of({"cpus": 1000}, {"ports": [(31000, 31001)]})
    tasks = [a_record("a", "web"), a_record("b", "web", port), a_record("c", "db")]
    both = Resources.of({"cpus": 2000}, {"ports": [(31000, 31001)]})
    assert shares_of_tasks(RegistryState(), tasks) == {"web": both, "db": CORE}


def test_an_executor_counts_once_and_an_ended_task_not_at_all() -> None:
    tasks = [with_executor(a_record("a", "web")), with_executor(a_record("b", "web"))]
    ended = replace(a_record("c", "web"), state=TaskState.FINISHED)
    assert shares_of_tasks(RegistryState(), [*tasks, ended]) == {"web": CORE.times(3)}


def test_tasks_and_offers_are_found_by_agent() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.next_offer()
    view = take_view(cluster.leader.state)
    with pytest.raises(StopIteration) as stop:
        next(tasks_by_agent(view))
    assert stop.value.value == {AGENT: view.tasks}
    assert shares_of_offers(view.offers) == {"*": view.offers[0].resources}


def test_ports_are_counted_for_a_role_and_those_above() -> None:
    cluster = a_cluster_with_agent_and_framework()
    view = take_view(cluster.leader.state)
    ports = Resources.of({}, {"ports": [(31000, 31001), (31005, 31005)]})
    view.tasks[:] = [a_record("a", "eng/web", ports), a_record("b", "eng", ports)]
    with pytest.raises(StopIteration) as stop:
        next(ports_by_role(view))
    assert stop.value.value.used == {"eng/web": 3, "eng": 6}


def test_ports_of_executors_and_of_reservations_are_counted() -> None:
    def reserved(first: int, last: int) -> Resources:
        return Resources.of({}, {Kind("ports", "web").text: [(first, last)]})

    view = take_view(a_cluster_with_agent_and_framework().leader.state)
    executor = ExecutorInfo(ExecutorId("e"), command=CommandInfo("e"), resources=reserved(1, 1))
    tasks = [a_record(name, "web", reserved(port, port)) for name, port in (("a", 2), ("b", 3))]
    view.tasks[:] = [replace(each, info=replace(each.info, executor=executor)) for each in tasks]
    view.reserved[AGENT] = reserved(1, 8)
    with pytest.raises(StopIteration) as stop:
        next(ports_by_role(view))
    ports = stop.value.value
    assert (ports.used, ports.reserved, ports.idle) == ({"web": 3}, {"web": 8}, {"web": 5})
