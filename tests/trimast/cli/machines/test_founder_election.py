"""Random elections with late boots, stale and lost ballots, and differing DNS responses."""

from random import Random

import pytest

from trimast.cli.machines import founder_election
from trimast.cli.machines.founder_election import Ballot, advance_ballot

SEEDS = range(300)
SIZE = 3
FAULTY_STEPS = 150


def count_founders(seed: int) -> int:
    random = Random(seed)
    count = random.randint(SIZE, 3 * SIZE)
    is_fixed = random.random() < 0.5
    machine_ids = [f"{number:03}" for number in random.sample(range(1000), count)]
    histories = [[Ballot(machine_id, machine_id)] for machine_id in machine_ids]

    def step(history: list[Ballot], seen: list[Ballot], addresses: int) -> None:
        quorum = founder_election.count_quorum(SIZE, addresses, is_fixed=is_fixed)
        ballot = advance_ballot(history[-1], seen, quorum)
        if ballot != history[-1]:
            history.append(ballot)

    reachable = [set(range(count))] * count
    for number in range(FAULTY_STEPS):
        if number % 50 == 0:
            side = set(random.sample(range(count), random.randint(1, count)))
            rest = set(range(count)) - side
            reachable = [side if machine in side else rest for machine in range(count)]
        machine = random.randrange(count)
        # DNS gains a record with each machine, and a cache may have any earlier response.
        addresses = count if is_fixed else random.randint(1, count)
        responding = [other for other in reachable[machine] if other < addresses]
        seen = [random.choice(histories[other]) for other in responding if random.random() < 0.9]
        step(histories[machine], seen, addresses)
    for history in histories * (count + 1):
        step(history, [other[-1] for other in histories], count)
    return sum(history[-1].has_won for history in histories)


def test_exactly_one_machine_founds_the_cluster() -> None:
    assert [seed for seed in SEEDS if count_founders(seed) != 1] == []


def test_a_quorum_of_only_the_expected_size_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(founder_election, "count_quorum", lambda size, *_, **__: size)
    assert any(count_founders(seed) > 1 for seed in SEEDS)


def test_a_vote_that_leaves_a_standing_candidate_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(founder_election, "can_change_vote", lambda *_: True)
    assert any(count_founders(seed) > 1 for seed in SEEDS)
