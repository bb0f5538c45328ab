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
from tests.harness.leader.led_cluster import a_report, a_task
from tests.harness.leader.metered_cluster import Meter, MeteredCluster
from tests.harness.registry.access_commands import FOUND
from trimast.master.api.cluster.pool_routes import PoolSettings, change_pool
from trimast.master.leader import effects as fx
from trimast.master.leader import events as ev
from trimast.master.leader.presence import StreamId
from trimast.master.leader.results import eviction
from trimast.master.leader.scheduler import reservations
from trimast.master.registry.access.auth import GrantAccess
from trimast.master.registry.cluster.agents import RETURN_WITHIN_MS, DrainAgent
from trimast.master.registry.cluster.pools import SetPool
from trimast.master.registry.job_commands.submission import ControlJob, JobAction, SubmitJob
from trimast.master.registry.records import AgentState, Drain, TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.master.server import admission
from trimast.model.access import AccessRules, Grant, Level
from trimast.model.agent import HeldTask, inventory_digest
from trimast.model.agent_link import (
    CopyCheckpoint,
    FollowServices,
    Hello,
    Inventory,
    KillTask,
    LinkId,
    RouteService,
    RunTask,
    StopAnnounced,
    VerifyResults,
    Welcome,
    WriteManifest,
)
from trimast.model.ids import JOBS, JobName, TaskId
from trimast.model.jobs.checkpoints import TakenCheckpoint
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.results import Upload
from trimast.model.jobs.uses import ServiceUse
from trimast.model.resources import Resources
from trimast.model.status_update import RunSummary, StatusUpdate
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
_JOB: Final = JobName("job")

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
    cluster.feed(ev.BrakeReleased())
    cluster.wait(1_000)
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
    traffic = cluster.leader.state.traffic
    assert len(traffic.to_invite) == size.agents
    while traffic.to_invite:
        cluster.wait(20)
        for link_id in list(traffic.held_orders):
            cluster.feed(hellos[link_id])
    assert cluster.sent[Welcome] == size.agents
    grants = [GrantAccess(user, Grant(Level.DEVELOPER)) for user in ("carl", "dora")]
    for command in (FOUND, *grants):
        cluster.feed(ev.CommandRequested(1, command))
        while traffic.without_rules:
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
        # The first search examines every agent. `agent_index.py` describes this exception.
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


def forget_all_agents(meter: Meter, size: Size) -> dict[str, int]:
    """Forget agents that have died together with their tasks, and later their ids."""
    cluster = _create_cluster(meter, size)
    registry = cluster.registry
    for agent_id, agent in list(registry.agents.items()):
        registry.agents[agent_id] = replace(agent, state=AgentState.UNREACHABLE, changed_at_ms=0)
    cluster.now_ms += cluster.settings.agent_retention_ms
    cluster.elect()
    _wait_until(cluster, lambda: not registry.agents)
    cluster.now_ms += RETURN_WITHIN_MS
    cluster.elect()
    _wait_until(cluster, lambda: not registry.removed_agents)
    del cluster.peaks["takeover"]  # It does more for an unreachable agent than for an active one.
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


def accept_an_offer(meter: Meter, size: Size) -> dict[str, int]:
    """Launch as many tasks as there are agents in one ACCEPT, after as many that are too large."""
    cluster = _create_connected_cluster(meter, size)
    _subscribe(cluster, 0)
    offer = cluster.offers_within(30)[0]
    too_large = [offer.resources.times(2)] * size.agents
    tiny = [Resources.of({"cpus": 1, "mem": 1_000})] * size.agents
    tasks = [
        a_task(TaskId(f"t{number}"), resources, offer.agent_id)
        for number, resources in enumerate(too_large + tiny)
    ]
    cluster.accept(*tasks, offers=[offer.offer_id], stream_id=StreamId(0))
    _wait_until(cluster, lambda: cluster.sent[RunTask] == size.agents)
    return cluster.peaks


