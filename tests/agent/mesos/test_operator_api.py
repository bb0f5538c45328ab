"""Responses of an agent's operator API, in JSON and protobuf."""

import asyncio
import os
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from tests.harness.agent.http_routes import giving_way
from tests.harness.agent.one_agent import (
    AGENT,
    FRAMEWORK,
    KEY,
    agent_with_running_task,
    new_agent,
    on_disk,
    run_order,
    said,
    uuid,
)
from tests.harness.agent.one_executor import EXECUTOR, WHO, agent_with_executor, run_by
from tests.harness.agent.packs import create_reader
from tests.harness.callers import authenticate_as
from trimast.agent.core.container_ids import container_id
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.events import ProcessExited
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Phase
from trimast.agent.mesos.file_calls import FileCalls
from trimast.agent.mesos.metrics import MetricsSnapshot
from trimast.agent.mesos.nested_calls import NestedCalls
from trimast.agent.mesos.nested_containers import NestedContainers, Parents
from trimast.agent.mesos.operator_api import (
    OperatorApi,
    fill_containers,
    fill_executors,
    fill_frameworks,
    fill_state,
    fill_tasks,
)
from trimast.agent.packs.files import PathLookup
from trimast.agent.runtime.exec import ExecProcesses
from trimast.agent.runtime.terminals import Terminals
from trimast.agent.runtime.usage import TaskUsage
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.auth.principal import ANYBODY
from trimast.mesos.calls import Steps
from trimast.model.agent_link import ReportsTaken
from trimast.model.command import CommandInfo
from trimast.model.ids import FrameworkId, LaunchId, TaskId, TaskKey
from trimast.model.task import DiscoveryInfo, Visibility
from trimast.net.server.http_server import HttpServer, new_application
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.agent import agent_pb2

JSON = "application/json"
USED = TaskUsage(1.5, 0.5, 0.25, 100, 400, 200, 300, 3, 5.0)
RUN = "slaves/agent-1/frameworks/f/executors/t/runs/7"


async def used() -> dict[LaunchId, TaskUsage]:
    return {LaunchId(KEY, 7): USED}


def ask(
    body: Any, agent: Agent | None = None, root: Path | None = None, **more: Any
) -> tuple[int, str, Any]:
    """Returns status, content type, and the response as a document or bytes."""
    state = (agent or agent_with_running_task()).state
    state.endpoint = more.pop("endpoint", "127.0.0.1:5051")
    place = root or Path("/w")
    boxes = Sandboxes(place / "slaves")
    if root is not None:
        (boxes.create(AGENT, KEY, 7) / "out").write_bytes(b"0123456789")
    files = FileCalls(PathLookup(create_reader(boxes), place))
    nested = NestedContainers(ExecProcesses(lambda message: None, Path(os.devnull)), print)
    parents = Parents(state, boxes, lambda key, fence: False)
    api = OperatorApi(
        state,
        flags={"work_dir": "/w"},
        metrics=MetricsSnapshot(
            state, Path("/"), CollectorRegistry(), sandbox_age_max_s=60.0, now_s=lambda: 3.0
        ).take,
        renderer=giving_way(),
        usage=used,
        files=files,
        nested=nested,
        nested_calls=NestedCalls(nested, parents, Terminals(place), is_allowed=True),
    )
    app = new_application()
    authenticate_as(app, ANYBODY)
    api.mount(app)

    async def main() -> tuple[int, str, Any]:
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        path = more.pop("path", "/api/v1")
        sent = {"data": body} if isinstance(body, bytes) else {"json": body}
        try:
            async with (
                aiohttp.ClientSession() as session,
                session.request(
                    more.pop("method", "POST"), f"http://{server.address}{path}", **sent, **more
                ) as response,
            ):
                kind = response.headers.get("Content-Type", "")
                document = await response.json() if kind == JSON else await response.read()
                return response.status, kind, document
        finally:
            await server.stop()

    return asyncio.run(main())


def got(kind: str, agent: Agent | None = None, **more: Any) -> Any:
    status, content_type, response = ask({"type": kind, **more}, agent)
    assert (status, content_type, response["type"]) == (200, JSON, kind)
    return response.get(kind.lower())


