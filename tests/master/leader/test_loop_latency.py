"""No iteration of a leader's event loop is long, or grows with the cluster.

During an iteration the leader sends no heartbeats, and its followers may start an election. These
tests count executed lines. `tests.bench.leader_iterations` times the same scenarios, and so also
sees work in C.

The bound holds with 200,000 tasks and 100 frameworks. `KNOWN_GROWTH` and `KNOWN_GROWTH_UNDER_LOAD`
list the measured exceptions. A retry also walks over the dependents of its job. Four exceptions are
by design, and their docstrings explain them:

* `find_replaceable` in `master/leader/services/replacements.py`
* `_service_usage` in `master/leader/scheduler/reservations.py`
* the first search in `master/leader/scheduler/memory/agent_index.py`
* `BeginLockout` in `master/registry/cluster/lockout.py`
"""

import asyncio
import itertools
from collections.abc import Callable
from dataclasses import replace
from pkgutil import resolve_name
from typing import Final, NamedTuple

import pytest

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import ONE_CORE, STREAM, LedCluster, a_task, updates_in
from tests.harness.leader.load_scenarios import (
    FULL_SIZES,
    Scenario,
    Size,
    accept_an_offer,
    cover_all_agents,
    drain_all_agents,
    evacuate_checkpoints,
    fail_all_instances,
    forget_all_agents,
    grow_a_pool,
    inherit_a_deep_queue,
    invite_agents_and_share_rules,
    lose_half_of_the_agents,
    move_a_service,
    reboot_all_agents,
    route_to_a_service,
    run_cron_jobs,
    spread_a_service,
    update_a_service,
)
from tests.harness.line_counter import count_lines
from tests.harness.master.content_masters import LEADING, uris_of
from trimast.master.api.access.lockout_routes import filter_in_batches
from trimast.master.content.references import find_references_blocking
from trimast.master.leader import events as ev
from trimast.master.leader.frameworks.accept_steps import STEPS_MAX
from trimast.master.leader.liveness import traffic as link_traffic
from trimast.master.leader.liveness.links import MS_PER_AGENT
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.metrics.gauges import StateCollector
from trimast.master.registry.services.addresses import services_of
from trimast.master.registry.snapshot import capture
from trimast.master.views.cluster.counts import cluster_counts
from trimast.master.views.cluster.roles import role_rows
from trimast.model.ids import OfferId, TaskId

pytestmark = pytest.mark.heavy

LINES_MAX: Final = 100_000
"""The bound on one iteration. So many lines take about 20 ms."""
SMALL: Final = Size(agents=60, tasks_per_agent=2, frameworks=4)
LARGE: Final = replace(SMALL, agents=4 * SMALL.agents)
GROWTH_MAX: Final = 1.1
SLACK_LINES: Final = 50
"""Two full batches may differ by this factor plus these lines, because their items differ."""

TREE_GROWTH_MAX: Final[dict[Scenario, float]] = {inherit_a_deep_queue: 3 / 2}
"""A change of the queue takes logarithmic time. Its tree has three levels there instead of two."""

KNOWN_GROWTH: Final = {
    # `take_over` walks over the agents for their absences, phases and ports.
    "takeover": 6,
    # `drain_agents` looks for draining agents among all agents.
    "DRAIN_AGENTS": 2,
    # `resolve_differences` looks for a link with differences, after a takeover or a restore.
    "RESOLVE_DIFFERENCES": 1,
    # `AgentIndex.search` skips the entries of agents that have become full.
    "MAKE_OFFERS": 3,
    # `task_ids_of` lists the tasks of the framework.
    "decided RemoveFramework": 1,
}
"""The iterations that do grow with the cluster, and their lines for each further agent.

They stay below `LINES_MAX` at full size. The first search for a job that fits on no agent does not,
with 23 lines for each agent. The scenario `reserve_agents` leaves that search out.
"""

