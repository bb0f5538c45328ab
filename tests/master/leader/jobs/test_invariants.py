"""The invariants of scheduling hold in random runs, and each one catches a broken variant.

SEEDS=2000 runs more seeds than usual; SEED=7 repeats that one.
"""

import os
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

import pytest
from msgspec.structs import replace

from tests.master.leader.jobs.invariants import Violation, require
from tests.master.leader.jobs.monitors import shorten_delays
from tests.master.leader.jobs.random_cluster import RandomRun, place_beside_rivals
from tests.master.leader.jobs.random_jobs import CHOICES, DRAWN_SEPARATELY
from tests.simulation.seeds import with_long
from trimast.master.leader.jobs import feasibility, placement, queue_updates, replacements, starts
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs import lifecycle, reports
from trimast.master.registry.jobs import starts as start_commands
from trimast.master.registry.jobs.lifecycle import AttemptOutcome
from trimast.model.ids import AgentId
from trimast.model.jobs.choices import Strategy
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.spec import JobSpec

SEED = os.environ.get("SEED")
SEEDS = [int(SEED)] if SEED else range(int(os.environ.get("SEEDS", "12")))


@pytest.fixture(autouse=True)
def short_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    shorten_delays(monkeypatch)


def test_every_field_of_a_job_is_drawn() -> None:
    assert {*CHOICES, *DRAWN_SEPARATELY} == set(JobSpec.__struct_fields__)


@pytest.mark.parametrize("seed", with_long(SEEDS, short=6))
def test_the_invariants_hold(seed: int) -> None:
    run = RandomRun(seed)
    history = run.run()
    run.check_progress()
    if seed % 4 == 0:
        beside = RandomRun(seed, has_unschedulable=True).run()
        require(beside == history, "isolation", "unschedulable jobs have changed a start")
        is_same = place_beside_rivals(seed, rivals=0) == place_beside_rivals(seed, rivals=3)
        require(is_same, "strategy", "waiting jobs of other roles have changed a placement")


def ignore_max_per_agent(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(feasibility.Snapshot, "running_on", lambda *_: 0)
    patch.setattr(start_commands, "_spare_slots", lambda *_: 99)


def restart_everything(patch: pytest.MonkeyPatch) -> None:
    def careless(job: Any, *others: Any) -> Any:
        return lifecycle.next_step(replace(job, is_at_most_once=False), *others)

    patch.setattr(reports, "next_step", careless)


def count_drops_as_failures(patch: pytest.MonkeyPatch) -> None:
    def careless(update: Any, **more: Any) -> AttemptOutcome:
        outcome = lifecycle.outcome_of(update, **more)
        return AttemptOutcome.FAILED if outcome is AttemptOutcome.REVOKED else outcome

    patch.setattr(reports, "outcome_of", careless)


def stop_without_room(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(replacements, "count_placeable", lambda *_: 99)
    patch.setattr(replacements, "assess_limits", lambda _, wanted: feasibility.Verdict(wanted))


def miss_freed_resources(patch: pytest.MonkeyPatch) -> None:
    patch.setattr("trimast.master.leader.allocator.ledger.OfferLedger.take_freed", lambda _: [])


def queue_unschedulable_jobs(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(queue_updates, "find_lasting_obstacle", lambda _: None)


def never_return_to_an_agent(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(placement.Placer, "place_again", lambda *_, **__: None)


def deal_agents_to_roles(patch: pytest.MonkeyPatch) -> None:
    def dealt(state: LeaderState, job: JobInfo) -> Iterator[AgentId]:
        agents = feasibility.candidate_agents(state, job)
        roles = len(state.jobs.queue.roles)
        return islice(agents, 0, None, roles if job.strategy is Strategy.SPREAD else 1)

    patch.setattr(starts, "candidate_agents", dealt)


def return_at_once_beside_other_roles(patch: pytest.MonkeyPatch) -> None:
    avoids_until_ms = starts.avoids_until_ms

    def hasty(state: LeaderState, *others: Any) -> int:
        return 0 if len(state.jobs.queue.roles) > 1 else avoids_until_ms(state, *others)

    patch.setattr(starts, "avoids_until_ms", hasty)


def forget_avoided_agents(patch: pytest.MonkeyPatch) -> None:
    place_again = placement.Placer.place_again
    patch.setattr(
        placement.Placer, "place_again", lambda self, _, **more: place_again(self, (), **more)
    )


def is_caught(invariant: str, test: Callable[[int], None]) -> bool:
    for seed in range(100):
        try:
            test(seed)
        except Violation as violation:
            if str(violation).startswith(invariant):
                return True
    return False


@pytest.mark.long
@pytest.mark.parametrize(
    ("invariant", "variant"),
    [
        ("limits", ignore_max_per_agent),
        ("at most once", restart_everything),
        ("no false failures", count_drops_as_failures),
        ("availability", stop_without_room),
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
