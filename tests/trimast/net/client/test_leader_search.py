import math
from itertools import permutations

import pytest

from trimast.net.client.leader_search import (
    Opinion,
    Pace,
    SearchRound,
    plan_grpc_round,
    plan_http_round,
    plan_poll,
)

DEPOSED = Opinion("m1", "m1", term=4, is_leading=True)
LEADER = Opinion("m2", "m2", term=5, is_leading=True)
FOLLOWER = Opinion("m3", "m1", term=4, is_leading=False)
CANDIDATE = Opinion("m4", "", term=6, is_leading=False)


def round_with(*opinions: Opinion) -> SearchRound:
    search = SearchRound(plan_poll(1, 1))
    for opinion in opinions:
        search.on_opinion(f"{opinion.master_id}:1", opinion, elapsed_s=0)
    return search


def test_the_leader_of_the_latest_term_wins_in_any_order_of_responses() -> None:
    for opinions in permutations([DEPOSED, LEADER, FOLLOWER, CANDIDATE]):
        assert round_with(*opinions).choose_leader() == "m2:1"


def test_a_named_leader_is_unreachable_until_any_leader_responds() -> None:
    search = round_with(FOLLOWER, CANDIDATE)
    assert search.find_unreachable_leaders() == {"m1"}
    assert search.choose_follower() == "m3:1"
    assert round_with(FOLLOWER, LEADER).find_unreachable_leaders() == set()


def test_a_round_queries_each_master_once() -> None:
    search = round_with()
    assert search.admit(["a:1", "", "a:1"]) == ["a:1"]
    assert search.admit(["a:1", "b:1"]) == ["b:1"]


@pytest.mark.parametrize(
    ("pace", "expected"),
    [
        (plan_grpc_round(0, 0, math.inf), [0.1, 0.02, 0.02]),
        (plan_http_round(0, 30), [0.15, 0.05, 0.4]),
        (plan_poll(2, 0.15), [0.15, 0.15, 0.4]),
        (plan_poll(2, math.inf), [None, None, None]),
    ],
)
def test_responses_limit_the_wait_for_frozen_masters(pace: Pace, expected: list[object]) -> None:
    search = SearchRound(pace)
    waits = [search.wait_s]
    for opinion, elapsed_s in ((FOLLOWER, 0.001), (LEADER, 0.002), (CANDIDATE, 0.4)):
        search.on_opinion(opinion.master_id, opinion, elapsed_s)
        waits.append(search.wait_s)
    assert waits == [None, *expected]


@pytest.mark.parametrize(("after_s", "timeout_s"), [(0, 0.5), (6, 3), (3_600, 8)])
def test_both_searches_grow_more_patient_up_to_a_limit(after_s: float, timeout_s: float) -> None:
    assert plan_http_round(after_s, 30).timeout_s == timeout_s
    assert plan_grpc_round(0, after_s, 30).timeout_s == timeout_s
