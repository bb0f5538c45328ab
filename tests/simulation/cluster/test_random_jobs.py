"""Random jobs, quotas and operator actions beside a framework, while leaders and agents crash.

The agents are the real cores, so starts are counted where their processes begin.
SEEDS=500 runs more seeds than usual; SEED=7 repeats that one.
"""

from collections import Counter
from dataclasses import dataclass, field
from typing import Any

import pytest

from master.leader.events import CommandRequested
from master.registry.agents import DrainAgent
from master.registry.command import Command, Entry
from master.registry.jobs.starts import PrefetchInstances, StartInstances
from master.registry.jobs.submission import ControlJob, JobAction, SubmitJob
from master.registry.records import AgentState, Drain
from master.registry.roles import change_from_fields
from tests.master.leader.jobs import invariants
from tests.master.leader.jobs.random_jobs import change_fields, draw_fields, parse
from tests.simulation.cluster.framework_actor import FrameworkActor
from tests.simulation.cluster.story import TROUBLE_MS, Story
from tests.simulation.cluster.test_cluster_stories import SEED, SEEDS
from tests.simulation.seeds import with_long
from trimast.model.ids import FrameworkId, JobName, TaskKey
from trimast.model.jobs.info import JOBS, InstanceId

ACTIONS = (JobAction.HOLD, JobAction.RELEASE, JobAction.CANCEL, JobAction.RETRY, JobAction.RESTART)


@dataclass(slots=True)
class RandomJobs(Story):
    jobs: dict[JobName, dict[str, Any]] = field(default_factory=dict)
    _launches: set[tuple[TaskKey, int]] = field(default_factory=set)
    _unreachable_at: int = 0

    def begin(self) -> None:
        Story.begin(self)  # A dataclass with slots cannot use `super()`.
        self.masters.registry_log.observers.append(self._on_applied)
        self._act()

    def count_starts(self) -> Counter[tuple[str, int]]:
        keys = (key for agent in self.agents for key, _ in agent.processes.starts)
        ids = (InstanceId.parse(key.task_id) for key in keys if key.framework_id == JOBS)
        return Counter((each.job, each.number) for each in ids)

    def _a_framework(self) -> FrameworkActor:
        return FrameworkActor(self.world, FrameworkId("f1"), wanted=5, dial=self._dial_framework)

    def _on_applied(self, entry: Entry) -> None:
        registry = self.masters.registry_log.state
        if any(agent.state is not AgentState.ACTIVE for agent in registry.agents.values()):
            self._unreachable_at = len(self.masters.committed) + 1
        if isinstance(entry.command, StartInstances | PrefetchInstances):
            tasks = {(k, t.fence): t for k, t in registry.tasks.items() if k.framework_id == JOBS}
            started = [task for launch, task in tasks.items() if launch not in self._launches]
            self._launches.update(tasks)
            invariants.check_limits(registry, started, self._unreachable_at)

    def _act(self) -> None:
        leader, registry = self.masters.newest, self.masters.registry_log.state
        if self.world.now_ms < TROUBLE_MS:
            commands = [self._draw_command()]
        else:
            commands = [DrainAgent(name, None) for name, a in registry.agents.items() if a.drain]
            for name, job in registry.jobs.records.items():
                if (job.info.is_service or job.schedule or job.held) and not job.cancelled:
                    commands.append(ControlJob(name, JobAction.CANCEL))
        for command in commands if leader is not None else ():
            assert leader is not None
            self.masters.feed(leader, CommandRequested(1, command))
        self.world.after(self.world.random.randint(100, 1_500), self._act)

    def _draw_command(self) -> Command:
        random, agents = self.world.random, list(self.masters.registry_log.state.agents)
        name = random.choice(list(self.jobs)) if self.jobs else None
        match random.randrange(7):
            case 0 if name is not None:
                return ControlJob(name, random.choice(ACTIONS))
            case 1 if name is not None:
                fields = change_fields(random, self.jobs[name])
            case 2 if agents:
                drain = random.choice((None, None, Drain(None), Drain(0)))
                return DrainAgent(random.choice(agents), drain)
            case 3:
                role, setting = random.choice((("eng", "limit"), ("ml", "guarantee")))
                amount = random.choice(("cpus:1", "cpus:3", "none"))
                return change_from_fields(role, {setting: amount, "force": True})
            case _:
                name = JobName(f"job{len(self.jobs)}")
                fields = self.jobs[name] = draw_fields(random, name, list(self.jobs))
        info = parse(fields)
        assert info is not None
        return SubmitJob(info)


@pytest.mark.parametrize(
    "seed", with_long(range(SEEDS // 2) if SEED is None else [int(SEED)], short=6, of_three=1)
)
def test_the_invariants_of_scheduling_hold(seed: int) -> None:
    story = RandomJobs(seed)
    story.tell()
    invariants.check_results(story.masters.registry_log.state, story.count_starts())
