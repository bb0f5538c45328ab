from itertools import combinations

import pytest

from trimast.replication.membership import intersects_every_majority, is_majority, majority_of


@pytest.mark.parametrize("members", range(1, 10))
def test_two_majorities_share_a_member_and_two_smaller_groups_need_not(members: int) -> None:
    quorum = majority_of(members)
    groups = [set(group) for group in combinations(range(members), quorum)]
    assert all(one & other for one in groups for other in groups)
    assert 2 * (quorum - 1) <= members


@pytest.mark.parametrize("members", range(1, 10))
def test_a_group_is_in_every_majority_if_the_others_are_none(members: int) -> None:
    for count in range(members + 1):
        assert intersects_every_majority(count, members) is not is_majority(
            members - count, members
        )
