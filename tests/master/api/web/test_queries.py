"""Answers to questions of the web page."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast

from msgspec.structs import replace

from master.api.web.agent_proxy import AgentProxy
from master.api.web.queries import Queries
from master.leader.dispatch import Leader
from master.leader.events import ReportAcknowledged
from master.registry.state import RegistryState
from master.views.events import EventRing, LogEvent, Subject
from tests.master.job_cluster import JobCluster
from tests.master.led_cluster import (
    FRAMEWORK,
    STREAM,
    TASK,
    a_cluster_with_agent_and_framework,
    a_report,
)
from trimast.auth.principal import Principal, acting_for
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.model.task_lifecycle import TaskState


def questions_about(
    registry: RegistryState, ring: EventRing, leader: Leader | None = None
) -> Queries:
    log = SimpleNamespace(state=registry, history=SimpleNamespace(ring=ring))
    none = cast("Any", SimpleNamespace(execute=None))
    check = cast("Any", SimpleNamespace(leadership=SimpleNamespace(leader=leader)))
    return Queries(check, cast("Any", log), none, AgentProxy(registry))


def test_each_launch_of_a_task_is_shown_by_its_fence() -> None:
    cluster = a_cluster_with_agent_and_framework()
    first = cluster.running_task()
    ended = a_report(TaskState.FINISHED, 2, fence=first)
    cluster.report(ended)
    for uuid in (a_report(TaskState.RUNNING, 1, fence=first).uuid, ended.uuid):
        cluster.feed(ReportAcknowledged(STREAM, TASK, uuid))
    second = cluster.running_task()
    ring = EventRing()
    for index, state in ((first, "staging"), (first + 1, "finished"), (second, "staging")):
        event = LogEvent(index, 0, Subject.TASK, TASK, state, framework_id=FRAMEWORK)
        ring.add(index, [event])
    questions = questions_about(cluster.registry, ring)

    def shown(fence: int) -> tuple[int, str, list[str]]:
        about = {"framework_id": FRAMEWORK, "id": TASK, "fence": fence}
        answer = asyncio.run(questions.handle("task", about))
        row = answer["task"]
        return row["fence"], row["state"], [event["state"] for event in answer["events"]]

    assert shown(0) == shown(second) == (second, "running", ["staging"])
    assert shown(first) == (first, "finished", ["staging", "finished"])


def test_the_command_of_a_task_is_only_for_those_who_may_read_its_output() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    record = cluster.registry.frameworks[FRAMEWORK]
    mine = replace(record, info=replace(record.info, principal="ann"))
    cluster.registry.frameworks[FRAMEWORK] = mine
    questions = questions_about(cluster.registry, EventRing())

    def shown_to(name: str, level: Level) -> str:
        about = {"framework_id": FRAMEWORK, "id": TASK}
        with acting_for(Principal(IdentityKind.USER, name, Grant(level))):
            answer = asyncio.run(questions.handle("task", about))
        assert answer["task"]["state"] == "running"
        return str(answer["command"])

    assert shown_to("ann", Level.DEVELOPER) == shown_to("olga", Level.OPERATOR) == "true"
    assert shown_to("bob", Level.DEVELOPER) == shown_to("eve", Level.VIEWER) == ""


def test_the_page_of_an_agent_asks_only_for_this_one() -> None:
    cluster = JobCluster()
    for name in ("a1", "a2"):
        cluster.connect(name)
    questions = questions_about(cluster.registry, EventRing())

    def shown(about: dict[str, str]) -> list[str]:
        answer = asyncio.run(questions.handle("agents", about))
        return [row["id"] for row in answer["agents"]]

    assert shown({}) == ["a1", "a2"]
    assert shown({"id": "a2"}) == ["a2"]
    assert shown({"id": "a3"}) == []


def test_roles_have_what_counts_for_their_limit() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.set_role("*", limit="cpus:2", guarantee="mem:100")
    questions = questions_about(cluster.registry, EventRing(), cluster.leader)
    [role] = asyncio.run(questions.handle("roles", {}))["roles"]
    assert role == {
        "name": "*",
        "weight": 1.0,
        "limit": {"cpus": 2_000},
        "guarantee": {"mem": 100_000},
        "used": {"cpus": 1_000, "mem": 512_000},
        "offered": {},
        "frameworks": 1,
        "waiting_jobs": 0,
        "set_by": "alice",
    }
