"""The invariants of scheduling hold in random runs, and each one catches a broken variant.

SEEDS=2000 runs more seeds than usual; SEED=7 repeats that one.
"""

import os
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.backfill_run import RandomBackfillRun
from tests.harness.leader.faulty_schedulers import (
    BROKEN_ROLLOUTS,
    forget_avoided_agents,
    ignore_max_per_agent,
    is_caught,
    miss_freed_resources,
    never_return_to_an_agent,
    restart_everything,
)
from tests.harness.leader.gpu_run import RandomGpuRun
from tests.harness.leader.invariants import Violation, require
from tests.harness.leader.job_cluster import an_agent
from tests.harness.leader.led_cluster import SETTINGS
from tests.harness.leader.monitors import shorten_delays
from tests.harness.leader.random_cluster import (
    CheckedCluster,
    RandomRun,
    RandomServiceRun,
    RandomVolumeRun,
    check_isolation,
    place_beside_rivals,
)
from tests.harness.leader.random_jobs import CHOICES, DRAWN_SEPARATELY, NOT_DRAWN, OF_TEAMS
from tests.harness.leader.rollout_coverage import SITUATIONS, RolloutCoverage
from tests.harness.leader.rules_run import RandomRulesRun
from tests.simulation.seeds import with_long
from trimast.master.leader.scheduler import feasibility, queue_updates, starts
from trimast.master.leader.scheduler import state as scheduler
from trimast.master.leader.scheduler.forecast import AgentForecast
from trimast.master.leader.scheduler.memory.reservations import Reservation
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.registry.job_commands import reports
from trimast.master.registry.job_commands.submission import JobAction
from trimast.master.registry.jobs import lifecycle, volumes
from trimast.master.registry.jobs.lifecycle import AttemptOutcome
from trimast.master.registry.records import JobVolume
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.choices import Strategy
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.spec import JobSpec
from trimast.model.task_lifecycle import TaskState

SEED = os.environ.get("SEED")
SEEDS = [int(SEED)] if SEED else range(int(os.environ.get("SEEDS", "12")))


@pytest.fixture(autouse=True)
def short_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    shorten_delays(monkeypatch)


def test_every_field_of_a_job_is_drawn() -> None:
    assert {*CHOICES, *DRAWN_SEPARATELY, *OF_TEAMS, *NOT_DRAWN} == set(JobSpec.__struct_fields__)


@pytest.mark.parametrize("seed", with_long(SEEDS, short=6))
def test_the_invariants_hold(seed: int) -> None:
    run = RandomRun(seed)
    history = run.run()
    run.check_progress()
    if seed % 4 == 0:
        beside = RandomRun(seed, has_unschedulable=True).run()
        check_isolation(history, beside)
        is_same = place_beside_rivals(seed, rivals=0) == place_beside_rivals(seed, rivals=3)
        require(is_same, "strategy", "waiting jobs of other roles have changed a placement")


@pytest.mark.parametrize("seed", with_long(SEEDS, short=4))
def test_the_invariants_hold_under_rules(seed: int) -> None:
    run = RandomRulesRun(seed)
    run.run()
    run.check_progress()


@pytest.mark.parametrize("seed", with_long(SEEDS, short=3))
def test_the_invariants_hold_with_shares_of_gpus(seed: int) -> None:
    run = RandomGpuRun(seed)
    run.run()
    run.check_progress()


def test_a_replacement_may_use_the_quota_of_an_agent_that_was_given_up() -> None:
    cluster = CheckedCluster()
    cluster.set_role("team", limit="cpus:2")
    lost = cluster.connect("a1", an_agent(cpus=1))
    cluster.submit(name="batch", role="team", lost_after="5s", gang=True)
    cluster.order(JobName("batch"), JobAction.HOLD)
    cluster.connect("a2", an_agent(cpus=4))
    cluster.deploy(role="team", count=1)
    cluster.settle()
    cluster.disconnect(lost)
    cluster.wait(10_000)
    cluster.deploy("v2", role="team", count=1, cpus=2)
    cluster.settle(2_000)
    assert cluster.registry.agents[lost].is_reachable
    assert cluster.running[AgentId("a2")].keys() == {"web.0.1"}


