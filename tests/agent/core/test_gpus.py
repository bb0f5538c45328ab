"""Each task has GPUs of its own."""

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from tests.harness.agent.one_agent import (
    KEY,
    LINK,
    OTHER,
    of_type,
    on_disk,
    run_order,
    said,
    started,
    welcomed_agent,
)
from tests.harness.agent.one_executor import (
    EXECUTOR,
    INFO,
    executor_started,
    reports,
    run_by,
    subscribes,
    told,
)
from tests.harness.agent.random_world import World
from trimast.agent.core import events as ev
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.executor_messages import Launch
from trimast.agent.core.gpus import GPU_VARIABLES, nearest
from trimast.agent.core.records import Record, TaskAccepted
from trimast.agent.core.state import AgentRules
from trimast.agent.server.metrics import AgentMetrics
from trimast.model.agent import BrokenGpu
from trimast.model.agent_link import BrokenGpus, Hello, LinkId
from trimast.model.ids import TaskId, TaskKey
from trimast.model.resources import Resources
from trimast.model.task_lifecycle import TaskState

RULES = AgentRules(gpus=("0", "2", "5"), has_gpus=True)


def an_order(key: TaskKey, gpus: float, fence: int = 7, slot: int = 0) -> ev.RunTasks:
    [run] = run_order(key, fence).tasks
    resources = Resources.of({"cpus": 100, "gpus": round(gpus * 1000)})
    return ev.RunTasks((replace(run, task=replace(run.task, resources=resources), gpu_slot=slot),))


def started_with(agent: Agent, order: ev.RunTasks) -> dict[str, str]:
    said(agent, order)
    [start] = of_type(on_disk(agent), StartProcess)
    assert isinstance(start, StartProcess)
    return dict(start.task.command.environment)


def test_tasks_get_different_gpus_until_they_exit() -> None:
    agent = welcomed_agent(RULES)
    first = started_with(agent, an_order(KEY, 2))
    listed = {name: first[name] for name in GPU_VARIABLES if name in first}
    names = ("TRIMAST_GPUS", "CUDA_VISIBLE_DEVICES", "NVIDIA_VISIBLE_DEVICES")
    assert listed == dict.fromkeys(names, "0,2")
    assert started_with(agent, an_order(OTHER, 0.5))["CUDA_VISIBLE_DEVICES"] == "5"
    agent.handle(started(), 0)
    agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
    third = TaskKey(KEY.framework_id, TaskId("third"))
    assert started_with(agent, an_order(third, 1))["CUDA_VISIBLE_DEVICES"] == "0"


def test_reports_and_metrics_say_which_gpus_a_task_has() -> None:
    agent = welcomed_agent(RULES)
    started_with(agent, an_order(KEY, 2))
    agent.handle(started(), 0)
    assert agent.state.tasks[KEY].stream.unacknowledged[-1].labels == (("trimast.gpus", "0,2"),)
    registry = CollectorRegistry()
    AgentMetrics(registry, agent.state)
    used = [registry.get_sample_value("trimast_agent_gpu_in_use", {"gpu": g}) for g in "025"]
    assert used == [1, 1, 0]


def test_a_task_that_finds_too_few_can_run_elsewhere() -> None:
    agent = welcomed_agent(RULES)
    said(agent, an_order(KEY, 4))
    assert agent.state.tasks[KEY].state is TaskState.DROPPED


BROKEN = (BrokenGpu("0", "why"),)


def a_share(name: str, gpus: float, slot: int) -> ev.RunTasks:
    return an_order(TaskKey(KEY.framework_id, TaskId(name)), gpus, slot=slot)


def test_shares_of_one_slot_get_one_gpu_and_learn_their_size() -> None:
    agent = welcomed_agent(RULES)
    first = started_with(agent, a_share("a", 0.25, slot=2))
    assert (first["TRIMAST_GPUS"], first["TRIMAST_GPU_SHARE"]) == ("0", "0.25")
    assert started_with(agent, a_share("b", 0.25, slot=1))["TRIMAST_GPUS"] == "2"
    assert started_with(agent, a_share("c", 0.75, slot=2))["TRIMAST_GPUS"] == "0"
    whole = started_with(agent, an_order(KEY, 1))
    assert (whole["TRIMAST_GPUS"], whole.get("TRIMAST_GPU_SHARE")) == ("5", None)


@pytest.mark.parametrize(("gpus", "broken"), [(0.6, ()), (0.1, BROKEN)])
def test_a_share_joins_no_gpu_that_is_full_or_broken(
    gpus: float, broken: tuple[BrokenGpu, ...]
) -> None:
    agent = welcomed_agent(RULES)
    started_with(agent, a_share("a", 0.5, slot=1))
    agent.handle(ev.GpusChecked(broken), 0)
    said(agent, an_order(KEY, gpus, slot=1))
    assert agent.state.tasks[KEY].state is TaskState.DROPPED


def test_a_broken_gpu_takes_no_new_task_until_it_works_again() -> None:
    agent = welcomed_agent(RULES)
    agent.handle(ev.GpusChecked(BROKEN), 0)
    assert started_with(agent, an_order(KEY, 2))["TRIMAST_GPUS"] == "2,5"
    said(agent, an_order(OTHER, 1))
    assert agent.state.tasks[OTHER].state is TaskState.DROPPED
    agent.handle(ev.GpusChecked(()), 0)
    third = TaskKey(KEY.framework_id, TaskId("third"))
    assert started_with(agent, an_order(third, 1))["TRIMAST_GPUS"] == "0"


