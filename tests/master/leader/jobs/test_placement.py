"""Strategy policies: which agents get the instances of a job."""

from typing import Any

import pytest

from tests.harness.leader.job_cluster import an_agent
from tests.harness.leader.stepped_cluster import with_agents
from trimast.master.leader.jobs.feasibility import Room
from trimast.master.leader.jobs.placement import Placer, find_home
from trimast.master.registry.jobs.records import StopReason
from trimast.master.registry.jobs.reports import StopInstances
from trimast.master.registry.records import AgentRecord, AgentState, Drain
from trimast.model.ids import AgentId
from trimast.model.jobs.choices import ENVIRONMENT_ARCHIVE
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.parser import job_from_fields
from trimast.model.ports import PortPicker, as_resources, ports_in
from trimast.model.resources import Resources
from trimast.model.task_lifecycle import TaskState

A1 = AgentId("a1")


def a_job(**fields: Any) -> JobInfo:
    return job_from_fields({"name": "j", "command": ["x"], "cpus": 1, "memory": 1, **fields})


def a_room(name: str, free_cpus: int, cpus: int = 8, **changes: Any) -> Room:
    info = an_agent(cpus, 100)
    record = AgentRecord(AgentId(name), info, AgentState.ACTIVE, 0, 0, **changes)
    return Room(record, info.resources, Resources.of({"cpus": free_cpus * 1000, "mem": 100_000}))


def a_placer(job: JobInfo, rooms: list[Room]) -> Placer:
    return Placer(job, rooms, PortPicker())


def test_pack_fills_the_fullest_agent_first() -> None:
    rooms = [a_room("a1", 8), a_room("a2", 2), a_room("a3", 4)]
    assert a_placer(a_job(count=9), rooms).place(9) == {"a2": 2, "a3": 4, "a1": 3}


def test_spread_uses_as_many_agents_as_possible() -> None:
    rooms = [a_room("a1", 8), a_room("a2", 2), a_room("a3", 4)]
    assert a_placer(a_job(strategy="spread"), rooms).place(4) == {"a1": 2, "a3": 1, "a2": 1}


def test_balance_keeps_agents_equally_free() -> None:
    rooms = [a_room("a1", 8), a_room("a2", 2), a_room("a3", 4)]
    assert a_placer(a_job(strategy="balance"), rooms).place(6) == {"a1": 5, "a3": 1}


@pytest.mark.parametrize("policy", ["pack", "spread", "balance"])
def test_ties_go_to_the_lowest_agent_id(policy: str) -> None:
    rooms = [a_room(name, 8) for name in ("a3", "a1", "a2")]
    assert a_placer(a_job(strategy=policy), rooms).place(1) == {"a1": 1}


def test_per_agent_limits_each_agent() -> None:
    rooms = [a_room("a1", 8), a_room("a2", 8)]
    assert a_placer(a_job(max_per_agent=2), rooms).place(9) == {"a1": 2, "a2": 2}


def test_a_drained_agent_gets_nothing() -> None:
    assert a_placer(a_job(), [a_room("a1", 8, drain=Drain(None))]).place(1) == {}


def test_a_retry_avoids_agents_and_returns_to_the_one_that_it_left_first() -> None:
    def place(*rooms: Room, may_return: bool) -> str | None:
        avoided = [AgentId("a2"), AgentId("a1")]
        return a_placer(a_job(), list(rooms)).place_again(avoided, may_return=may_return)

    assert place(a_room("a1", 8), a_room("a3", 8), may_return=True) == "a3"
    assert place(a_room("a1", 8), a_room("a3", 0), may_return=False) is None
    assert place(a_room("a1", 8), a_room("a2", 8), may_return=True) == "a2"


def test_each_instance_gets_ports_of_its_own() -> None:
    room = a_room("a1", 8)
    room.total += as_resources(range(1, 6))
    room.free += as_resources(range(1, 6))
    rooms = [room, a_room("a2", 8)]
    assert a_placer(a_job(ports=2), rooms).place(3) == {"a1": 2}
    assert room.ports == [1, 2, 3, 4]
    assert ports_in(room.free) == (5,)


def test_instances_that_are_placed_singly_use_up_room() -> None:
    placer = a_placer(a_job(), [a_room("a1", 1), a_room("a2", 3), a_room("a3", 2)])
    assert placer.place_on(A1)
    assert not placer.place_on(A1)
    assert placer.place_again([], may_return=False) == "a3"
    assert placer.place(9) == {"a3": 1, "a2": 3}
    assert placer.place_again([A1], may_return=True) is None


@pytest.mark.parametrize(
    ("reason", "home"), [(StopReason.MOVED, None), (StopReason.RESTARTED, "a1")]
)
def test_an_instance_returns_to_its_data_unless_moved_or_the_agent_is_gone(
    reason: StopReason, home: str | None
) -> None:
    cluster = with_agents(1)
    name = cluster.submit()
    with_volume = a_job(name=name, image="redis", volumes=["/srv/redis:/data"])
    cluster.decide(StopInstances(name, (0,), reason))
    assert find_home(cluster.registry, with_volume, 0) == home
    cluster.end("job.0.0", state=TaskState.KILLED, wait_ms=0)
    assert find_home(cluster.registry, with_volume, 0) == home
    del cluster.registry.agents[A1]
    assert find_home(cluster.registry, with_volume, 0) is None


def test_a_chosen_agent_takes_instances_until_it_is_full() -> None:
    placer = a_placer(a_job(), [a_room("a1", 2)])
    assert [placer.place_on(A1) for _ in range(3)] == [True, True, False]


@pytest.mark.parametrize("strategy", ["pack", "spread", "balance"])
@pytest.mark.parametrize(("digit", "chosen"), [("1", "a2"), ("2", "a1")])
def test_an_agent_with_the_environment_is_preferred(strategy: str, digit: str, chosen: str) -> None:
    def with_environment(digest: str) -> dict[str, Any]:
        uri = {"value": f"trimast:#sha256={digest}", "output_file": ENVIRONMENT_ARCHIVE}
        return {
            "environment": {"digest": digest, "python": "3.11"},
            "uris": [{**uri, "extract": False, "cache": True}],
        }

    cluster = with_agents(1, 2)
    cluster.submit(name="first", cpus=2, **with_environment("1" * 64))
    cluster.end("first.0.0")
    cluster.submit(name="second", strategy=strategy, **with_environment(digit * 64))
    assert list(cluster.running[AgentId(chosen)]) == ["second.0.0"]