KNOWN_GROWTH_UNDER_LOAD: Final[dict[Scenario, dict[str, int]]] = {
    # The first batch of an ACCEPT walks over all of its tasks, as in `_record_waiting`.
    # That exceeds the bound from about 7,000 tasks.
    accept_an_offer: {"OffersAccepted": 24},
    run_cron_jobs: {
        # `AgentIndex.search` examines the busy agents behind the first one that fits.
        # That exceeds the bound from about 1,200 agents.
        "MAKE_OFFERS": 14,
        # `_trim_list` sorts all finished jobs.
        "EVICT_JOBS": 1,
    },
    # Both walk over all machines of pools.
    # That exceeds the bound from about 4,000 machines.
    grow_a_pool: {"SCALE_POOLS": 15, "apply RequestMachines": 5},
    reboot_all_agents: {
        # `decide_challenges` looks for a hello that is due among all that wait.
        "DECIDE_CHALLENGES": 3,
        # `update_agent_index` handles all agents that have returned since its last call.
        # That exceeds the bound from about 5,000 agents at once.
        "RETRY_INSTANCES": 7,
    },
    update_a_service: {
        # `find_replaceable` compares the service with all eligible agents.
        # That exceeds the bound from about 350 agents.
        "ADVANCE_ROLLING_UPDATES": 289,
        # These walk over all instances of the service.
        "SCALE_SERVICES": 3,
        "SPREAD_SERVICES": 2,
        "apply SubmitJob": 4,
        "apply SurgeInstances": 2,
        "decided SurgeInstances": 3,
    },
    cover_all_agents: {
        # `_search` passes the agents that have their instance.
        # That exceeds the bound from about 2,500 agents.
        "MAKE_OFFERS": 34,
        # `_numbers_down` walks over all instances of the service.
        "decided ScaleJob": 8,
    },
    # A drain calls `find_replaceable` too.
    move_a_service: {"DRAIN_AGENTS": 232},
    drain_all_agents: {
        # `drain.STOPPED_MAX` limits the kills on each agent, but not their sum.
        # That exceeds the bound from about 3,000 tasks with the same deadline.
        "DRAIN_AGENTS": 86,
    },
}
"""Like `KNOWN_GROWTH`, but for one scenario. The sizes in the comments are extrapolated."""


class BatchSize(NamedTuple):
    """Two values for a constant that limits a batch or a rate.

    Attributes:
        small: A value that the small cluster already reaches. An iteration may grow until its
            batch is full, so any growth with this value is unbounded.
        verified: The largest real value with which the test at full size has passed.
    """

    small: int
    verified: int


BATCH_SIZES: Final = {
    "leader.agents.absences.RECORDED_MAX": BatchSize(small=10, verified=200),
    "leader.agents.dead_agents.STEPS_MAX": BatchSize(small=10, verified=500),
    "leader.agents.loss.CONFIRMED_MAX": BatchSize(small=10, verified=100),
    "leader.agents.loss.EXAMINED_MAX": BatchSize(small=20, verified=1_000),
    "leader.agents.loss.MARKED_AGENTS_MAX": BatchSize(small=5, verified=50),
    "leader.agents.pings.EARLY_PINGS_MAX": BatchSize(small=1, verified=5),
    "leader.agents.pings.EXAMINED_MAX": BatchSize(small=10, verified=500),
    "leader.allocation.CHECKS_MAX": BatchSize(small=50, verified=700),
    "leader.allocation.OFFERS_MAX": BatchSize(small=20, verified=300),
    "leader.allocator.allocator.RECONSIDERED_MAX": BatchSize(small=20, verified=250),
    "leader.allocator.pacer.BURST": BatchSize(small=20, verified=500),
    "leader.allocator.pacer.OFFERS_PER_SECOND": BatchSize(small=10, verified=250),
    "leader.holders.controller.STEPS_MAX": BatchSize(small=10, verified=200),
    "leader.frameworks.accept_steps.STEPS_MAX": BatchSize(small=10, verified=100),
    "leader.frameworks.paced_responses.BATCH_EFFECTS_MAX": BatchSize(small=10, verified=100),
    "leader.frameworks.paced_responses.BATCH_ITEMS_MAX": BatchSize(small=20, verified=1_000),
    "leader.frameworks.subscription.RETIRED_MAX": BatchSize(small=10, verified=100),
    "leader.agents.lost_instances.EXAMINED_MAX": BatchSize(small=20, verified=500),
    "leader.agents.lost_instances.EXAMINED_TASKS_MAX": BatchSize(small=40, verified=2_500),
    "leader.agents.lost_instances.STOPPED_MAX": BatchSize(small=20, verified=500),
    "leader.jobs.stops.STOPPED_MAX": BatchSize(small=20, verified=500),
    "leader.pools.machines.COST_MAX": BatchSize(small=50, verified=500),
    "leader.pools.machines.REQUESTED_MAX": BatchSize(small=50, verified=100),
    "leader.results.eviction.EVICTED_MAX": BatchSize(small=5, verified=50),
    "leader.results.eviction.STEPS_MAX": BatchSize(small=5, verified=1_000),
    "leader.results.manifests.COST_MAX": BatchSize(small=20, verified=2_000),
    "leader.holders.result_audit.EXAMINED_MAX": BatchSize(small=10, verified=200),
    "leader.scheduler.queue_updates.REQUEUED_MAX": BatchSize(small=20, verified=50),
    "leader.scheduler.reservations.RESERVED_MAX": BatchSize(small=10, verified=200),
    "leader.scheduler.starts.SAMPLE": BatchSize(small=10, verified=64),
    "leader.scheduler.starts.STARTED_MAX": BatchSize(small=10, verified=50),
    "leader.scheduler.state.WAITING_CHECKED": BatchSize(small=20, verified=1_000),
    "leader.services.every_agent.BATCH": BatchSize(small=10, verified=200),
    "leader.services.spreading.EXAMINED_MAX": BatchSize(small=10, verified=100),
    "leader.scheduler.inherited_jobs.RESUMED_MAX": BatchSize(small=10, verified=100),
    "server.admission.PRESENTED_MAX": BatchSize(small=10, verified=100),
}