def test_simple_queries_are_answered() -> None:
    assert got("GET_HEALTH") == {"healthy": True}
    assert got("GET_VERSION")["version_info"]["version"] == "1.11.0"
    assert got("GET_FLAGS") == {"flags": [{"name": "work_dir", "value": "/w"}]}
    assert got("GET_OPERATIONS") == got("GET_RESOURCE_PROVIDERS") == {}
    assert got("GET_LOGGING_LEVEL") == {"level": 0}
    agent = got("GET_AGENT")["agent_info"]
    assert (agent["id"], agent["hostname"], agent["port"]) == ({"value": "agent-1"}, "host", 5051)


def test_metrics_have_the_names_of_mesos() -> None:
    metrics = {each["name"]: each["value"] for each in got("GET_METRICS")["metrics"]}
    assert metrics["slave/tasks_running"] == metrics["slave/registered"] == 1.0
    assert (metrics["slave/tasks_finished"], metrics["slave/uptime_secs"]) == (0.0, 0.0)
    assert metrics["slave/cpus_total"] == 4.0
    assert metrics["slave/cpus_used"] == 0.1
    assert metrics["slave/cpus_percent"] == pytest.approx(0.025)


def test_an_agent_without_tasks_says_so() -> None:
    state = got("GET_STATE", new_agent())
    assert set(state) == {"get_tasks", "get_executors", "get_frameworks"}
    assert not any(items for lists in state.values() for items in lists.values())
    assert {name: got(name.upper(), new_agent()) for name in state} == state
    assert got("GET_CONTAINERS", new_agent()) is None


def test_a_command_task_has_an_executor_that_is_called_after_it() -> None:
    state = got("GET_STATE")
    [task] = state["get_tasks"]["launched_tasks"]
    assert (task["task_id"], task["state"]) == ({"value": "t"}, "TASK_RUNNING")
    assert [status["state"] for status in task["statuses"]] == ["TASK_STARTING", "TASK_RUNNING"]
    [executor] = state["get_executors"]["executors"]
    info = executor["executor_info"]
    assert (info["executor_id"], info["source"]) == ({"value": "t"}, "t")
    [framework] = state["get_frameworks"]["frameworks"]
    assert framework["framework_info"]["id"] == {"value": "f"}
    assert got("GET_TASKS") == state["get_tasks"]
    assert got("GET_EXECUTORS") == state["get_executors"]
    assert got("GET_FRAMEWORKS") == state["get_frameworks"]


def test_an_executor_is_shown_as_its_framework_described_it() -> None:
    agent = agent_with_executor()
    [executor] = got("GET_EXECUTORS", agent)["executors"]
    info = executor["executor_info"]
    assert info["executor_id"] == {"value": EXECUTOR.executor_id}
    assert info["framework_id"] == {"value": "f"}
    [task] = got("GET_TASKS", agent)["launched_tasks"]
    assert task["executor_id"] == {"value": EXECUTOR.executor_id}
    [container] = got("GET_CONTAINERS", agent)["containers"]
    assert container["executor_id"] == {"value": EXECUTOR.executor_id}


def test_containers_are_listed_with_their_usage() -> None:
    [container] = got("GET_CONTAINERS", get_containers={"show_nested": True})["containers"]
    name = {"value": container_id(KEY, 7)}
    assert container["container_id"] == container["container_status"]["container_id"] == name
    assert container["container_status"]["executor_pid"] == 42
    figures = container["resource_statistics"]
    assert (figures["timestamp"], figures["mem_rss_bytes"]) == (5.0, 100)


def test_files_are_listed_and_read(tmp_path: Path) -> None:
    run = f"{tmp_path}/{RUN}"

    def file_call(kind: str, **body: Any) -> tuple[int, Any]:
        root = tmp_path / f"{kind}{len(list(tmp_path.iterdir()))}"
        root.mkdir()
        body = {name: str(value).replace(run, f"{root}/{RUN}") for name, value in body.items()}
        status, _, response = ask({"type": kind, kind.lower(): body}, root=root)
        return status, response[kind.lower()] if status == 200 else response

    status, response = file_call("LIST_FILES", path=run)
    [info] = response["file_infos"]
    assert (status, info["size"], info["mode"]) == (200, 10, 0o100644)
    assert info["path"].endswith("/out")
    whole = file_call("READ_FILE", path=f"{run}/out", offset=0)
    assert whole == (200, {"size": 10, "data": "MDEyMzQ1Njc4OQ=="})
    assert file_call("READ_FILE", path=f"{run}/out", offset=8, length=1)[1]["data"] == "OA=="
    assert file_call("READ_FILE", path=f"{run}/out", offset=99)[1] == {"size": 10, "data": ""}
    assert file_call("READ_FILE", path=f"{run}/none", offset=0)[0] == 404
    assert file_call("READ_FILE", path="/etc/passwd", offset=0)[0] == 404
    assert file_call("READ_FILE", path=run, offset=0)[0] == 400