def cancel_a_job(meter: Meter, size: Size) -> dict[str, int]:
    """Cancel a job that has an instance for each agent."""
    cluster = _create_connected_cluster(meter, size)
    _submit_job(cluster, cpus=40, count=size.agents)
    _wait_until(cluster, lambda: cluster.sent[RunTask] == size.agents)
    cluster.feed(ev.CommandRequested(1, ControlJob(_JOB, JobAction.CANCEL)))
    _wait_until(cluster, lambda: cluster.sent[KillTask] == size.agents)
    return cluster.peaks


def update_a_service(meter: Meter, size: Size) -> dict[str, int]:
    """Update an autoscaled service with an instance on every fourth agent, until a surge ends."""
    cluster = _create_connected_cluster(meter, size)
    count = size.agents // 4
    fields = {
        "service": True,
        "cpus": 40,
        "scale": {"min": count, "max": 2 * count, "cpu": 0.5},
        "update": {"min_healthy_time": "0s"},
    }
    _submit_job(cluster, **fields)
    _wait_until(cluster, lambda: cluster.sent[RunTask] == count)
    _report_instances(cluster, TaskState.RUNNING)
    _submit_job(cluster, command="y", **fields)
    _wait_until(cluster, lambda: cluster.sent[RunTask] > count)
    _report_instances(cluster, TaskState.RUNNING)
    _wait_until(cluster, lambda: cluster.sent[KillTask] > 0)
    assert cluster.leader.state.jobs.scaling[_JOB].summary
    return cluster.peaks


def move_a_service(meter: Meter, size: Size) -> dict[str, int]:
    """Drain the agent that runs the only instance of a service."""
    cluster = _create_connected_cluster(meter, size)
    _submit_job(cluster, service=True)
    _wait_until(cluster, lambda: cluster.sent[RunTask] == 1)
    _report_instances(cluster, TaskState.RUNNING)
    agent_id = cluster.registry.task_of_instance(_JOB, 0).agent_id
    cluster.feed(ev.CommandRequested(1, DrainAgent(agent_id, Drain(deadline_ms=None))))
    _wait_until(cluster, lambda: cluster.sent[RunTask] == 2)
    return cluster.peaks


def spread_a_service(meter: Meter, size: Size) -> dict[str, int]:
    """Pack two instances of a service on one agent, and then let the service spread."""
    cluster = _create_connected_cluster(meter, size)
    _submit_job(cluster, service=True, count=2, strategy="pack")
    _wait_until(cluster, lambda: cluster.sent[RunTask] == 2)
    _report_instances(cluster, TaskState.RUNNING)
    _submit_job(cluster, service=True, count=2, strategy="spread")
    _wait_until(cluster, lambda: cluster.sent[RunTask] == 3)
    return cluster.peaks


def route_to_a_service(meter: Meter, size: Size) -> dict[str, int]:
    """Let every agent follow a service."""
    cluster = _create_connected_cluster(meter, size)
    _submit_job(cluster, service=True, count=2)
    _wait_until(cluster, lambda: cluster.sent[RunTask] == 2)
    _report_instances(cluster, TaskState.RUNNING)
    use = ServiceUse(_JOB, index=cluster.registry.jobs.records[_JOB].index)
    for link_id in list(cluster.leader.state.agents.links):
        cluster.feed(FollowServices(link_id, (use,)))
    _wait_until(cluster, lambda: cluster.sent[RouteService] >= size.agents)
    return cluster.peaks


def cover_all_agents(meter: Meter, size: Size) -> dict[str, int]:
    """Start a service on every agent, and let the leader compare it with the agents again."""
    cluster = _create_connected_cluster(meter, size)
    _submit_job(cluster, service=True, every_agent=True)
    _wait_until(cluster, lambda: cluster.sent[RunTask] == size.agents)
    cluster.wait(2_000)
    return cluster.peaks


def drain_all_agents(meter: Meter, size: Size) -> dict[str, int]:
    """Drain all agents with the same deadline, at which their tasks are killed."""
    cluster = _create_connected_cluster(meter, size)
    drain = Drain(deadline_ms=cluster.leader.state.clock_ms(cluster.now_ms) + 100)
    for number in range(size.agents):
        cluster.feed(ev.CommandRequested(1, DrainAgent(agent_id_of(number), drain)))
    _wait_until(cluster, lambda: cluster.sent[KillTask] == size.tasks)
    return cluster.peaks


