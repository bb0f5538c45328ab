import asyncio
from typing import Any

from tests.harness.agent.http_routes import showing, whole
from tests.harness.agent.one_agent import agent_with_running_task, new_agent
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.events import StopRequested
from trimast.agent.server.routes import add_health_routes, add_isolation_route, own_state
from trimast.auth.principal import ANYBODY, acting_for


def health(agent: Agent, path: str = "/health") -> tuple[int, Any]:
    async def main() -> tuple[int, Any]:
        async with (
            showing(lambda app: add_health_routes(app, agent.state)) as get,
            get(path) as response,
        ):
            return response.status, await response.json()

    return asyncio.run(main())


def test_an_agent_is_healthy_with_and_without_a_leader() -> None:
    assert health(new_agent()) == (200, {"agent_id": None, "linked": False})
    running = agent_with_running_task()
    linked = (200, {"agent_id": "agent-1", "linked": True})
    assert health(running) == health(running, "/slave(1)/health") == linked


def test_a_stopping_agent_is_not_healthy() -> None:
    agent = agent_with_running_task()
    agent.handle(StopRequested(), 0)
    assert health(agent) == (503, {"error": "stopping", "code": "unavailable"})


def test_an_agent_is_ready_while_it_is_registered() -> None:
    why = "this agent is not registered with a leader"
    assert health(new_agent(), "/ready") == (503, {"error": why, "code": "unavailable"})
    running = agent_with_running_task()
    assert health(running, "/ready") == (200, {"agent_id": "agent-1"})
    running.handle(StopRequested(), 0)
    assert health(running, "/ready") == (503, {"error": "stopping", "code": "unavailable"})


def test_people_can_see_how_tasks_are_limited() -> None:
    isolation = {"kind": "process", "why": "it is switched off"}

    async def main() -> Any:
        async with (
            showing(lambda app: add_isolation_route(app, lambda: isolation)) as get,
            get("/isolation") as response,
        ):
            return await response.json()

    assert asyncio.run(main()) == isolation


def test_the_state_has_all_fields() -> None:
    state = agent_with_running_task().state
    with acting_for(ANYBODY):
        shown = whole(own_state(state, ("a:1", "b:2"), {"kind": "process"}))
    assert shown == {
        "boot_id": "boot-1",
        "leader": "m-1",
        "epoch": 3,
        "reports_unacknowledged": 2,
        "isolation": {"kind": "process"},
        "masters": ["a:1", "b:2"],
        "tasks": [
            {
                "id": "t",
                "framework_id": "f",
                "fence": 7,
                "name": "name",
                "resources": "cpus:0.1",
                "phase": "running",
                "state": "running",
                "pid": 42,
                "reports_unacknowledged": 2,
                "healthy": None,
                "executor_id": None,
                "message": "",
            }
        ],
        "executors": [],
    }
