"""Strategy policies: which agents get the instances of a job."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.stepped_cluster import with_agents
from trimast.master.leader.scheduler import starts
from trimast.master.leader.scheduler.placement import Placer, find_home
from trimast.master.leader.scheduler.room import Room
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.jobs.records import StopReason
from trimast.master.registry.records import AgentRecord, AgentState, Drain
from trimast.model.ids import AgentId, TaskId
from trimast.model.jobs.choices import ENVIRONMENT_ARCHIVE
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.parser import job_from_fields
from trimast.model.ports import PortPicker, as_resources, ports_in
from trimast.model.resource_syntax import resources_from_text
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


def with_environment(digest: str) -> dict[str, Any]:
    uri = {"value": f"trimast:#sha256={digest}", "output_file": ENVIRONMENT_ARCHIVE}
    return {
        "environment": {"digest": digest, "python": "3.11"},
        "uris": [{**uri, "extract": False, "cache": True}],
    }


@pytest.mark.parametrize("strategy", ["pack", "spread", "balance"])
@pytest.mark.parametrize(("digit", "chosen"), [("1", "a2"), ("2", "a1")])
def test_an_agent_with_the_environment_is_preferred(strategy: str, digit: str, chosen: str) -> None:
    cluster = with_agents(1, 2)
    cluster.submit(name="first", cpus=2, **with_environment("1" * 64))
    cluster.end("first.0.0")
    cluster.submit(name="second", strategy=strategy, **with_environment(digit * 64))
    assert list(cluster.running[AgentId(chosen)]) == ["second.0.0"]


@pytest.mark.parametrize("strategy", ["pack", "spread", "balance"])
def test_no_build_waits_behind_another_while_an_agent_is_idle(strategy: str) -> None:
    cluster = with_agents(64, 4, 4)
    for digit in "123":
        cluster.submit(name=f"job{digit}", strategy=strategy, **with_environment(digit * 64))
    assert loads(cluster) == [1, 1, 1]


def test_a_job_joins_the_build_of_its_environment() -> None:
    cluster = with_agents(4, 4)
    for name, digit in (("a", "1"), ("b", "2"), ("c", "2")):
        cluster.submit(name=name, **with_environment(digit * 64))
    assert sorted(map(sorted, cluster.running.values())) == [["a.0.0"], ["b.0.0", "c.0.0"]]


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_build_that_has_ended_keeps_no_job_away(has_failed: bool) -> None:
    cluster = with_agents(4, 8)
    cluster.submit(name="first", retries=0, **with_environment("1" * 64))
    cluster.submit(name="plain")
    if has_failed:
        cluster.fail_start(TaskId("first.0.0"), A1, "no such package")
    else:
        cluster.run("first.0.0")
    cluster.submit(name="second", **with_environment("2" * 64))
    assert "second.0.0" in cluster.running[A1]


def with_machines(*machines: str) -> JobCluster:
    cluster = JobCluster()
    for number, text in enumerate(machines):
        resources = resources_from_text(f"mem:100000;{text}")
        cluster.connect(f"a{number}", replace(an_agent(), resources=resources))
    return cluster


def loads(cluster: JobCluster) -> list[int]:
    return [len(tasks) for tasks in cluster.running.values()]


@pytest.fixture
def small_sample(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(starts, "SAMPLE", 2)
    monkeypatch.setattr(starts, "STARTED_MAX", 2)


@pytest.mark.usefixtures("small_sample")
@pytest.mark.parametrize("strategy", ["pack", "spread", "balance"])
@pytest.mark.parametrize("kind", [{}, {"gang": True}, {"service": True}])
def test_work_takes_scarce_machines_last(strategy: str, kind: dict[str, bool]) -> None:
    cluster = with_machines(*["cpus:2;gpus:1", "cpus:8;fpga:1"] * 3, "cpus:2", "cpus:2")
    cluster.submit(count=5, strategy=strategy, **kind)
    cluster.wait(100)
    assert loads(cluster)[6:] == [2, 2]
    assert len(cluster.all_running) == 5


def test_short_instances_leave_a_gpu_machine_when_another_has_room() -> None:
    cluster = with_machines("cpus:1;gpus:1")
    cluster.set_role("team", limit="cpus:1")
    cluster.submit(count=5_000, role="team")
    for _ in range(50):
        cluster.end(*cluster.all_running, wait_ms=10)
    cluster.connect("plain")
    for _ in range(100):
        cluster.end(*cluster.all_running, wait_ms=10)
    cluster.wait(100)
    assert loads(cluster) == [0, 1]


@pytest.mark.parametrize("strategy", ["pack", "spread", "balance"])
def test_free_gpus_keep_their_cpus(strategy: str) -> None:
    cluster = with_machines("cpus:4;gpus:2", "cpus:8;gpus:2")
    cluster.submit(name="large", cpus=4, gpus=1, strategy=strategy)
    cluster.submit(name="small", cpus=2, gpus=1, count=3)
    assert loads(cluster) == [2, 2]


@pytest.mark.usefixtures("small_sample")
def test_an_array_without_cpus_uses_idle_machines_first() -> None:
    cluster = with_machines(*["cpus:2"] * 6)
    cluster.submit(name="other", count=4, cpus=0.1, max_per_agent=1)
    cluster.submit(name="few", count=2, cpus=None)
    assert loads(cluster) == [1] * 6
    cluster.submit(name="many", count=18, cpus=None)
    cluster.wait(200)
    assert loads(cluster) == [4] * 6


@pytest.mark.parametrize(("count", "used"), [(2, 1), (3, 2), (16, 3)])
def test_an_array_without_cpus_leaves_spare_machines_of_a_pool_idle(count: int, used: int) -> None:
    rooms = [a_room(name, 2, cpus=2) for name in ("a1", "a2", "a3")]
    for room in rooms:
        room.is_releasable = True
    assert len(a_placer(a_job(cpus=None, count=count), rooms).place(count)) == used


def test_a_starving_job_reserves_a_plain_machine_if_that_is_as_early() -> None:
    cluster = with_machines("cpus:2;gpus:1", "cpus:2")
    cluster.submit(name="holder", count=2, cpus=2, time_limit="1h")
    for task_id in cluster.all_running:
        cluster.run(task_id)
    name = cluster.submit(cpus=2)
    cluster.wait(310_000)
    assert list(cluster.leader.state.jobs.reservations.by_job[name].agents) == ["a1"]
