"""If states differ, the minority stops; without a majority, the follower does."""

import pytest

from trimast.replication.raft.digests import DIGESTS_MAX, Digests, StateDiverged

A, B, C = b"a-state", b"b-state", b"c-state"


def digests_of_b(*sent: tuple[str, int, bytes], peers: str = "ac") -> Digests:
    digests = Digests("b", peers)
    for name, index, digest in sent:
        digests.record(name, index, digest)
    return digests


def test_equal_replicas_continue() -> None:
    digests_of_b(("a", 10, A), ("b", 10, A), ("c", 10, A)).check(10, "a")


def test_digests_are_compared_once_the_replica_has_its_own() -> None:
    digests_of_b(("a", 10, A), ("c", 10, A), ("b", 20, B)).check(10, "a")


@pytest.mark.parametrize("leader", ["a", "b", "c", None])
def test_a_replica_that_differs_from_a_majority_stops_with_a_remedy(leader: str | None) -> None:
    digests = digests_of_b(("a", 10, A), ("b", 10, B), ("c", 10, A))
    with pytest.raises(StateDiverged) as raised:
        digests.check(10, leader)
    text = str(raised.value)
    assert "after entry 10" in text
    assert A.hex() in text
    assert B.hex() in text
    assert "Keep this data directory" in text


@pytest.mark.parametrize("leader", ["a", "b", "c", None])
def test_a_majority_continues_even_if_the_leader_differs(leader: str | None) -> None:
    sent = [(name, index, state) for index in (10, 20) for name, state in (("a", A), ("b", B))]
    digests_of_b(*sent, ("c", 10, B), ("c", 20, B)).check(20, leader)


def test_of_two_connected_replicas_the_follower_stops_at_the_second_difference() -> None:
    digests = digests_of_b(("a", 10, A), ("b", 10, B))
    digests.check(10, "a")
    digests.record("a", 20, A)
    digests.record("b", 20, B)
    digests.check(20, "b")
    with pytest.raises(StateDiverged, match=r"after entry 20 .* the leader a holds"):
        digests.check(20, "a")


def test_a_difference_that_a_third_replica_has_settled_does_not_count() -> None:
    digests = digests_of_b(("a", 10, A), ("b", 10, B), ("c", 10, B))
    digests.record("a", 20, A)
    digests.record("b", 20, B)
    digests.check(20, "a")


def test_a_majority_says_which_replica_is_wrong() -> None:
    digests = digests_of_b(("a", 10, A), ("c", 10, C))
    assert digests.judged_at(10) == {}
    digests.record("b", 10, A)
    assert digests.judged_at(10) == {"a": False, "b": False, "c": True}


def test_without_a_majority_no_text_advises_to_delete_a_state() -> None:
    digests = digests_of_b(*[(n, i, s) for i in (10, 20) for n, s in (("a", A), ("b", B))])
    with pytest.raises(StateDiverged, match="keep both data directories"):
        digests.check(20, "a")


def test_two_of_five_replicas_are_no_majority() -> None:
    digests = digests_of_b(("a", 10, A), ("b", 10, B), ("c", 10, A), peers="acde")
    digests.check(10, "a")
    digests.record("d", 10, A)
    with pytest.raises(StateDiverged):
        digests.check(10, "a")


def test_if_all_states_differ_the_followers_stop() -> None:
    sent = [(n, i, s) for i in (10, 20) for n, s in (("a", A), ("b", B), ("c", C))]
    digests = digests_of_b(*sent)
    digests.check(20, "b")
    with pytest.raises(StateDiverged):
        digests.check(20, "c")


def test_only_the_last_digests_are_kept() -> None:
    digests = Digests("b", "ac")
    for index in range(2, 100):
        digests.record("a", index, A)
        digests.record("b", index, A)
    assert len(digests.own()) == DIGESTS_MAX
    assert digests.others_at(99) == {"a": A}
    assert digests.others_at(99 - DIGESTS_MAX) == {}


def test_a_repeated_digest_is_recognised() -> None:
    digests = Digests("b", "ac")
    assert [digests.record("a", 5, each) for each in (A, A, B)] == [True, False, True]
