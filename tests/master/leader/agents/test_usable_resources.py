"""Broken GPUs are left out of what an agent has for new tasks."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, LINK, LedCluster
from trimast.master.leader.usable_resources import usable_free, usable_total
from trimast.model.agent import BrokenGpu
from trimast.model.agent_link import BrokenGpus
from trimast.model.resources import Resources


@pytest.mark.parametrize(
    ("broken", "left"), [(1, {"gpus(ml)": 2_000}), (2, {"gpus(ml)": 1_000}), (9, {})]
)
def test_reserved_gpus_are_left_out_last(broken: int, left: dict[str, int]) -> None:
    cluster = LedCluster()
    cluster.agent_connects(info=replace(AGENT_INFO, resources=Resources.of({"gpus": 3_000})))
    state = cluster.leader.state
    cluster.feed(BrokenGpus(LINK, tuple(BrokenGpu(str(n), "why") for n in range(broken))))
    state.ledger.set_total(AGENT, Resources.of({"gpus": 1_000, "gpus(ml)": 2_000}))
    assert usable_free(state, AGENT) == usable_total(state, AGENT) == Resources.of(left)