def test_an_overdue_attempt_does_not_put_its_job_behind_newer_ones() -> None:
    cluster = CheckedCluster()
    lost = cluster.connect("a1", an_agent(cpus=1))
    cluster.submit(name="older", lost_after="2s")
    cluster.connect("a3", an_agent(cpus=1))  # Without a working agent, the brake would engage.
    cluster.submit(name="other")
    cluster.submit(name="newer")
    cluster.disconnect(lost)
    cluster.wait(5_000)
    spare = cluster.connect("a2", an_agent(cpus=1))
    cluster.wait(1_000)
    assert cluster.running[spare].keys() == {"older.0.1"}


def delay_of_retry_ms(*, unschedulable: int) -> int:
    """Return how late a retry starts that is due 50 ms after a failover."""
    cluster = CheckedCluster()
    cluster.connect("a1", an_agent(cpus=4))
    for number in range(unschedulable):
        cluster.submit(name=f"never{number}", memory=99_999, priority=100)
    name = cluster.submit(retries=1)
    cluster.end(*cluster.all_running, state=TaskState.FAILED)
    due_ms = cluster.registry.jobs.instances[name][0].not_before_ms
    cluster.wait(due_ms - cluster.leader.state.clock_ms(cluster.now_ms) - 50)
    cluster.elect("m2")
    cluster.connect("a1", an_agent(cpus=4))
    while not cluster.all_running:
        cluster.wait(10)
    return cluster.leader.state.clock_ms(cluster.now_ms) - due_ms


def test_unschedulable_jobs_may_shift_a_retry_within_one_tick() -> None:
    # With more jobs, a new leader reads this one when it is due already, and needs no timer.
    beside_ms = delay_of_retry_ms(unschedulable=3)
    assert 0 <= beside_ms < delay_of_retry_ms(unschedulable=0) <= SETTINGS.tick_ms

    first, retry = ((TaskId(f"job.0.{attempt}"), AgentId("a1")) for attempt in (0, 1))
    check_isolation([[], [retry]], [[retry], []])
    with pytest.raises(Violation, match="isolation"):
        check_isolation([[], [first]], [[first], []])


def start_array_after_slow_pull() -> None:
    cluster = CheckedCluster()
    cluster.connect("a1", an_agent(cpus=4))
    cluster.submit(image="debian", count=3)
    cluster.wait(3_000)
    (first,) = cluster.registry.tasks.values()
    cluster.report_from(first.agent_id, cluster.running_report(first))
    cluster.wait(3_000)
    assert len(cluster.all_running) == 3


def test_a_job_may_wait_for_its_first_pull_but_no_longer(monkeypatch: pytest.MonkeyPatch) -> None:
    start_array_after_slow_pull()
    monkeypatch.setattr(scheduler, "awaits_digest", lambda _: True)
    with pytest.raises(Violation, match="progress"):
        start_array_after_slow_pull()


def count_drops_as_failures(patch: pytest.MonkeyPatch) -> None:
    def careless(update: Any, **more: Any) -> AttemptOutcome:
        outcome = lifecycle.outcome_of(update, **more)
        return AttemptOutcome.FAILED if outcome is AttemptOutcome.REVOKED else outcome

    patch.setattr(reports, "outcome_of", careless)


