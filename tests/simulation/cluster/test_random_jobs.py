"""Random jobs, quotas and operator actions beside a framework, while leaders and agents crash.

The agents are the real cores, so starts are counted where their processes begin.
SEEDS=500 runs 250 seeds, which is more than usual; SEED=7 repeats that one.
"""

import dataclasses
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final
from zlib import crc32

import pytest

from tests.harness.leader import faulty_schedulers as variants
from tests.harness.leader import invariants
from tests.harness.leader.monitors import MonitoredLeader, RegistryMonitor, shorten_delays
from tests.harness.leader.random_jobs import (
    ROLES,
    SET_SECRET,
    change_fields,
    draw_fields,
    draw_service_command,
    parse,
)
from tests.harness.leader.rollout_coverage import SITUATIONS, RolloutCoverage
from tests.simulation.cluster.agent_actor import AgentActor
from tests.simulation.cluster.framework_actor import FrameworkActor
from tests.simulation.cluster.masters import SETTINGS
from tests.simulation.cluster.story import TROUBLE_MS, Story
from tests.simulation.cluster.verdicts import SEED, SEEDS
from tests.simulation.seeds import with_long
from trimast.agent.core.effects import StartProcess
from trimast.master.leader.events import CommandRequested
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.master.registry.cluster.roles import change_from_fields
from trimast.master.registry.command import Command
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.job_commands.submission import ControlJob, JobAction, SubmitJob
from trimast.master.registry.jobs.records import JobRecord, StopReason
from trimast.master.registry.records import Drain
from trimast.master.registry.services.surges import SurgeInstances
from trimast.master.server.registry_codec import command_from_bytes
from trimast.model.attributes import Attribute
from trimast.model.ids import FrameworkId, JobName
from trimast.model.jobs.info import JOBS, InstanceId
from trimast.model.resource_syntax import resources_from_text

ACTIONS: Final = tuple(each for each in JobAction if each is not JobAction.FORGET)
PATIENCE_MS: Final = 1_500
"""The time in which a job must start. The framework answers an offer much sooner."""
ROLLOUTS_END_MS: Final = 200_000
FINISH_MS: Final = 600_000
"""The time in which all jobs must finish after the faults, including the longest backoff."""