@pytest.fixture
def small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, size in BATCH_SIZES.items():
        monkeypatch.setattr(f"trimast.master.{name}", size.small)
    monkeypatch.setattr(link_traffic, "MS_PER_AGENT", 10 * MS_PER_AGENT)


def find_long_iterations(peaks: dict[str, int]) -> dict[str, int]:
    return {kind: lines for kind, lines in peaks.items() if lines > LINES_MAX}


def find_growing_iterations(
    scenario: Scenario, small_peaks: dict[str, int], large_peaks: dict[str, int]
) -> dict[str, tuple[int, int]]:
    """Return the kinds of iteration that are longer in the large cluster, with both peaks."""
    added_agents = LARGE.agents - SMALL.agents
    known_growth = KNOWN_GROWTH | KNOWN_GROWTH_UNDER_LOAD.get(scenario, {})
    growth_max = TREE_GROWTH_MAX.get(scenario, GROWTH_MAX)
    growing = {}
    for kind, large_lines in large_peaks.items():
        small_lines = small_peaks.get(kind, 0)
        known_lines = known_growth.get(kind, 0) * added_agents
        if large_lines > growth_max * small_lines + SLACK_LINES + known_lines:
            growing[kind] = (small_lines, large_lines)
    return growing


@pytest.mark.usefixtures("small_batches")
@pytest.mark.parametrize("scenario", FULL_SIZES)
def test_no_iteration_grows_with_the_cluster(scenario: Scenario) -> None:
    small_peaks = scenario(count_lines, SMALL)
    large_peaks = scenario(count_lines, LARGE)
    assert find_long_iterations(small_peaks) == {}
    assert find_long_iterations(large_peaks) == {}
    assert find_growing_iterations(scenario, small_peaks, large_peaks) == {}


@pytest.mark.usefixtures("small_batches")
def test_every_periodic_task_is_measured() -> None:
    kinds: set[str] = set()
    for scenario in (
        invite_agents_and_share_rules,
        reboot_all_agents,
        run_cron_jobs,
        evacuate_checkpoints,
        forget_all_agents,
        inherit_a_deep_queue,
        spread_a_service,
        route_to_a_service,
        cover_all_agents,
    ):
        assert scenario in FULL_SIZES
        kinds.update(scenario(count_lines, replace(SMALL, agents=30)))
    assert {task.name for task in PeriodicTask} - kinds == set()


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("scenario", FULL_SIZES)
def test_no_iteration_of_a_leader_takes_long_at_full_size(scenario: Scenario) -> None:
    peaks = scenario(count_lines, FULL_SIZES[scenario])
    assert find_long_iterations(peaks) == {}


@pytest.mark.parametrize("name", BATCH_SIZES)
def test_no_real_batch_is_larger_than_was_verified_at_full_size(name: str) -> None:
    real_size = resolve_name(f"trimast.master.{name}")
    assert real_size <= BATCH_SIZES[name].verified, "run the long tests, and then raise `verified`"


