"""A simulated cluster whose faults a test chooses."""

from tests.simulation.cluster.story import Story
from trimast.model.task_lifecycle import TaskState


class Stage(Story):
    """A story without faults, except those that a test causes."""

    def __init__(self, tasks: int = 1) -> None:
        super().__init__(seed=0)
        self.begin()
        self.framework.wanted = tasks
        self.framework.has_whims = False
        for agent in self.agents:
            agent.processes.last_forever = True

    def until_all(self, state: TaskState, within_ms: int = 20_000) -> None:
        states = self.framework.states
        wanted = self.framework.wanted
        self.until(lambda: list(states.values()).count(state) >= wanted, within_ms)

    @property
    def starts(self) -> int:
        return sum(sum(agent.processes.starts.values()) for agent in self.agents)

    def depose(self) -> None:
        newest = self.masters.newest
        assert newest is not None
        self.masters.end(newest)
        self.masters.elect()
