"""A leader's loop iterations stay short with 200,000 tasks, 10,000 agents and 100 frameworks.

During an iteration the leader sends no heartbeats, and its followers may start an election.
"""

import gc
from bisect import insort
from collections import Counter
from collections.abc import Iterator
from time import thread_time
from typing import Final

import pytest
from msgspec.structs import replace

from tests.bench.crowded import (
    agent_id_of,
    agent_info,
    crowded_registry,
    framework_id_of,
    framework_info,
    held_by,
    incarnation_of,
)
from tests.harness.leader.job_cluster import an_agent
from tests.harness.leader.led_cluster import (
    ONE_CORE,
    STREAM,
    LedCluster,
    a_report,
    a_task,
    updates_in,
)
from tests.harness.registry.access_commands import FOUND
from trimast.master.leader import effects as fx
from trimast.master.leader import events as ev
from trimast.master.leader.frameworks.accept_steps import STEPS_MAX
from trimast.master.leader.jobs import reservations
from trimast.master.leader.presence import StreamId
from trimast.master.registry.auth import GrantAccess
from trimast.master.registry.jobs.submission import SubmitJob
from trimast.master.server.admission import PRESENTED_MAX
from trimast.model import agent_link
from trimast.model.access import Grant, Level
from trimast.model.agent import HeldTask, inventory_digest
from trimast.model.agent_link import KillTask, LinkId, RunTask
from trimast.model.ids import AgentId, FrameworkId, OfferId, TaskId
from trimast.model.jobs.info import JOBS
from trimast.model.jobs.parser import job_from_fields
from trimast.model.task_lifecycle import TaskState

pytestmark = pytest.mark.heavy

TASKS: Final = 200_000
TASKS_AN_AGENT: Final = 20
AGENTS: Final = TASKS // TASKS_AN_AGENT
FRAMEWORKS: Final = 100
ITERATION_S_MAX: Final = 0.020
MACHINE_HELD_UP_MAX: Final = 3
"""The kernel counts some of its own work, such as allocating memory, as CPU time of this thread. So
the third longest iteration of each kind of event counts."""
ELECTIONS: Final = 50
"""The fastest one counts. A busy machine can triple the CPU time of several in a row."""