@dataclass(slots=True)
class RandomJobs(Story):
    jobs: dict[JobName, dict[str, Any]] = field(default_factory=dict)
    monitor: RegistryMonitor = field(default_factory=RegistryMonitor)
    _checked_index: int = 0

    def begin(self) -> None:
        Story.begin(self)  # A dataclass with slots cannot use `super()`.
        preempt = self.world.random.random() < 0.5
        self.masters.settings = dataclasses.replace(SETTINGS, preempt=preempt)
        self.masters.new_leader = partial(MonitoredLeader, patience_ms=PATIENCE_MS, offers=False)
        self._act()

    def check_progress(self) -> None:
        """Let the remaining instances run. Each job that can run must finish."""
        assert self.masters.newest is not None
        state, world = self.masters.newest.leader.state, self.world
        end_ms = world.now_ms + FINISH_MS
        while world.now_ms < end_ms and (
            any(key.framework_id == JOBS for key in state.registry.tasks)
            or invariants.find_unfinished(state, state.clock_ms(world.now_ms))
        ):
            world.run_until(world.now_ms + 1_000)
        invariants.check_completion(state, state.clock_ms(world.now_ms))

    def _has_open_jobs(self) -> bool:
        """Ignore the jobs that can never run, since they stay open."""
        assert self.masters.newest is not None
        state = self.masters.newest.leader.state
        unfinished = invariants.find_unfinished(state, state.clock_ms(self.world.now_ms))
        return bool(unfinished or invariants.list_rollouts(state.registry))

    def _some_agents(self) -> list[AgentActor]:
        random, agents = self.world.random, []
        for number, rack in enumerate("aba"):
            cpus, gpus = random.randint(2, 6), random.choice(("", ";gpus:1"))
            total = resources_from_text(f"cpus:{cpus};mem:2000;disk:9;ports:[1-8]{gpus}")
            attributes = (Attribute(name="rack", text=rack),)
            agent = AgentActor(self.world, f"host-{number}", total, self._dial_agent, attributes)
            agent.processes.exit_code_of = self._begin_process
            agent.processes.most_ms_of = self._most_ms_of
            agent.store_fails_until_ms = TROUBLE_MS
            agents.append(agent)
        return agents

    def _a_framework(self) -> FrameworkActor:
        role = self.world.random.choice(ROLES)
        return FrameworkActor(self.world, FrameworkId("f1"), 5, self._dial_framework, role=role)

    def _begin_process(self, order: StartProcess) -> int | None:
        """Count a process and return its exit code. Most of those of services never exit."""
        if order.key.framework_id != JOBS:
            return 0
        registry = self.masters.registry_log.state
        instance_id = InstanceId.parse(order.key.task_id)
        self.monitor.starts[instance_id.job, instance_id.number] += 1
        invariants.check_results(registry, self.monitor.starts)
        if self.world.now_ms < TROUBLE_MS and self.world.random.random() < 0.15:
            return 1
        job = registry.jobs.records.get(instance_id.job)
        return None if job is not None and job.info.policy.is_service else 0

    def _most_ms_of(self, order: StartProcess) -> int:
        """Return a duration that is short for every third job."""
        if order.key.framework_id != JOBS:
            return 3_000
        kind = crc32(InstanceId.parse(order.key.task_id).job.encode()) % 3
        return (150, 3_000, 10_000 if self.world.now_ms < TROUBLE_MS else 1_000)[kind]

    def _check(self) -> None:
        Story._check(self)
        if (index := len(self.masters.committed)) > self._checked_index:
            self._checked_index = index
            self.monitor.check(self.masters.registry_log.state, index)

    def crash(self, agent: AgentActor) -> None:
        """Crash an agent, and sometimes its machine as well."""
        Story.crash(self, agent)
        if self.world.random.random() < 0.3:
            agent.processes.reboot()
            agent.boot_id = f"boot-{agent.crashes}"

    def _act(self) -> None:
        leader, registry = self.masters.newest, self.masters.registry_log.state
        if self.world.now_ms < TROUBLE_MS:
            commands = [*([] if registry.secrets else [SET_SECRET]), self._draw_command()]
        else:
            commands = [DrainAgent(name, None) for name, a in registry.agents.items() if a.drain]
            for name, job in registry.jobs.records.items():
                if self._must_cancel(job) and not job.cancelled:
                    commands.append(ControlJob(name, JobAction.CANCEL))
        for command in commands if leader is not None else ():
            assert leader is not None
            self.masters.feed(leader, CommandRequested(1, command))
        self.world.after(self.world.random.randint(100, 1_500), self._act)

    def _must_cancel(self, job: JobRecord) -> bool:
        return bool(job.info.policy.is_service or job.schedule or job.held)

    def _draw_command(self) -> Command:
        random, agents = self.world.random, list(self.masters.registry_log.state.agents)
        name = random.choice(list(self.jobs)) if self.jobs else None
        match random.randrange(9):
            case 0 if name is not None:
                return ControlJob(name, random.choice(ACTIONS))
            case 1 if name is not None:
                fields = change_fields(random, self.jobs[name])
            case 2 if agents:
                drain = random.choice((None, None, Drain(None), Drain(0)))
                return DrainAgent(random.choice(agents), drain)
            case 3:
                quotas = (("eng", "limit"), ("eng/a", "limit"), ("ml", "guarantee"))
                role, setting = random.choice(quotas)
                amount = random.choice(("cpus:1", "cpus:3", "none"))
                return change_from_fields(role, {setting: amount, "force": True})
            case 4 if name is not None:
                reason = random.choice((StopReason.WITHDRAWN, StopReason.MOVED))
                return StopInstances(name, (0,), reason)
            case _:
                name = JobName(f"job{len(self.jobs)}")
                fields = self.jobs[name] = draw_fields(random, name, list(self.jobs))
        info = parse(fields)
        assert info is not None
        return SubmitJob(info)