def test_each_leader_and_the_metrics_learn_of_a_broken_gpu() -> None:
    agent = welcomed_agent(RULES)
    assert agent.handle(ev.GpusChecked(BROKEN), 0) == [BrokenGpus(LINK, BROKEN)]
    assert agent.handle(ev.GpusChecked(BROKEN), 0) == []
    agent.handle(ev.LinkClosed(LINK, "gone"), 0)
    [hello] = agent.handle(ev.LinkOpened(LinkId(2)), 0)
    assert isinstance(hello, Hello)
    assert hello.broken_gpus == BROKEN
    registry = CollectorRegistry()
    AgentMetrics(registry, agent.state)
    shown = [registry.get_sample_value("trimast_agent_gpu_broken", {"gpu": g}) for g in "025"]
    assert shown == [1, 0, 0]


def test_a_task_gets_neighbours() -> None:
    agent = welcomed_agent(RULES)
    agent.handle(ev.GpusChecked((), (("0", ("0",)), ("2", ("1",)), ("5", ("1",)))), 0)
    assert started_with(agent, an_order(KEY, 2))["TRIMAST_GPUS"] == "2,5"


def test_without_known_devices_gpus_are_only_counted() -> None:
    assert "CUDA_VISIBLE_DEVICES" not in started_with(welcomed_agent(), an_order(KEY, 1))


def test_a_task_that_asks_for_no_gpu_sees_none() -> None:
    assert started_with(welcomed_agent(RULES), an_order(KEY, 0))["CUDA_VISIBLE_DEVICES"] == ""
    assert "CUDA_VISIBLE_DEVICES" not in started_with(welcomed_agent(), an_order(KEY, 0))


def with_executor(*, own: int, of_task: int) -> ev.RunTasks:
    [run] = run_by(info=replace(INFO, resources=Resources.of({"gpus": own * 1000}))).tasks
    resources = Resources.of({"cpus": 100, "gpus": of_task * 1000})
    return ev.RunTasks((replace(run, task=replace(run.task, resources=resources)),))


def test_an_executor_and_its_task_have_gpus_that_no_other_task_gets() -> None:
    agent = welcomed_agent(RULES)
    assert started_with(agent, with_executor(own=1, of_task=1))["CUDA_VISIBLE_DEVICES"] == "2"
    agent.handle(executor_started(), 0)
    [launch] = [each for each in told(subscribes(agent)) if isinstance(each, Launch)]
    reports(agent, 1, TaskState.RUNNING)
    [report] = agent.state.tasks[KEY].stream.unacknowledged
    assert launch.task.labels == report.labels == (("trimast.gpus", "0"),)
    assert started_with(agent, an_order(OTHER, 1))["CUDA_VISIBLE_DEVICES"] == "5"


def test_an_executor_with_gpus_is_shut_down_after_its_last_task() -> None:
    agent = welcomed_agent(RULES)
    started_with(agent, with_executor(own=1, of_task=0))
    agent.handle(executor_started(), 0)
    subscribes(agent)
    reports(agent, 1, TaskState.FINISHED)
    agent.handle(ev.DeadlinePassed(), 1)
    assert agent.state.executors[EXECUTOR].ending is not None


def test_a_task_whose_executor_finds_too_few_can_run_elsewhere() -> None:
    agent = welcomed_agent(RULES)
    said(agent, with_executor(own=3, of_task=1))
    assert of_type(on_disk(agent), StartProcess) == []
    assert agent.state.tasks[KEY].state is TaskState.DROPPED


class GpuWorld(World):
    """Its tasks ask for one or two of three GPUs."""

    rules = replace(RULES, link_timeout_ms=100_000)

    def launch(self, key: TaskKey, fence: int) -> ev.RunTasks:
        return an_order(key, self.random.choice([1, 1, 2]), fence)

    def record_of(self, start: StartProcess) -> Record:
        """Checks that no process has these GPUs, also none that an earlier agent has started."""
        records = {(r.key, r.fence): r for r in self.disk if isinstance(r, TaskAccepted)}
        busy = {*self.alive, *((other.key, other.fence) for other in self.starting)}
        in_use = {gpu for place in busy for gpu in records[place].metadata.gpus}
        assert start.gpus
        assert not in_use & set(start.gpus)
        record = records[start.key, start.fence]
        assert record.metadata.gpus == start.gpus
        return record


@pytest.mark.heavy
def test_no_gpu_is_used_twice_in_1000_launches_though_the_agent_crashes() -> None:
    launches, seed = 0, 0
    while launches < 1_000:
        world = GpuWorld(seed)
        for _ in range(400):
            world.step()
        launches, seed = launches + len(world.started), seed + 1


PLACES = {str(n): (f"node{n // 4}", f"switch{n // 2}", f"port{n}") for n in range(8)}


@pytest.mark.parametrize(
    ("free", "number", "chosen"),
    [
        ("01234567", 1, "0"),
        ("01234567", 3, "012"),
        ("1234567", 2, "23"),
        ("1234567", 4, "4567"),
        ("124567", 2, "45"),
        ("0357", 2, "03"),
        ("357", 2, "57"),
        ("37", 2, "37"),
        # Small tasks take what is left, and keep pairs and nodes whole.
        ("0123457", 1, "7"),
        ("012367", 2, "67"),
    ],
)
def test_the_nearest_ones_are_chosen(free: str, number: int, chosen: str) -> None:
    assert nearest(list(free), number, PLACES) == tuple(chosen)


def test_without_places_the_first_ones_are_chosen() -> None:
    assert nearest(["5", "10", "2"], 2, {}) == ("5", "10")
    assert nearest(["9", "0"], 2, PLACES) == ("9", "0")