class TimedLeader(LedCluster):
    """A leader that records its longest iterations for each kind of event, in thread CPU time."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.longest_s: dict[str, list[float]] = {}
        self.sent: Counter[str] = Counter()

    def feed(self, event: ev.LeaderEvent) -> list[fx.LeaderEffect]:
        """Handle the event and those it causes, each in its own iteration. Return only offers."""
        waiting, offers = [event], []
        while waiting:
            for effect in self._timed(waiting.pop(0)):
                sent = effect.order if isinstance(effect, fx.SendOrder) else effect
                self.sent[type(sent).__name__] += 1
                if isinstance(effect, fx.Propose):
                    outcome = self._apply(effect.entry)
                    command, correlation_id = effect.entry.command, effect.correlation_id
                    waiting.append(ev.CommandDecided(command, self.index, outcome, correlation_id))
                elif isinstance(effect, fx.NotifyWhenDrained):
                    waiting.append(ev.StreamDrained(effect.stream_id))
                elif isinstance(effect, fx.SendOrder) and isinstance(sent, agent_link.Ping):
                    waiting.append(agent_link.Pong(effect.link_id))
                elif isinstance(effect, fx.SendOffers):
                    offers.append(effect)
        return list(offers)

    def _timed(self, event: ev.LeaderEvent) -> list[fx.LeaderEffect]:
        began_s = thread_time()
        effects = self.leader.handle(event, self.now_ms)
        took_s = thread_time() - began_s
        longest_s = self.longest_s.setdefault(type(event).__name__, [])
        insort(longest_s, took_s)
        del longest_s[:-MACHINE_HELD_UP_MAX]
        return effects


@pytest.fixture(scope="module")
def without_gc() -> Iterator[None]:
    gc.disable()  # Masters collect garbage in batches of their own.
    yield
    gc.enable()


@pytest.fixture(scope="module")
def cluster(without_gc: None) -> TimedLeader:
    return TimedLeader(crowded_registry(TASKS, TASKS_AN_AGENT, FRAMEWORKS))


@pytest.mark.long
def test_no_iteration_of_a_leader_takes_long_at_full_size(cluster: TimedLeader) -> None:
    registry = cluster.registry
    for number in range(AGENTS):
        agent_id = AgentId(f"A-{number}")
        held = [HeldTask(*t.key, t.fence) for t in registry.tasks_of_agent(agent_id)]
        info = registry.agents[agent_id].info
        digest = inventory_digest(held)
        cluster.feed(agent_link.Hello(LinkId(number), agent_id, info, digest, 0))
        cluster.wait(1 if number % 5 == 0 else 0)
    for number in range(FRAMEWORKS):
        framework_id = FrameworkId(f"F-{number}")
        info_of_framework = registry.frameworks[framework_id].info
        cluster.feed(ev.FrameworkSubscribed(StreamId(number), framework_id, info_of_framework))
        mine = tuple((t.info.task_id, None) for t in registry.tasks_of_framework(framework_id))
        cluster.feed(ev.ReconciliationRequested(StreamId(number), mine))
    assert cluster.sent[fx.SendUpdate.__name__] == TASKS

    offers = [e for e in cluster.wait(2_000) if isinstance(e, fx.SendOffers)]
    assert 0 < sum(len(e.offers) for e in offers) < AGENTS / 4
    for sent in offers:
        ids = tuple(offer.offer_id for offer in sent.offers)
        cluster.feed(ev.OffersDeclined(sent.stream_id, ids, refuse_ms=5_000))
    cluster.wait(2_000)

    some = list(registry.tasks.values())[:500]
    reports = tuple(
        a_report(
            TaskState.FINISHED,
            3,
            fence=task.fence,
            task_id=task.info.task_id,
            agent_id=AgentId("A-0"),
            framework_id=task.framework_id,
        )
        for task in some[:TASKS_AN_AGENT]
    )
    cluster.feed(agent_link.StatusReports(LinkId(0), reports))
    cluster.feed(ev.TeardownRequested(StreamId(1)))
    assert cluster.sent[KillTask.__name__] >= TASKS // FRAMEWORKS - 2
    for number in range(AGENTS):
        cluster.feed(ev.AgentDisconnected(LinkId(number)))
        cluster.wait(1 if number % 20 == 0 else 0)
    cluster.wait(200_000)

    assert {"DeadlinePassed", "CommandDecided", "StreamDrained"} <= set(cluster.longest_s)
    check_iterations(cluster)


@pytest.mark.long
def test_a_new_leader_offers_and_starts_a_job_at_once_at_full_size() -> None:
    cluster = TimedLeader(crowded_registry(TASKS, TASKS_AN_AGENT))
    fields = {"name": "job", "command": "x", "cpus": 1, "memory": 1}
    cluster.feed(ev.CommandRequested(1, SubmitJob(job_from_fields(fields))))
    digest = inventory_digest(held_by(0, TASKS_AN_AGENT))
    took_s: list[float] = []
    for _ in range(ELECTIONS):
        del cluster.leader  # Freeing the memory of the predecessor is no part of a takeover.
        began_s = thread_time()
        cluster.elect()
        cluster.framework_subscribes(framework_id_of(0), info=framework_info(0))
        cluster.feed(agent_link.Hello(LinkId(0), agent_id_of(0), agent_info(0), digest, 0))
        if not took_s:  # Afterwards, the agent has the job's task, and its digest differs.
            assert cluster.offers_within(5)
            assert cluster.sent[RunTask.__name__] == 1
        took_s.append(thread_time() - began_s)
    assert min(took_s) < ITERATION_S_MAX


@pytest.mark.parametrize("problem", ["none", "too large", "offer closed", "offer invalid"])
def test_an_accept_with_many_tasks_is_handled_in_batches(problem: str) -> None:
    cluster, count = LedCluster(holds_reading=True), 5 * STEPS_MAX
    cluster.agent_connects(info=an_agent(cpus=count, mem_mib=1_000 * count))
    cluster.framework_subscribes()
    offer_id = cluster.next_offer().offer_id
    if problem == "offer closed":
        cluster.feed(ev.OffersDeclined(STREAM, (offer_id,), refuse_ms=5_000))
    size = ONE_CORE.times(2 * count if problem == "too large" else 1)
    tasks = [a_task(TaskId(f"t{number}"), size) for number in range(count)]
    cluster.holds_log = True
    first = cluster.accept(*tasks, offers=[OfferId("x") if "invalid" in problem else offer_id])
    assert len(updates_in(first)) + len(cluster.held_back) == STEPS_MAX
    cluster.holds_reading = False
    rest = cluster.feed(ev.StreamDrained(STREAM)) + cluster.release_log() + cluster.wait(50)
    assert len(updates_in(first + rest)) + len(cluster.registry.tasks) == count
    assert not cluster.leader.state.accepts


@pytest.mark.long
@pytest.mark.usefixtures("without_gc")
def test_no_iteration_takes_long_with_agents_in_standby_or_new_rules() -> None:
    cluster = TimedLeader(crowded_registry(TASKS, TASKS_AN_AGENT, FRAMEWORKS))
    hellos = []
    for number in range(AGENTS):
        digest = inventory_digest(held_by(number, TASKS_AN_AGENT, FRAMEWORKS))
        hello = agent_link.Hello(LinkId(number), agent_id_of(number), agent_info(number), digest, 0)
        hellos.append(replace(hello, incarnation=incarnation_of(number)))
    for first in range(0, AGENTS, PRESENTED_MAX):
        cluster.feed(ev.AgentsStandingBy(tuple(hellos[first : first + PRESENTED_MAX])))
        # An allocation indexes the agents that have arrived since the last one, so the simulated
        # time must pass about as fast as a real leader handles these batches.
        cluster.wait(4)
    agents = cluster.leader.state.agents
    assert len(agents.uninvited) == AGENTS
    while agents.uninvited:
        cluster.wait(20)
        for link_id in list(agents.held_orders):
            cluster.feed(hellos[link_id])
    assert cluster.sent["Welcome"] == AGENTS
    grants = [GrantAccess(user, Grant(Level.DEVELOPER)) for user in ("carl", "dora")]
    for command in (FOUND, *grants):
        cluster.feed(ev.CommandRequested(1, command))
        while agents.without_rules:
            cluster.wait(100)
    assert cluster.sent["AccessRules"] == 3 * AGENTS
    check_iterations(cluster)


@pytest.mark.long
@pytest.mark.usefixtures("without_gc")
def test_no_iteration_takes_long_while_agents_are_reserved(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reservations, "RESERVE_AFTER_MS", 5_000)
    cluster = TimedLeader(crowded_registry(TASKS, TASKS_AN_AGENT))
    for number in range(AGENTS):
        digest = inventory_digest(held_by(number, TASKS_AN_AGENT))
        info = agent_info(number)
        cluster.feed(agent_link.Hello(LinkId(number), agent_id_of(number), info, digest, 0))
        cluster.wait(1 if number % 5 == 0 else 0)
    cluster.wait(15_000)  # The leader updates the records of the agents, a few at a time.
    fields = {"name": "job", "command": "x", "cpus": 64, "count": 200, "gang": True}
    cluster.feed(ev.CommandRequested(1, SubmitJob(job_from_fields(fields))))
    cluster.wait(3_000)
    cluster.longest_s.clear()
    cluster.wait(13_000)
    assert len(cluster.leader.state.jobs.reservations.by_agent) == 200
    check_iterations(cluster)


@pytest.mark.long
@pytest.mark.usefixtures("without_gc")
def test_no_iteration_takes_long_after_the_loss_of_many_large_agents() -> None:
    agents, each = 2_000, 60
    cluster = TimedLeader(crowded_registry(agents * each, each))
    for number in range(agents):
        digest = inventory_digest(held_by(number, each))
        info = agent_info(number)
        cluster.feed(agent_link.Hello(LinkId(number), agent_id_of(number), info, digest, 0))
    cluster.wait(30_000)
    cluster.longest_s.clear()

    lost_count = agents // 2  # One more would engage the brake.
    for number in range(lost_count):
        cluster.feed(ev.AgentDisconnected(LinkId(number)))
    cluster.wait(5_000)
    assert len(cluster.leader.state.jobs.lost.check_at_ms) == lost_count
    check_iterations(cluster)


def check_iterations(cluster: TimedLeader) -> None:
    too_long = {name: s for name, s in cluster.longest_s.items() if s[0] > ITERATION_S_MAX}
    assert not too_long, f"longer than {ITERATION_S_MAX} s: {too_long}"


def test_no_iteration_takes_long_while_all_instances_of_a_large_job_fail_at_once() -> None:
    """Case 11 of jobs: they are retried later, and not all at the same time."""
    agents, each = 100, 100
    count = agents * each
    cluster = TimedLeader()
    info, digest = an_agent(cpus=each, mem_mib=each), inventory_digest(())
    for number in range(agents):
        cluster.feed(agent_link.Hello(LinkId(number), AgentId(f"A-{number}"), info, digest, 0))
    fields = {"name": "job", "command": "x", "cpus": 1, "memory": 1, "count": count, "retries": 3}
    cluster.feed(ev.CommandRequested(1, SubmitJob(job_from_fields(fields))))
    cluster.wait(10_000)
    registry = cluster.registry
    assert len(registry.tasks) == count
    for number in range(agents):
        agent_id = AgentId(f"A-{number}")
        reports = tuple(
            a_report(
                TaskState.FAILED,
                1,
                fence=task.fence,
                task_id=task.info.task_id,
                agent_id=agent_id,
                framework_id=JOBS,
            )
            for task in list(registry.tasks_of_agent(agent_id))
        )
        cluster.feed(agent_link.StatusReports(LinkId(number), reports))
    assert registry.tasks == {}
    running = [len(registry.tasks) for _ in range(400) if cluster.wait(5) is not None]
    first = next(filter(None, running))
    assert first < count / 2 < running[-1], running
    check_iterations(cluster)