class RandomServices(RandomJobs):
    """Updates, restarts and scales two services. Each is cancelled once its rollout has ended."""

    def check_rollouts_end(self) -> None:
        end_ms = self.world.now_ms + ROLLOUTS_END_MS
        while rollouts := invariants.list_rollouts(self.masters.registry_log.state):
            invariants.require(self.world.now_ms < end_ms, "rollouts end", rollouts)
            self.wait(100)

    def _must_cancel(self, job: JobRecord) -> bool:
        rollouts = invariants.list_rollouts(self.masters.registry_log.state)
        return job.info.policy.is_service and job.info.name not in rollouts

    def _draw_command(self) -> Command:
        random = self.world.random
        agents = list(self.masters.registry_log.state.agents)
        if agents and random.random() < 0.3:
            drain = random.choice((None, None, Drain(None), Drain(0)))
            return DrainAgent(random.choice(agents), drain)
        return draw_service_command(random, self.jobs)


@pytest.fixture(autouse=True)
def short_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    shorten_delays(monkeypatch)


@pytest.mark.parametrize(
    "seed", with_long(range(SEEDS // 2) if SEED is None else [int(SEED)], short=6, step=3)
)
def test_the_invariants_of_scheduling_hold(seed: int) -> None:
    story = RandomJobs(seed)
    story.tell()
    story.check_progress()


@pytest.mark.parametrize(
    "seed", with_long(range(SEEDS // 2) if SEED is None else [int(SEED)], short=3, step=3)
)
def test_the_invariants_of_rollouts_hold(seed: int) -> None:
    story = RandomServices(seed)
    story.tell()
    story.check_rollouts_end()
    story.wait(2_000)  # The last service is cancelled.
    story.check_progress()


@pytest.mark.long
def test_the_stories_draw_quotas_frameworks_actions_and_faults() -> None:
    expected = {
        *("SetRoles", "LaunchTask", "DrainAgent"),
        *("failover", "cut", "crash", "reboot", "MarkAgentUnreachable"),
        *("UPDATED", "DRAINED", "MOVED", "LOST", *(action.name for action in ACTIONS)),
    }
    seen: set[str] = set()
    # Any change of the scheduler changes the stories, and few of them update a running service.
    for story in map(RandomJobs, range(100)):
        story.tell()
        for data in story.masters.committed:
            command = command_from_bytes(data).command
            seen.add(type(command).__name__)
            if isinstance(command, StopInstances | SurgeInstances):
                seen.add(command.reason.name)
            elif isinstance(command, ControlJob):
                seen.add(command.action.name)
        faults = {
            "failover": story.elections,
            "cut": story.cuts,
            "crash": any(agent.crashes for agent in story.agents),
            "reboot": any(agent.boot_id != "boot" for agent in story.agents),
        }
        seen.update(fault for fault, has_struck in faults.items() if has_struck)
        if seen >= expected:
            break
    assert seen >= expected


@pytest.mark.long
@pytest.mark.parametrize(
    ("invariant", "variant"),
    [
        ("limits", variants.ignore_max_per_agent),
        ("at most once", variants.restart_everything),
        ("work conservation", variants.miss_freed_resources),
        ("strategy", variants.forget_avoided_agents),
        ("progress", variants.never_return_to_an_agent),
    ],
)
def test_a_broken_variant_is_caught(
    invariant: str, variant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    variant(monkeypatch)
    assert variants.is_caught(invariant, test_the_invariants_of_scheduling_hold)


@pytest.mark.long
def test_rollouts_meet_every_kind_of_update_and_fault() -> None:
    seen: set[str] = set()
    # Any change of the scheduler changes the stories, and very few of them have a preemption.
    for seed in range(300):
        coverage = RolloutCoverage()
        RandomServices(seed, monitor=coverage).tell()
        seen |= coverage.seen
        if seen == SITUATIONS:
            break
    assert seen == SITUATIONS


@pytest.mark.long
@pytest.mark.parametrize(("invariant", "variant"), variants.BROKEN_ROLLOUTS)
def test_a_broken_rollout_is_caught(
    invariant: str, variant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    variant(monkeypatch)
    assert variants.is_caught(invariant, test_the_invariants_of_rollouts_hold)
