"""Endpoints of an agent that Mesos had before its v1 API."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from tests.harness.agent.http_routes import giving_way, showing
from tests.harness.agent.one_agent import (
    ADDRESS,
    KEY,
    agent_with_running_task,
    new_agent,
    on_disk,
    run_order,
    said,
    uuid,
    welcomed_agent,
)
from tests.harness.agent.one_executor import agent_with_executor
from trimast.agent.core.container_ids import container_id
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.events import ProcessExited
from trimast.agent.core.tasks.task import Phase
from trimast.agent.mesos.legacy_routes import add_legacy_routes
from trimast.agent.mesos.metrics import MetricsSnapshot
from trimast.model.agent_link import ReportsTaken
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.resources import Resources


def get(
    path: str, agent: Agent | None = None, meanwhile: Callable[[], None] = lambda: None
) -> tuple[int, dict[str, str], Any]:
    """`meanwhile` is called after the page has started."""
    state = (agent or agent_with_running_task()).state
    state.endpoint = "10.0.0.1:5051"

    def own_state() -> dict[str, Any]:
        asyncio.get_running_loop().call_soon(meanwhile)
        return {"epoch": 3, "version": "mine"}

    def add(app: web.Application) -> None:
        add_legacy_routes(
            app,
            state,
            flags={"work_dir": "/w", "long": "x" * 2000},
            metrics=MetricsSnapshot(
                state, Path("/"), CollectorRegistry(), sandbox_age_max_s=60.0, now_s=lambda: 1.0
            ).take,
            renderer=giving_way(),
            directory=lambda holding: f"/w/{holding.fence}",
            start_s=9.5,
            master_host=lambda: "10.0.0.9",
            own_state=own_state,
        )

    async def main() -> tuple[int, dict[str, str], Any]:
        async with showing(add) as get, get(path) as response:
            is_json = response.content_type == "application/json"
            document = await response.json() if is_json else await response.text()
            return response.status, dict(response.headers), document

    return asyncio.run(main())


@pytest.mark.parametrize(
    "path",
    ["/state", "/state/", "/state.json", "/slave(1)/state", "/slave(1)/state.json", "/state/more"],
)
def test_the_state_is_shown_at_many_paths(path: str) -> None:
    status, _, state = get(path)
    assert (status, state["id"], state["pid"]) == (200, "agent-1", "slave(1)@10.0.0.1:5051")


def test_the_state_is_flat_json() -> None:
    _, _, state = get("/state")
    assert state["resources"] == {"cpus": 4.0, "gpus": 0, "mem": 0, "disk": 0}
    assert state["unreserved_resources"] == state["resources"]
    assert state["reserved_resources"] == {}
    assert state["master_hostname"] == "10.0.0.9"
    assert (state["version"], state["epoch"], state["start_time"]) == ("1.11.0", 3, 9.5)
    [framework] = state["frameworks"]
    [executor] = framework["executors"]
    assert (executor["id"], executor["source"]) == ("t", "t")
    assert (executor["container"], executor["directory"]) == (container_id(KEY, 7), "/w/7")
    [task] = executor["tasks"]
    assert (task["id"], task["executor_id"], task["state"]) == ("t", "", "TASK_RUNNING")
    assert (task["slave_id"], task["role"]) == (state["id"], "")
    assert task["statuses"][1]["container_status"] == {
        "container_id": {"value": container_id(KEY, 7)},
        "network_infos": [{"ip_addresses": [{"protocol": "IPv4", "ip_address": ADDRESS}]}],
    }


def test_a_streamed_state_is_valid_compact_json() -> None:
    for agent in (agent_with_running_task(), agent_with_executor(), new_agent()):
        text = get("/state?jsonp=f", agent)[2]
        assert text == f"f({json.dumps(json.loads(text[2:-2]), separators=(',', ':'))});"


def test_tasks_that_finish_while_the_state_is_written_are_listed_once() -> None:
    agent = welcomed_agent()
    keys = [TaskKey(FrameworkId(f"f{number % 3}"), TaskId(f"t{number}")) for number in range(30)]
    for key in keys:
        said(agent, run_order(key))
    held = agent.state.tasks

    def all_go() -> None:
        for task in held.values():
            task.phase = Phase.ENDED
        held.clear()

    status, _, state = get("/state", agent, all_go)
    assert (status, len(held)) == (200, 0)
    executors = [
        executor["id"]
        for framework in state["frameworks"]
        for executor in [*framework["executors"], *framework["completed_executors"]]
    ]
    assert sorted(executors) == sorted(key.task_id for key in keys)


def test_a_failed_task_is_listed_with_its_sandbox_after_masters_know_its_final_status() -> None:
    agent = agent_with_running_task()
    agent.handle(ProcessExited(KEY, 7, 3, None), 0)
    on_disk(agent)
    said(agent, ReportsTaken((uuid(1), uuid(2), uuid(3))))
    _, _, state = get("/state", agent)
    assert state["frameworks"] == []
    [framework] = state["completed_frameworks"]
    [executor] = framework["completed_executors"]
    assert (executor["id"], executor["directory"]) == ("t", "/w/7")
    [task] = executor["completed_tasks"]
    assert (task["id"], task["state"]) == ("t", "TASK_FAILED")


def test_an_executor_of_a_framework_has_its_tasks() -> None:
    agent = agent_with_executor()
    _, _, state = get("/state", agent)
    [framework] = state["frameworks"]
    [executor] = framework["executors"]
    tasks = [*executor["tasks"], *executor["queued_tasks"]]
    assert [task["executor_id"] for task in tasks] == [executor["id"]]


def test_flags_version_and_metrics_are_served() -> None:
    assert get("/flags")[2]["flags"]["work_dir"] == "/w"
    assert get("/help")[0] == 200
    assert get("/slave(1)/version")[2]["version"] == "1.11.0"
    metrics = get("/metrics/snapshot?timeout=100ms")[2]
    assert metrics["slave/tasks_running"] == 1.0
    system = get("/system/stats.json")[2]
    assert system["mem_total_bytes"] == metrics["system/mem_total_bytes"]


def test_long_responses_are_compressed_on_request() -> None:
    assert get("/flags")[1]["Content-Encoding"] == "gzip"
    assert "Content-Encoding" not in get("/version")[1]


def test_jsonp_calls_a_function() -> None:
    _, headers, text = get("/version?jsonp=shown.here")
    assert headers["Content-Type"].startswith("text/javascript")
    assert text.startswith("shown.here({")
    assert text.endswith("});")
    assert get("/version?jsonp=alert(1)")[0] == 400


def test_reservations_that_tasks_use_are_listed() -> None:
    agent = agent_with_running_task()
    task = agent.state.tasks[KEY]
    assert task.info is not None
    task.info = replace(task.info, resources=Resources.of({"cpus(db)": 500}))
    _, _, state = get("/state", agent)
    assert state["reserved_resources_allocated"]["db"]["cpus"] == 0.5
    assert state["unreserved_resources"]["cpus"] == 3.5
