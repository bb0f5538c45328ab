"""Scenarios that give a leader much work at once, in a cluster of any size.

Each takes a meter and a size, and returns the peak cost of each kind of iteration.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import pytest
from msgspec.structs import replace

from tests.bench.crowded import (
    agent_id_of,
    agent_info,
    crowded_registry,
    framework_id_of,
    framework_info,
    incarnation_of,
)
from tests.harness.leader.job_cluster import an_agent
from tests.harness.leader.led_cluster import a_report
from tests.harness.leader.metered_cluster import Meter, MeteredCluster
from tests.harness.registry.access_commands import FOUND
from trimast.master.leader import effects as fx
from trimast.master.leader import events as ev
from trimast.master.leader.jobs import reservations
from trimast.master.leader.presence import StreamId
from trimast.master.registry.auth import GrantAccess
from trimast.master.registry.jobs.submission import SubmitJob
from trimast.master.registry.state import RegistryState
from trimast.master.server import admission
from trimast.model.access import AccessRules, Grant, Level
from trimast.model.agent import HeldTask, inventory_digest
from trimast.model.agent_link import Hello, KillTask, LinkId, RunTask, Welcome
from trimast.model.jobs.parser import job_from_fields
from trimast.model.task_lifecycle import TaskState


@dataclass(frozen=True, slots=True)
class Size:
    agents: int
    tasks_per_agent: int
    frameworks: int

    @property
    def tasks(self) -> int:
        return self.agents * self.tasks_per_agent


FULL_SIZE: Final = Size(agents=10_000, tasks_per_agent=20, frameworks=100)

Scenario = Callable[[Meter, Size], dict[str, int]]


def serve_frameworks(meter: Meter, size: Size) -> dict[str, int]:
    """Let frameworks reconcile, decline offers and leave, and then lose all agents."""
    cluster = _create_cluster(meter, size)
    _connect_agents(cluster)
    for number in range(size.frameworks):
        _subscribe(cluster, number)
        tasks = cluster.registry.tasks_of_framework(framework_id_of(number))
        queries = tuple((task.info.task_id, None) for task in tasks)
        cluster.feed(ev.ReconciliationRequested(StreamId(number), queries))
    assert cluster.sent[fx.SendUpdate] == size.tasks

    batches = [effect for effect in cluster.wait(2_000) if isinstance(effect, fx.SendOffers)]
    assert 0 < sum(len(batch.offers) for batch in batches) < FULL_SIZE.agents / 4
    for batch in batches:
        offer_ids = tuple(offer.offer_id for offer in batch.offers)
        cluster.feed(ev.OffersDeclined(batch.stream_id, offer_ids, refuse_ms=5_000))
    cluster.wait(2_000)

    _report_all_tasks(cluster, 0, TaskState.FINISHED)
    cluster.feed(ev.TeardownRequested(StreamId(1)))
    assert cluster.sent[KillTask] >= size.tasks // size.frameworks - 2
    for number in range(size.agents):
        cluster.feed(ev.AgentDisconnected(LinkId(number)))
        if number % 20 == 0:
            cluster.wait(1)
    cluster.wait(200_000)
    return cluster.peaks


def start_job_after_takeover(meter: Meter, size: Size) -> dict[str, int]:
    """Let a new leader make an offer and start a job as soon as the first agent connects."""
    cluster = _create_cluster(meter, size)
    _submit_job(cluster, cpus=1, memory=1)
    del cluster.leader  # Freeing the memory of the predecessor is no part of a takeover.
    cluster.elect()
    _subscribe(cluster, 0)
    cluster.feed(_create_hello(cluster, 0))
    assert cluster.offers_within(5)
    assert cluster.sent[RunTask] == 1
    return cluster.peaks


def invite_agents_and_share_rules(meter: Meter, size: Size) -> dict[str, int]:
    """Register agents that were in standby, and send them new access rules three times."""
    cluster = _create_cluster(meter, size)
    hellos = [
        replace(_create_hello(cluster, number), incarnation=incarnation_of(number))
        for number in range(size.agents)
    ]
    for first in range(0, size.agents, admission.PRESENTED_MAX):
        cluster.feed(ev.AgentsStandingBy(tuple(hellos[first : first + admission.PRESENTED_MAX])))
        # An allocation indexes the agents that have arrived since the last one, so the simulated
        # time must pass about as fast as a real leader handles these batches.
        cluster.wait(4)
    agents = cluster.leader.state.agents
    assert len(agents.uninvited) == size.agents
    while agents.uninvited:
        cluster.wait(20)
        for link_id in list(agents.held_orders):
            cluster.feed(hellos[link_id])
    assert cluster.sent[Welcome] == size.agents
    grants = [GrantAccess(user, Grant(Level.DEVELOPER)) for user in ("carl", "dora")]
    for command in (FOUND, *grants):
        cluster.feed(ev.CommandRequested(1, command))
        while agents.without_rules:
            cluster.wait(100)
    assert cluster.sent[AccessRules] == 3 * size.agents
    return cluster.peaks


def reserve_agents(meter: Meter, size: Size) -> dict[str, int]:
    """Reserve as many agents as possible for a gang that needs whole agents."""
    cluster = _create_cluster(meter, size)
    _connect_agents(cluster)
    cluster.wait(15_000)  # The leader updates the records of the agents, a few at a time.
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(reservations, "RESERVE_AFTER_MS", 5_000)
        _submit_job(cluster, cpus=64, count=reservations.RESERVED_MAX, gang=True)
        cluster.wait(3_000)
        # The first search examines every agent. ARCHITECTURE.md lists it as an exception.
        del cluster.peaks["MAKE_OFFERS"]
        cluster.wait(13_000)
    assert len(cluster.leader.state.jobs.reservations.by_agent) == reservations.RESERVED_MAX
    return cluster.peaks


def lose_half_of_the_agents(meter: Meter, size: Size) -> dict[str, int]:
    """Disconnect as many agents at once as is possible without engaging the brake."""
    cluster = _create_cluster(meter, size)
    _connect_agents(cluster)
    cluster.wait(30_000)
    lost_count = size.agents // 2
    for number in range(lost_count):
        cluster.feed(ev.AgentDisconnected(LinkId(number)))
    cluster.wait(5_000)
    assert len(cluster.leader.state.jobs.lost.check_at_ms) == lost_count
    return cluster.peaks


def fail_all_instances(meter: Meter, size: Size) -> dict[str, int]:
    """Fail all instances of a job at once. They are retried later, and not all at the same time."""
    cluster = MeteredCluster(meter, RegistryState())
    info = an_agent(cpus=size.tasks_per_agent, mem_mib=size.tasks_per_agent)
    for number in range(size.agents):
        cluster.agent_connects(agent_id_of(number), link_id=LinkId(number), info=info)
        cluster.wait(1)
    _submit_job(cluster, cpus=1, memory=1, count=size.tasks, retries=3)
    cluster.wait(10_000)
    assert len(cluster.registry.tasks) == size.tasks
    for number in range(size.agents):
        _report_all_tasks(cluster, number, TaskState.FAILED)
    assert cluster.registry.tasks == {}
    running_counts = []
    for _ in range(400):
        cluster.wait(5)
        running_counts.append(len(cluster.registry.tasks))
    first_count = next(filter(None, running_counts))
    assert first_count < size.tasks / 2 < running_counts[-1], running_counts
    return cluster.peaks


FULL_SIZES: Final[dict[Scenario, Size]] = {
    serve_frameworks: FULL_SIZE,
    start_job_after_takeover: FULL_SIZE,
    invite_agents_and_share_rules: FULL_SIZE,
    reserve_agents: FULL_SIZE,
    lose_half_of_the_agents: Size(agents=2_000, tasks_per_agent=60, frameworks=10),
    fail_all_instances: Size(agents=100, tasks_per_agent=100, frameworks=0),
}
"""All scenarios, each with the size at which its iterations must still be short."""


def _create_cluster(meter: Meter, size: Size) -> MeteredCluster:
    registry = crowded_registry(size.tasks, size.tasks_per_agent, size.frameworks)
    registry.changes.commit()  # Otherwise the takeover would free an undo log of all tasks.
    return MeteredCluster(meter, registry)


def _create_hello(cluster: MeteredCluster, number: int) -> Hello:
    agent_id = agent_id_of(number)
    held = [HeldTask(*task.key, task.fence) for task in cluster.registry.tasks_of_agent(agent_id)]
    return Hello(LinkId(number), agent_id, agent_info(number), inventory_digest(held), 0)


def _connect_agents(cluster: MeteredCluster) -> None:
    """Connect all agents, spread over several allocations even in a small cluster."""
    agent_count = len(cluster.registry.agents)
    agents_per_ms = max(1, agent_count // 2_000)
    for number in range(agent_count):
        cluster.feed(_create_hello(cluster, number))
        if number % agents_per_ms == 0:
            cluster.wait(1)


def _subscribe(cluster: MeteredCluster, number: int) -> None:
    info = framework_info(number)
    cluster.framework_subscribes(framework_id_of(number), stream_id=StreamId(number), info=info)


def _submit_job(cluster: MeteredCluster, **fields: object) -> None:
    job = job_from_fields({"name": "job", "command": "x", **fields})
    cluster.feed(ev.CommandRequested(1, SubmitJob(job)))


def _report_all_tasks(cluster: MeteredCluster, agent_number: int, state: TaskState) -> None:
    reports = [
        a_report(
            state,
            task.sequence + 1,
            fence=task.fence,
            task_id=task.info.task_id,
            agent_id=task.agent_id,
            framework_id=task.framework_id,
        )
        for task in cluster.registry.tasks_of_agent(agent_id_of(agent_number))
    ]
    cluster.report(*reports, link_id=LinkId(agent_number))