def test_protobuf_is_answered_as_protobuf() -> None:
    call = agent_pb2.Call(type=agent_pb2.Call.GET_STATE).SerializeToString()
    headers = {"Content-Type": "application/x-protobuf", "Accept": "application/x-protobuf"}
    status, content_type, response = ask(call, headers=headers)
    assert (status, content_type) == (200, "application/x-protobuf")
    message = agent_pb2.Response.FromString(response)
    assert message.type == agent_pb2.Response.GET_STATE
    assert message.get_state.get_tasks.launched_tasks[0].task_id.value == "t"


@pytest.mark.parametrize("path", ["/api/v1", "/slave(1)/api/v1", "/api/v1/", "/slave(1)/api/v1/"])
def test_the_api_has_several_paths(path: str) -> None:
    assert ask({"type": "GET_HEALTH"}, path=path)[0] == 200


@pytest.mark.parametrize(
    ("body", "more", "status", "text"),
    [
        ({"type": "GET_HEALTH"}, {"endpoint": ""}, 503, "has not finished recovery"),
        (b"", {"method": "GET"}, 405, "Expecting one of"),
        ({}, {}, 400, "Expecting 'type' to be present"),
        ({"type": "READ_FILE"}, {}, 400, "Expecting 'read_file' to be present"),
        ({"type": "READ_FILE", "read_file": {"path": "/x"}}, {}, 400, "offset"),
        ({"type": "PRUNE_IMAGES", "prune_images": {}}, {}, 501, "PRUNE_IMAGES calls are not"),
        ({"type": "UNKNOWN"}, {}, 501, "UNKNOWN calls are not supported"),
        ({"type": "GET_HEALTH"}, {"headers": {"Accept": "application/recordio"}}, 406, "Accept"),
        (
            {"type": "ATTACH_CONTAINER_INPUT", "attach_container_input": {"type": "CONTAINER_ID"}},
            {},
            415,
            "application/recordio",
        ),
    ],
)
def test_errors_have_the_text_of_mesos(
    body: Any, more: dict[str, Any], status: int, text: str
) -> None:
    found, _, response = ask(body, **more)
    assert (found, text in response.decode()) == (status, True), response


Response = agent_pb2.Response
QUEUED = TaskKey(FRAMEWORK, TaskId("queued"))
PENDING = TaskKey(FrameworkId("other"), TaskId("pending"))


def filled(steps: Steps) -> int:
    """Returns the number of steps."""
    return sum(1 for _ in steps)


def state_of_many() -> AgentState:
    """With a task in an executor, a task queued for one, and a command task."""
    agent = agent_with_executor()
    said(agent, run_by(QUEUED))
    said(agent, run_order(PENDING))
    return agent.state


def test_tasks_are_listed_by_their_phase() -> None:
    state, tasks = state_of_many(), Response.GetTasks()
    assert filled(fill_tasks(state, tasks)) == 3
    assert [task.task_id.value for task in tasks.launched_tasks] == [KEY.task_id]
    assert [task.task_id.value for task in tasks.queued_tasks] == [QUEUED.task_id]
    assert [task.task_id.value for task in tasks.pending_tasks] == [PENDING.task_id]
    [pending] = tasks.pending_tasks
    assert not pending.HasField("executor_id")
    state.tasks[KEY].phase = Phase.ENDED
    tasks.Clear()
    filled(fill_tasks(state, tasks))
    assert [task.task_id.value for task in tasks.terminated_tasks] == [KEY.task_id]


def test_frameworks_are_described_as_they_came_with_their_tasks() -> None:
    state, frameworks = state_of_many(), Response.GetFrameworks()
    filled(fill_frameworks(state, frameworks))
    known, unknown = (each.framework_info for each in frameworks.frameworks)
    assert (known.id.value, known.name, known.checkpoint) == (FRAMEWORK, WHO.name, True)
    assert (unknown.id.value, unknown.name, unknown.user) == (PENDING.framework_id, "", "user")
    state.record_framework(PENDING.framework_id, replace(WHO, name="other"))
    frameworks.Clear()
    filled(fill_frameworks(state, frameworks))
    assert [each.framework_info.name for each in frameworks.frameworks] == [WHO.name, "other"]


