"""Random jobs, agents, orders and failures: the leader's accounts match, and all work gets done."""

import dataclasses
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from master.leader.jobs.feasibility import count_fitting
from master.registry.agents import DrainAgent
from master.registry.jobs.submission import JobAction
from master.registry.records import Drain
from tests.master.job_cluster import JobCluster, an_agent
from tests.master.led_cluster import SETTINGS
from trimast.model.agent import AgentInfo
from trimast.model.attributes import Attribute
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import JobInfo
from trimast.model.ports import ports_in
from trimast.model.task_lifecycle import TaskState

STEPS = 60
AGENTS = 5
ENDS = [TaskState.FINISHED] * 6 + [TaskState.FAILED] * 3 + [TaskState.KILLED, TaskState.ERROR]


class Chaos:
    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        preempt = self.random.random() < 0.5
        self.cluster = JobCluster(settings=dataclasses.replace(SETTINGS, preempt=preempt))
        self.infos = {AgentId(f"a{number}"): self._an_agent() for number in range(AGENTS)}
        for agent_id in self.infos:
            self._connect(agent_id)
        self.names: list[JobName] = []

    def step(self) -> None:
        steps = (self._submit, self._end_some, self._end_some, self._order, self._trouble)
        self.random.choice(steps)()
        self.cluster.wait(self.random.choice((0, 20, 500, 5_000, 90_000)))
        self._check_ports()

    def make_peace(self) -> None:
        """Everybody is back, nothing is held, and all tasks succeed."""
        for agent_id in self.infos:
            self.cluster.decide(DrainAgent(agent_id, None))
            self._connect(agent_id)
        for name in self.names:
            self.cluster.order(name, JobAction.RELEASE)
        for _ in range(300):
            self.cluster.end(*self.cluster.all_running, wait_ms=4_000)

    def _check_ports(self) -> None:
        registry = self.cluster.registry
        for agent_id in self.infos:
            tasks = registry.tasks_of_agent(agent_id)
            ports = [port for task in tasks for port in ports_in(task.info.resources)]
            assert len(set(ports)) == len(ports), f"{agent_id} has given a port twice"

    def fits_somewhere(self, job: JobInfo) -> bool:
        most = job.count if job.is_gang else 1
        fits = sum(
            count_fitting(job, info.resources, job.max_per_agent or most)
            for info in self.infos.values()
            if all(each.accepts(info.attributes) for each in job.constraints)
        )
        return fits >= most

    def _an_agent(self) -> AgentInfo:
        rack = Attribute(name="rack", text=self.random.choice("ab"))
        info = an_agent(cpus=self.random.randint(1, 6), mem_mib=1_000, ports=(1, 8))
        return replace(info, attributes=(rack,))

    def _connect(self, agent_id: AgentId) -> None:
        if agent_id not in self.cluster.leader.state.agents.link_of:
            self.cluster.connect(agent_id, self.infos[agent_id])

    def _submit(self) -> None:
        choice = self.random.choice
        fields: dict[str, Any] = {
            "name": f"job{len(self.names)}",
            "count": choice((1, 3, 20)),
            "cpus": choice((0.5, 1, 2, 5)),
            "priority": choice((0, 0, 5, 50)),
            "retries": choice((0, 2, "always")),
            "strategy": choice(("pack", "spread", "balance")),
            "constraints": choice(([], [], ["rack=a"], ["rack!=a"])),
            "max_per_agent": choice((None, None, 1, 2)),
            "max_parallel": choice((1, 5, 100)),
            "lost_after": choice(("1s", "1m", "never")),
            "ports": choice((0, 0, 1, 3)),
            "after": choice(([], [], [f"{name}:any" for name in self.names[-1:]])),
        }
        if choice((False, False, True)):
            fields |= {"gang": True, "count": choice((2, 5)), "max_parallel": 100}
        self.names.append(self.cluster.submit(**fields))

    def _end_some(self) -> None:
        connected = self.cluster.leader.state.agents.link_of
        running = sorted(t for a, ts in self.cluster.running.items() if a in connected for t in ts)
        ended = self.random.sample(running, k=self.random.randint(0, len(running)))
        for task_id in ended:
            self.cluster.end(task_id, state=self.random.choice(ENDS), wait_ms=0)

    def _order(self) -> None:
        if self.names:
            order = self.random.choice(list(JobAction))
            self.cluster.order(self.random.choice(self.names), order)

    def _trouble(self) -> None:
        agent_id = self.random.choice(list(self.infos))
        is_connected = agent_id in self.cluster.leader.state.agents.link_of
        match self.random.randrange(4):
            case 0 if is_connected:
                self.cluster.disconnect(agent_id)
            case 1:
                self._connect(agent_id)
            case 2:
                self.cluster.elect(self.random.choice(("m1", "m2")))
                for each in self.random.sample(list(self.infos), k=AGENTS - 1):
                    self._connect(each)
            case _:
                drain = self.random.choice((None, Drain(None), Drain(0)))
                self.cluster.decide(DrainAgent(agent_id, drain))


@pytest.mark.parametrize("seed", range(15))
def test_random_jobs_end_and_free_all_resources(seed: int) -> None:
    chaos = Chaos(seed)
    for _ in range(STEPS):
        chaos.step()
    chaos.make_peace()
    cluster = chaos.cluster
    waiting: set[JobName] = set()
    for name, job in cluster.registry.jobs.records.items():
        waits = any(dependency.job in waiting for dependency in job.info.after)
        if job.ended_at_ms is None:
            waiting.add(name)
            assert waits or not chaos.fits_somewhere(job.info), f"{name} has not ended"
    assert cluster.registry.tasks == {}
    assert all(used.is_empty for used in cluster.registry.used.values())
    assert not cluster.leader.state.jobs.starting