def queue_unschedulable_jobs(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(queue_updates, "find_lasting_obstacle", lambda _: None)


def deal_agents_to_roles(patch: pytest.MonkeyPatch) -> None:
    def dealt(state: JobScheduler, job: JobInfo) -> Iterator[AgentId]:
        agents = feasibility.candidate_agents(state, job)
        roles = len(state.queue.roles)
        return islice(agents, 0, None, roles if job.policy.strategy is Strategy.SPREAD else 1)

    patch.setattr(starts, "candidate_agents", dealt)


def return_at_once_beside_other_roles(patch: pytest.MonkeyPatch) -> None:
    avoids_until_ms = starts.avoids_until_ms

    def hasty(state, *others):
        return 0 if len(state.queue.roles) > 1 else avoids_until_ms(state, *others)

    patch.setattr(starts, "avoids_until_ms", hasty)


@pytest.mark.long
@pytest.mark.parametrize(
    ("invariant", "variant"),
    [
        ("limits", ignore_max_per_agent),
        ("at most once", restart_everything),
        ("no false failures", count_drops_as_failures),
        ("work conservation", miss_freed_resources),
        ("isolation", queue_unschedulable_jobs),
        ("strategy", deal_agents_to_roles),
        ("strategy", return_at_once_beside_other_roles),
        ("strategy", forget_avoided_agents),
        ("progress", never_return_to_an_agent),
    ],
)
def test_a_broken_variant_is_caught(
    invariant: str, variant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    variant(monkeypatch)
    assert is_caught(invariant, test_the_invariants_hold)


@pytest.mark.parametrize("seed", with_long(SEEDS, short=2))
def test_the_invariants_of_rollouts_hold(seed: int) -> None:
    run = RandomServiceRun(seed)
    run.run()
    run.check_rollouts_end()
    run.check_moves_end()
    run.check_progress()


@pytest.mark.long
def test_rollouts_meet_every_kind_of_update_and_fault() -> None:
    seen: set[str] = set()
    for run in map(RandomServiceRun, range(30)):
        coverage = RolloutCoverage()
        run.cluster.monitor = coverage
        run.run()
        seen |= coverage.seen
        if seen == SITUATIONS:
            break
    assert seen == SITUATIONS


@pytest.mark.long
@pytest.mark.parametrize(("invariant", "variant"), BROKEN_ROLLOUTS)
def test_a_broken_rollout_is_caught(
    invariant: str, variant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    variant(monkeypatch)
    assert is_caught(invariant, test_the_invariants_of_rollouts_hold)


@pytest.mark.parametrize("seed", with_long(SEEDS, short=2))
def test_the_invariants_of_volumes_hold(seed: int) -> None:
    run = RandomVolumeRun(seed)
    run.run()
    run.check_rollouts_end()
    run.check_moves_end()
    run.check_progress()


def overlook_writers(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(volumes, "find_writer", lambda *_: None)


def start_empty_each_time(patch: pytest.MonkeyPatch) -> None:
    def forgetful(registry: RegistryState, volume: JobVolume) -> None:
        put_job_volume(registry, replace(volume, held=volume.key.held_since(volume.last_fence)))

    put_job_volume = RegistryState.put_job_volume
    patch.setattr(RegistryState, "put_job_volume", forgetful)


@pytest.mark.long
@pytest.mark.parametrize(
    ("invariant", "variant"), [("one writer", overlook_writers), ("pinning", start_empty_each_time)]
)
def test_a_broken_volume_is_caught(
    invariant: str, variant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    variant(monkeypatch)
    assert is_caught(invariant, test_the_invariants_of_volumes_hold)


@pytest.mark.parametrize("seed", with_long(SEEDS, short=0))
def test_the_invariants_of_backfill_hold(seed: int) -> None:
    run = RandomBackfillRun(seed)
    run.run()
    run.check_progress()


@pytest.mark.long
@pytest.mark.parametrize(
    ("invariant", "owner", "method", "result"),
    [
        ("backfill", Reservation, "lends_to", True),
        ("backfill", AgentForecast, "find_in_the_way", ()),
        ("work conservation", Reservation, "lends_to", False),
    ],
)
def test_a_broken_backfill_is_caught(
    invariant: str, owner: type, method: str, result: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner, method, lambda *_: result)
    assert is_caught(invariant, test_the_invariants_of_backfill_hold)
