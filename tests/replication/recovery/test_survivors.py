"""The best survivor is chosen, and possible losses are reported."""

from dataclasses import replace

import pytest
from msgspec import structs

from trimast.replication.config import PeerAddress
from trimast.replication.membership import Configuration, Member
from trimast.replication.recovery.survivors import RecoveryRefused, Survivor, assess_survivors


def members(*names: str) -> dict[str, Member]:
    return {name: Member(f"disk-{name}", PeerAddress("h", 1)) for name in names}


FIVE = Configuration(3, members("m1", "m2", "m3", "m4", "m5"), {}, 10, 1)
FOUR = replace(FIVE, members=members("m1", "m2", "m3", "m4"))


def survivor(
    name: str,
    last: tuple[int, int],
    commit_index: int,
    configuration: Configuration = FIVE,
    **changes: object,
) -> Survivor:
    """`last` is term and index."""
    return structs.replace(
        Survivor(
            f"/{name}",
            "prod",
            name,
            f"disk-{name}",
            1,
            configuration,
            1,
            last[1],
            last[0],
            last[0],
            commit_index,
        ),
        **changes,
    )


def test_the_highest_last_term_wins_then_the_longest_log() -> None:
    long_but_old = survivor("m1", (2, 90), 40)
    newer = survivor("m2", (3, 60), 30)
    judgement = assess_survivors([long_but_old, newer])
    assert judgement.best is newer
    assert judgement.certain_index == 40
    assert judgement.possible == (41, 60)
    assert assess_survivors([survivor("m1", (3, 61), 5), newer]).best.replica_id == "m1"


def test_a_quorum_among_the_missing_may_have_committed_more() -> None:
    judgement = assess_survivors([survivor("m1", (2, 50), 50), survivor("m2", (2, 48), 48)])
    assert judgement.missing == ("m3", "m4", "m5")
    assert judgement.may_be_lost
    assert "entries after 50 that no survivor has" in judgement.reason
    assert judgement.possible is None


def test_half_of_an_even_number_has_every_committed_entry() -> None:
    judgement = assess_survivors(
        [survivor("m1", (2, 50), 50, FOUR), survivor("m2", (2, 48), 48, FOUR)]
    )
    assert judgement.missing == ("m3", "m4")
    assert not judgement.may_be_lost
    assert "every committed entry is on a survivor, and m1 has all of them" in judgement.reason


def test_a_lost_minority_needs_no_recovery() -> None:
    three = [survivor(name, (2, 50), 50) for name in ("m1", "m2", "m3")]
    with pytest.raises(
        RecoveryRefused, match=r"majority \(3 of 5\): nothing to recover, start them"
    ):
        assess_survivors(three)


def test_a_replica_that_is_no_member_does_not_count_for_a_majority() -> None:
    emptied = survivor("m3", (2, 50), 50, disk_id="another")
    judgement = assess_survivors(
        [survivor("m1", (2, 50), 50), survivor("m2", (2, 50), 50), emptied]
    )
    assert judgement.missing == ("m3", "m4", "m5")
    assert judgement.best.is_member


def test_a_survivor_with_an_older_configuration_is_set_aside() -> None:
    old = survivor("m1", (9, 900), 900, replace(FIVE, number=2))
    judgement = assess_survivors([old, survivor("m2", (2, 50), 20)])
    assert (judgement.best.replica_id, judgement.certain_index) == ("m2", 20)
    assert (
        "/m1 knows only configuration 2, but there is a configuration 3" in judgement.set_aside[0]
    )


def test_a_survivor_whose_log_ends_before_the_configuration_is_set_aside() -> None:
    behind = survivor("m1", (1, 9), 9)
    judgement = assess_survivors([behind, survivor("m2", (2, 50), 20)])
    assert judgement.best.replica_id == "m2"
    assert judgement.missing == ("m1", "m3", "m4", "m5")
    with pytest.raises(RecoveryRefused, match="Restore a backup"):
        assess_survivors([behind])


def test_mixed_clusters_are_refused() -> None:
    with pytest.raises(RecoveryRefused, match="/m1 belongs to 'prod'; /m2 belongs to 'test'"):
        assess_survivors(
            [survivor("m1", (1, 50), 1), survivor("m2", (1, 50), 1, cluster_id="test")]
        )


def test_two_lives_of_a_cluster_are_refused() -> None:
    other = replace(FIVE, members=members("m1", "m2", "m9"))
    with pytest.raises(RecoveryRefused, match="from before a restore"):
        assess_survivors([survivor("m1", (1, 50), 1), survivor("m2", (1, 50), 1, other)])


def test_two_copies_of_one_disk_are_refused() -> None:
    one = survivor("m1", (1, 50), 1)
    with pytest.raises(RecoveryRefused, match="/m1 and /copy both belong to m1"):
        assess_survivors([one, structs.replace(one, place="/copy")])


def test_blank_directories_are_nothing_to_recover() -> None:
    blank = Configuration(0, {})
    with pytest.raises(RecoveryRefused, match="ever belonged to a cluster"):
        assess_survivors([survivor("m1", (0, 1), 1, blank)])
    with pytest.raises(RecoveryRefused, match="none of the named data directories"):
        assess_survivors([])
