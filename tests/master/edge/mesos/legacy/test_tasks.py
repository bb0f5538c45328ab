"""Tasks as in `/tasks` and `/state`."""

import dataclasses

import pytest
from msgspec.structs import replace

from master.edge.mesos.legacy.tasks import (
    TaskQuery,
    executor_documents,
    selected_tasks,
    task_document,
)
from master.registry.records import TaskRecord
from master.views.registry_view import RegistryView, take_view
from tests.master.led_cluster import (
    FRAMEWORK,
    ONE_CORE,
    TASK,
    a_cluster_with_agent_and_framework,
    a_task,
)
from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.container_status import ContainerStatus
from trimast.model.discovery import DiscoveryInfo, NamedPort, Visibility
from trimast.model.executor import ExecutorInfo
from trimast.model.ids import ExecutorId, FrameworkId, TaskId
from trimast.model.task import TaskInfo


def a_view(task: TaskInfo | None = None) -> RegistryView:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task(task)
    return take_view(cluster.leader.state)


def test_a_command_task_has_all_required_fields() -> None:
    view = a_view()
    [task] = view.tasks
    assert task_document(view, task) == {
        "id": "t1",
        "name": "test",
        "framework_id": "f1",
        "executor_id": "",
        "slave_id": "a1",
        "state": "TASK_RUNNING",
        "resources": {"cpus": 1.0, "gpus": 0.0, "mem": 512.0, "disk": 0.0},
        "role": "*",
        "statuses": [{"state": "TASK_RUNNING", "timestamp": 0.005}],
    }


def test_optional_fields_of_a_task_are_shown() -> None:
    check = HealthCheck(Check(Probe(ProbeKind.TCP, port=80)))
    task = replace(
        a_task(),
        labels=(("k", "v"),),
        health_check=check,
        limits=(("cpus", None), ("mem", 600_000)),
        command=CommandInfo("true", user="web"),
        discovery=DiscoveryInfo(Visibility.CLUSTER, "web", ports=(NamedPort(80, "http", "tcp"),)),
    )
    view = a_view(task)
    document = task_document(view, view.tasks[0])
    assert document["labels"] == [{"key": "k", "value": "v"}]
    assert document["health_check"]["type"] == "TCP"
    assert document["limits"] == {"cpus": "Infinity", "mem": 600.0}
    assert document["user"] == "web"
    assert document["discovery"] == {
        "visibility": "CLUSTER",
        "name": "web",
        "ports": {"ports": [{"number": 80, "name": "http", "protocol": "tcp"}]},
    }


def test_a_status_has_the_whole_container_status() -> None:
    view = a_view()
    [record] = view.tasks
    assert record.latest is not None
    container = ContainerStatus("7-ab", pid=42, ip_address="10.0.0.7")
    latest = replace(record.latest, container=container)
    [status] = task_document(view, replace(record, reports=(), latest=latest))["statuses"]
    assert status["container_status"] == {
        "container_id": {"value": "7-ab"},
        "network_infos": [{"ip_addresses": [{"protocol": "IPv4", "ip_address": "10.0.0.7"}]}],
    }


def test_an_executor_is_listed_once_for_all_its_tasks() -> None:
    executor = ExecutorInfo(ExecutorId("e1"), command=CommandInfo("./run"), name="mine")
    task = replace(a_task(resources=ONE_CORE), executor=executor)
    view = a_view()
    records = [replace(r, info=task) for r in view.tasks * 2]
    [document] = executor_documents(view, records)
    assert (document["executor_id"], document["slave_id"]) == ("e1", "a1")
    assert task_document(view, records[0])["executor_id"] == "e1"


def a_record(view: RegistryView, number: int, framework_id: str = "f1") -> TaskRecord:
    [record] = view.tasks
    info = replace(record.info, task_id=TaskId(f"t{number}"))
    return replace(
        record,
        framework_id=FrameworkId(framework_id),
        info=info,
        fence=number,
        launched_at_ms=number,
    )


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        (TaskQuery(), ["t5", "t4", "t3", "t2", "t1"]),
        (TaskQuery(oldest_first=True, limit=2), ["t1", "t2"]),
        (TaskQuery(limit=2, offset=1), ["t4", "t3"]),
        (TaskQuery(limit=None, offset=4), ["t1"]),
        (TaskQuery(limit=0), []),
        (TaskQuery(framework_id=FrameworkId("f2")), ["t5"]),
        (TaskQuery(task_id=TASK), ["t1"]),
        (TaskQuery(task_id=TaskId("t9")), []),
    ],
)
def test_tasks_are_selected_newest_first(query: TaskQuery, expected: list[str]) -> None:
    view = a_view()
    view = dataclasses.replace(
        view,
        tasks=[a_record(view, 3), a_record(view, 4), a_record(view, 5, "f2")],
        completed_tasks=[a_record(view, 1, FRAMEWORK), a_record(view, 2)],
    )
    assert [task.info.task_id for task in selected_tasks(view, query)] == expected