def test_finished_work_is_listed_separately() -> None:
    agent, message = agent_with_running_task(), Response.GetState()
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    on_disk(agent)
    said(agent, ReportsTaken((uuid(1), uuid(2), uuid(3))))
    filled(fill_state(agent.state, message))
    assert not message.get_tasks.terminated_tasks
    [task] = message.get_tasks.completed_tasks
    states = [mesos_pb2.TASK_STARTING, mesos_pb2.TASK_RUNNING, mesos_pb2.TASK_FINISHED]
    assert [status.state for status in task.statuses] == states
    assert task.status_update_state == states[-1]
    assert len(message.get_executors.completed_executors) == 1
    assert len(message.get_frameworks.completed_frameworks) == 1


def test_an_executor_named_after_its_task_terminates_with_it() -> None:
    state, executors = agent_with_running_task().state, Response.GetExecutors()
    state.tasks[KEY].phase = Phase.ENDED
    filled(fill_executors(state, executors))
    assert not executors.executors
    [ended] = executors.completed_executors
    assert ended.executor_info.executor_id.value == KEY.task_id


def test_an_executor_named_after_its_task_has_its_discovery() -> None:
    state, executors = agent_with_running_task().state, Response.GetExecutors()
    task = state.tasks[KEY]
    assert task.info is not None
    task.info = replace(task.info, discovery=DiscoveryInfo(Visibility.CLUSTER, name="web"))
    filled(fill_executors(state, executors))
    assert [each.executor_info.discovery.name for each in executors.executors] == ["web"]


def test_the_state_contains_no_command_environment_or_data() -> None:
    secret = "hunter2"
    command = CommandInfo(f"serve {secret}", environment=(("TOKEN", secret),))
    agent = agent_with_executor()
    executor = agent.state.executors[EXECUTOR]
    info = replace(executor.metadata.info, command=command, data=secret.encode())
    executor.metadata = replace(executor.metadata, info=info)
    message = Response.GetState()
    filled(fill_state(agent.state, message))
    [listed] = message.get_executors.executors
    assert listed.executor_info.executor_id.value == EXECUTOR.executor_id
    assert secret.encode() not in message.SerializeToString()


def test_tasks_without_a_process_have_no_container() -> None:
    state, containers = state_of_many(), Response.GetContainers()
    filled(fill_containers(state, {}, containers, lambda parent: ()))
    [container] = containers.containers
    assert container.container_id.value == container_id(
        EXECUTOR.process_key, state.executors[EXECUTOR].fence
    )
    assert not container.HasField("resource_statistics")


def test_tasks_that_finish_between_two_steps_are_shown() -> None:
    def whole(*, goes: bool) -> Response.GetState:
        state, message = state_of_many(), Response.GetState()
        steps = fill_state(state, message)
        next(steps)
        if goes:
            state.tasks.clear()
            state.executors.clear()
        filled(steps)
        return message

    assert whole(goes=True) == whole(goes=False)


def test_the_parts_add_up_to_the_whole_state() -> None:
    state, whole = state_of_many(), Response.GetState()
    tasks, executors, frameworks = whole.get_tasks, whole.get_executors, whole.get_frameworks
    steps = filled(fill_state(state, whole))
    parts = Response.GetState()
    assert steps == sum(
        (
            filled(fill_tasks(state, parts.get_tasks)),
            filled(fill_executors(state, parts.get_executors)),
            filled(fill_frameworks(state, parts.get_frameworks)),
        )
    )
    assert (tasks, executors) == (parts.get_tasks, parts.get_executors)
    assert frameworks == parts.get_frameworks


def test_a_container_whose_task_finishes_between_two_steps_is_left_out() -> None:
    agent = agent_with_running_task()
    said(agent, run_order(PENDING))
    on_disk(agent)
    state, containers = agent.state, Response.GetContainers()
    state.tasks[PENDING].pid = 43
    steps = fill_containers(state, {}, containers, lambda parent: ())
    next(steps)
    state.tasks[PENDING].phase = Phase.ENDED
    state.tasks.clear()
    assert filled(steps) == 0
    assert [each.executor_id.value for each in containers.containers] == [KEY.task_id]
