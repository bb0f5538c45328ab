"""Dominant share: the largest fraction of any one resource."""

from trimast.master.leader.allocator.shares import WHOLE_CLUSTER, dominant_share, within
from trimast.model.resources import Resources

CLUSTER = {"cpus": 9_000, "mem": 18_000_000}


def test_the_largest_fraction_counts() -> None:
    # Example of the paper: of 9 cpus and 18 GB, A runs three tasks of <1 cpu, 4 GB>.
    assert dominant_share([("cpus", 3_000), ("mem", 12_000_000)], CLUSTER) == WHOLE_CLUSTER * 2 // 3


def test_resources_that_the_cluster_lacks_do_not_count() -> None:
    assert dominant_share([], CLUSTER) == 0
    assert dominant_share([("gpus", 1_000)], CLUSTER) == 0


def test_resources_that_fit_a_quota_exactly_are_not_cut() -> None:
    resources = Resources.of(CLUSTER)
    assert within(resources, CLUSTER) is resources


def test_an_exhausted_quota_leaves_reserved_resources() -> None:
    resources = Resources.of({"cpus": 1_000, "cpus(db)": 2_000})
    assert within(resources, {"cpus": 0}) == Resources.of({"cpus(db)": 2_000})