def test_no_iteration_takes_long_while_all_instances_of_a_large_job_fail_at_once() -> None:
    """Case 11 of jobs, with enough instances to fill batches of the real size."""
    peaks = fail_all_instances(count_lines, Size(agents=15, tasks_per_agent=100, frameworks=0))
    assert find_long_iterations(peaks) == {}


def count_lines_with_queue(depth: int) -> dict[str, int]:
    """Return the total cost of each operation that must not walk over the waiting jobs."""
    cluster = JobCluster()
    registry = cluster.registry
    for number in range(depth):
        cluster.submit(name=f"job{number}", memory=1 + number % 3, uris=uris_of(64 * "0"))
    collector = StateCollector(
        log_status=lambda: LEADING,
        peers=list,
        registry=registry,
        leader=lambda: cluster.leader.state,
        clock_ms=lambda: registry.clock_ms,
    )

    def fail_over() -> None:
        cluster.elect()
        cluster.connect("a1", an_agent(cpus=20))
        cluster.wait(100)
        assert len(cluster.started) == 20

    operations: dict[str, Callable[[], object]] = {
        "takeover until 20 jobs have started": fail_over,
        "scrape, with the summaries of the status": lambda: list(collector.collect()),
        "counts of the web UI": lambda: cluster_counts(registry, cluster.leader.state),
        "jobs of the timeline": registry.jobs.list_attempted,
        "roles": lambda: role_rows(registry, cluster.leader.state),
        "services": lambda: services_of(registry),
        "references to files": lambda: find_references_blocking(registry.jobs),
        "capture of a snapshot": lambda: capture(registry),
    }
    return {name: count_lines(operation)[1] for name, operation in operations.items()}


@pytest.mark.usefixtures("small_batches")
def test_neither_a_takeover_nor_a_summary_walks_over_the_waiting_jobs() -> None:
    shallow = count_lines_with_queue(40)
    deep = count_lines_with_queue(400)
    for name, lines in deep.items():
        assert lines <= shallow[name] + SLACK_LINES, name


INJECTION_POINTS: Final = {
    "AgentDisconnected": "trimast.master.leader.dispatch.on_agent_disconnected",
    "EXPIRE_FILTERS": "trimast.master.leader.allocator.allocator.OfferFilters.drop_expired",
    "apply RecordAbsences": "trimast.master.registry.cluster.agents.RecordAbsences.apply",
}
"""A handler, a periodic task and a command, each with a function that only it calls."""


def measure_with_one_loop(kind: str, size: Size, *, passes: int) -> dict[str, int]:
    """Return the peaks of a scenario in which the second iteration of this kind runs a loop."""
    original: Callable[..., object] = resolve_name(INJECTION_POINTS[kind])
    call_numbers = itertools.count(1)

    def call_after_loop(*arguments: object) -> object:
        if next(call_numbers) == 2:
            for _ in range(passes):
                pass
        return original(*arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(INJECTION_POINTS[kind], call_after_loop)
        return lose_half_of_the_agents(count_lines, size)


@pytest.mark.usefixtures("small_batches")
@pytest.mark.parametrize("kind", INJECTION_POINTS)
def test_a_single_long_iteration_is_noticed(kind: str) -> None:
    peaks = measure_with_one_loop(kind, SMALL, passes=LINES_MAX)
    assert list(find_long_iterations(peaks)) == [kind]


@pytest.mark.usefixtures("small_batches")
@pytest.mark.parametrize("kind", INJECTION_POINTS)
def test_a_single_walk_over_all_agents_is_noticed(kind: str) -> None:
    small_peaks = measure_with_one_loop(kind, SMALL, passes=SMALL.agents)
    large_peaks = measure_with_one_loop(kind, LARGE, passes=LARGE.agents)
    growing = find_growing_iterations(lose_half_of_the_agents, small_peaks, large_peaks)
    assert list(growing) == [kind]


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
    assert not cluster.leader.state.frameworks.accepts


def test_a_lockout_probes_few_machines_in_each_iteration() -> None:
    handshakes_max = 16  # Their work is in C, so lines do not measure it.
    names = sorted(f"a{number}" for number in range(1_000))
    batch: list[str] = []

    async def is_lagging(name: str) -> bool:
        batch.append(name)
        return True

    async def watch_iterations() -> None:
        probing = asyncio.create_task(filter_in_batches(names, is_lagging))
        while not probing.done():
            await asyncio.sleep(0)
            assert len(batch) <= handshakes_max
            batch.clear()
        assert probing.result() == names

    asyncio.run(watch_iterations())
