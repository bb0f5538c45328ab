"""The simulated processes report to an agent what the real containerizer would."""

from random import Random

import pytest

from tests.simulation.cluster.processes import Processes
from tests.simulation.cluster.world import World
from trimast.agent.core.effects import FindProcess, StartProcess
from trimast.agent.core.events import AgentEvent, ProcessExited, ProcessStarted
from trimast.model.ids import JOBS, AgentId, LaunchId, TaskId, TaskKey
from trimast.model.resources import NOTHING
from trimast.model.task import CommandInfo, TaskInfo

AGENT = AgentId("a1")
FIRST = LaunchId(TaskKey(JOBS, TaskId("job.0.0")), 1)
PREFETCHED = LaunchId(TaskKey(JOBS, TaskId("job.1.0")), 2)


def order_start(launch: LaunchId, predecessor: LaunchId | None = None) -> StartProcess:
    task = TaskInfo(launch.key.task_id, "job", AGENT, NOTHING, CommandInfo("true"))
    return StartProcess(AGENT, launch.key, launch.fence, task, "nobody", predecessor=predecessor)


@pytest.mark.parametrize("down_ms", [0, 100])
def test_a_task_that_starts_without_an_agent_is_reported_only_on_request(down_ms: int) -> None:
    world = World(Random(0))
    events: list[AgentEvent] = []
    processes = Processes(world, events.append, last_forever=True)
    processes.start(order_start(FIRST))
    processes.start(order_start(PREFETCHED, predecessor=FIRST))
    processes.agent_died()
    processes.end(FIRST, exit_code=0)
    if down_ms:
        world.run_until(world.now_ms + down_ms)
    events.clear()
    processes.agent_connects()
    processes.end(PREFETCHED, exit_code=0)
    processes.find(FindProcess(AGENT, PREFETCHED.key, PREFETCHED.fence, 0, 0, ""))
    world.run_until(world.now_ms + 100)
    assert [type(event) for event in events] == [ProcessStarted, ProcessExited]
