"""task, framework and explain: commands for one task or framework."""

import json
from typing import Any

from tests.harness.clients.command import invoke
from tests.harness.clients.fake_jobs import a_job, details
from tests.harness.clients.fake_master import FakeMaster, a_row, run
from trimast.master.views.rows import AgentRow, TaskRow


def a_task(framework: str, state: str, fence: int = 1) -> dict[str, Any]:
    return a_row(TaskRow, id="t1", state=state, framework_id=framework, fence=fence)


def test_a_task_is_killed_by_its_id() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            master.tasks += [a_task("f1", "finished"), a_task("f2", "running", 2)]
            master.api.responses["POST /v1/tasks/f2/t1/kill"] = {}
            result = await invoke("task", "kill", "t1", "--master", master.http)
        assert (result.code, result.err) == (0, "asked t1 to stop\n")
        assert master.api.received[-1].body == {"grace_ms": None}

    run(story())


def test_a_task_is_paused_and_resumed_by_its_id() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            master.tasks += [a_task("f1", "finished"), a_task("f2", "running", 2)]
            routes = ["POST /v1/tasks/f2/t1/pause", "POST /v1/tasks/f2/t1/resume"]
            master.api.responses |= {route: {} for route in routes}
            paused = await invoke("task", "pause", "t1", "--master", master.http)
            resumed = await invoke("task", "resume", "t1", "--master", master.http)
        assert (paused.code, paused.err) == (0, "asked t1 to pause\n")
        assert (resumed.code, resumed.err) == (0, "asked t1 to resume\n")
        assert [each.route for each in master.api.received if each.route in routes] == routes

    run(story())


def test_the_name_of_a_job_leads_to_its_instances() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            master.api.responses["GET /v1/jobs/web"] = details(a_job())
            result = await invoke("task", "exec", "web", "--master", master.http, "--", "id")
        assert result.code == 1
        assert result.err.endswith("name one of its instances, such as web.0\n")

    run(story())


def test_an_ambiguous_task_id_is_refused() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            to = ("--master", master.http)
            master.api.responses["POST /v1/tasks/f1/t1/kill"] = {}
            unknown = await invoke("task", "kill", "t1", *to)
            master.tasks += [a_task("f1", "running", 1), a_task("f2", "running", 2)]
            unclear = await invoke("task", "kill", "t1", *to)
            clear = await invoke("task", "kill", "t1", "--framework", "f1", *to)
            master.tasks[:] = [a_task("f1", "finished")]
            late = await invoke("task", "kill", "t1", *to)
        assert (unknown.code, unclear.code, clear.code, late.code) == (1, 2, 0, 1)
        assert "no task 't1' is known" in unknown.err
        assert "--framework f2, f1" in unclear.err
        assert "has already terminated: finished" in late.err

    run(story())


def test_logs_of_a_task_without_a_connected_agent_fail_with_the_reason() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            master.tasks.append(a_task("f1", "finished"))
            master.tasks[0]["agent_id"] = "a1"
            gone = await invoke("task", "logs", "t1", "--master", master.http)
            row = a_row(AgentRow, id="a1", state="unreachable", http="127.0.0.1:1")
            master.agents.append(row)
            away = await invoke("task", "logs", "t1", "--master", master.http)
        assert (gone.code, away.code) == (1, 1)
        assert "'a1', is no longer registered" in gone.err
        assert "the agent at 127.0.0.1:1 cannot be reached" in away.err

    run(story())


def test_a_framework_is_torn_down_by_its_id() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            to = ("--master", master.http)
            master.api.responses["DELETE /v1/frameworks/f1"] = {}
            done = await invoke("framework", "teardown", "f1", *to)
            unknown = await invoke("framework", "teardown", "unknown", *to)
        assert (done.code, unknown.code) == (0, 1)
        assert "there is no such thing" in unknown.err

    run(story())


def test_paused_tasks_are_marked_in_the_listing_and_in_json() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            master.tasks.append(a_task("f1", "running"))
            master.tasks[0]["paused"] = True
            table = await invoke("tasks", "--master", master.http)
            as_json = await invoke("tasks", "--json", "--master", master.http)
        assert "running (paused)" in table.out
        [row] = json.loads(as_json.out)
        assert (row["state"], row["paused"]) == ("running", True)

    run(story())


def test_the_offers_of_a_framework_are_explained() -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            master.api.responses["GET /v1/frameworks/f1/explanation"] = {"lines": ["f1 is well"]}
            result = await invoke("explain", "framework", "f1", "--master", master.http)
        assert (result.code, result.out) == (0, "f1 is well\n")

    run(story())