def evacuate_checkpoints(meter: Meter, size: Size) -> dict[str, int]:
    """Stop half of the agents, each of which has the checkpoints of failed instances."""
    cluster = MeteredCluster(meter, RegistryState())
    info = an_agent(cpus=size.tasks_per_agent, mem_mib=size.tasks_per_agent)
    for number in range(size.agents):
        cluster.agent_connects(agent_id_of(number), link_id=LinkId(number), info=info)
        cluster.wait(1)
    _submit_job(cluster, cpus=1, memory=1, count=size.tasks, checkpoint="ckpt")
    cluster.wait(10_000)
    _report_instances(cluster, TaskState.FAILED, RunSummary(checkpoint=TakenCheckpoint(b"1", 1)))
    for number in range(size.agents // 2):
        cluster.feed(StopAnnounced(LinkId(number)))
        cluster.wait(5)
    _wait_until(cluster, lambda: cluster.sent[CopyCheckpoint] >= size.tasks // 4)
    return cluster.peaks


def run_cron_jobs(meter: Meter, size: Size) -> dict[str, int]:
    """Run a cron job for every fourth agent at once. The runs get manifests, and are evicted."""
    cluster = _create_connected_cluster(meter, size)
    count = size.agents // 4
    for number in range(count):
        _submit_job(cluster, name=f"job{number}", cpus=40, cron="* * * * *", results="s3://bucket")
    _wait_until(cluster, lambda: cluster.sent[RunTask] == count)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(eviction, "FINISHED_JOBS_MAX", 1)
        _report_instances(cluster, TaskState.FINISHED, RunSummary(upload=Upload.STORED))
        _wait_until(cluster, lambda: cluster.sent[WriteManifest] > 0)
        _wait_until(cluster, lambda: len(cluster.registry.jobs.finished) == 1)
    return cluster.peaks


def grow_a_pool(meter: Meter, size: Size) -> dict[str, int]:
    """Let a pool create all machines of the cluster for a job that waits."""
    cluster = MeteredCluster(meter, RegistryState())
    cluster.wait(2_000)  # Each periodic task runs once, however soon the pool is complete.
    settings = PoolSettings(hook="local", resources="cpus:1;mem:4096", max=size.agents, delay="0s")
    cluster.feed(ev.CommandRequested(1, SetPool(change_pool("pool", None, settings))))
    _submit_job(cluster, cpus=1, count=size.agents)
    _wait_until(cluster, lambda: cluster.sent[fx.RunHook] == size.agents)
    return cluster.peaks


def reboot_all_agents(meter: Meter, size: Size) -> dict[str, int]:
    """Let all agents return from a reboot while their old links are open, and audit results."""
    cluster = _create_connected_cluster(meter, size)
    for number in range(size.agents):
        _report_all_tasks(cluster, number, TaskState.FINISHED)
        cluster.wait(1)
    count = 10
    _submit_job(cluster, cpus=40, count=count)
    _wait_until(cluster, lambda: cluster.sent[RunTask] == count)
    _report_instances(cluster, TaskState.FINISHED)
    for number in range(size.agents):
        incarnation = replace(incarnation_of(number), id=f"rebooted-{number}")
        hello = _create_hello(cluster, number)
        cluster.feed(replace(hello, link_id=LinkId(size.agents + number), incarnation=incarnation))
    _wait_until(cluster, lambda: cluster.sent[Welcome] == 2 * size.agents)
    cluster.wait(2_000)  # Each periodic task runs while all agents register.
    for number in range(size.agents):
        cluster.feed(Inventory(LinkId(size.agents + number), ()))
        cluster.wait(1)
    _wait_until(cluster, lambda: cluster.sent[VerifyResults] == count)
    return cluster.peaks


def inherit_a_deep_queue(meter: Meter, size: Size) -> dict[str, int]:
    """Take over a queue with a job for each task of the size. Every other job has its own size."""
    cluster = MeteredCluster(meter, RegistryState())
    for number in range(size.tasks):
        memory_mib = number if number % 2 else 1
        _submit_job(cluster, name=f"job{number}", cpus=1, memory=memory_mib)
    del cluster.leader
    cluster.elect()
    cluster.agent_connects(info=an_agent(cpus=2, mem_mib=2 * size.tasks))
    _wait_until(cluster, lambda: cluster.leader.state.jobs.inheritance.is_complete)
    _wait_until(cluster, lambda: cluster.sent[RunTask] == 2)
    cluster.wait(3_000)
    return cluster.peaks


FULL_SIZES: Final[dict[Scenario, Size]] = {
    serve_frameworks: FULL_SIZE,
    start_job_after_takeover: FULL_SIZE,
    invite_agents_and_share_rules: FULL_SIZE,
    reserve_agents: FULL_SIZE,
    lose_half_of_the_agents: Size(agents=2_000, tasks_per_agent=60, frameworks=10),
    forget_all_agents: Size(agents=1_000, tasks_per_agent=2, frameworks=10),
    fail_all_instances: Size(agents=100, tasks_per_agent=100, frameworks=0),
    inherit_a_deep_queue: Size(agents=10_000, tasks_per_agent=2, frameworks=0),
    accept_an_offer: Size(agents=2_000, tasks_per_agent=2, frameworks=10),
    cancel_a_job: Size(agents=1_000, tasks_per_agent=2, frameworks=10),
    run_cron_jobs: Size(agents=1_000, tasks_per_agent=2, frameworks=10),
    evacuate_checkpoints: Size(agents=1_000, tasks_per_agent=4, frameworks=0),
    grow_a_pool: Size(agents=1_000, tasks_per_agent=0, frameworks=0),
    reboot_all_agents: Size(agents=1_000, tasks_per_agent=2, frameworks=10),
    update_a_service: Size(agents=300, tasks_per_agent=20, frameworks=10),
    move_a_service: Size(agents=300, tasks_per_agent=20, frameworks=10),
    route_to_a_service: Size(agents=1_000, tasks_per_agent=2, frameworks=10),
    spread_a_service: Size(agents=1_000, tasks_per_agent=2, frameworks=10),
    cover_all_agents: Size(agents=1_000, tasks_per_agent=2, frameworks=10),
    drain_all_agents: Size(agents=140, tasks_per_agent=20, frameworks=10),
}
"""All scenarios, each with the size at which its iterations must still be short.

The sizes from `accept_an_offer` on are limited by the growth that `test_loop_latency.py` lists.
"""


def _create_cluster(meter: Meter, size: Size) -> MeteredCluster:
    registry = crowded_registry(size.tasks, size.tasks_per_agent, size.frameworks)
    registry.changes.commit()  # Otherwise the takeover would free an undo log of all tasks.
    return MeteredCluster(meter, registry)


def _create_connected_cluster(meter: Meter, size: Size) -> MeteredCluster:
    """Return a cluster whose agents have connected with the incarnations in their records."""
    cluster = _create_cluster(meter, size)
    for number in range(size.agents):
        cluster.feed(replace(_create_hello(cluster, number), incarnation=incarnation_of(number)))
        cluster.wait(1)
    return cluster


def _wait_until(cluster: MeteredCluster, condition: Callable[[], bool]) -> None:
    deadline_ms = cluster.now_ms + 120_000
    while not condition():
        assert cluster.now_ms < deadline_ms, cluster.sent
        cluster.wait(10)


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
    tasks = cluster.registry.tasks_of_agent(agent_id_of(agent_number))
    reports = [_create_report(task, state) for task in tasks]
    cluster.report(*reports, link_id=LinkId(agent_number))


def _report_instances(
    cluster: MeteredCluster, state: TaskState, summary: RunSummary | None = None
) -> None:
    for task in list(cluster.registry.tasks_of_framework(JOBS)):
        link = cluster.leader.state.agents.link_of[task.agent_id]
        report = replace(_create_report(task, state), summary=summary)
        cluster.report(report, link_id=link.link_id)
        cluster.wait(1)


def _create_report(task: TaskRecord, state: TaskState) -> StatusUpdate:
    return a_report(
        state,
        task.sequence + 1,
        fence=task.fence,
        task_id=task.info.task_id,
        agent_id=task.agent_id,
        framework_id=task.framework_id,
    )
