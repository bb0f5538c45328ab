"""With the extreme values that a setting accepts, the leader can still talk to its agents."""

from contextlib import suppress

import pytest
from prometheus_client import CollectorRegistry

from tests.harness.leader.job_cluster import JobCluster
from trimast.master.leader.effects import SendOrder
from trimast.master.leader.settings import LeaderSettings
from trimast.master.server.agent_service import messages_from_orders
from trimast.master.server.unsent_orders import UnsentOrders
from trimast.model.agent_link import Welcome
from trimast.model.policy import DEFAULTS, LINK_DURATION_MAX_MS, ClusterPolicy

NUMBERS = [name for name, value in DEFAULTS.items() if type(value) is int]
LARGE = (65_535, 2**31, LINK_DURATION_MAX_MS // 2, LINK_DURATION_MAX_MS, 2**32, 2**53)


def find_largest(name: str) -> dict[str, int]:
    others = {"agent_timeout_ms": LINK_DURATION_MAX_MS} if name == "agent_ping_ms" else {}
    for value in sorted(LARGE, reverse=True):
        with suppress(ValueError):
            ClusterPolicy(**others, **{name: value}).check()  # type: ignore[arg-type]
            return {**others, name: value}
    raise AssertionError(name)


@pytest.mark.parametrize("name", NUMBERS)
def test_all_orders_can_be_sent_with_the_largest_value(name: str) -> None:
    orders = []

    class Recording(JobCluster):
        def _perform(self, effects):
            seen = super()._perform(effects)
            orders.extend(effect.order for effect in seen if isinstance(effect, SendOrder))
            return seen

    cluster = Recording(settings=LeaderSettings(**find_largest(name)))  # type: ignore[arg-type]
    cluster.connect("a1")
    cluster.submit()
    cluster.wait(3_000)
    assert any(isinstance(order, Welcome) for order in orders)
    assert list(messages_from_orders(orders, epoch=1))


def test_an_order_that_was_not_sent_is_reported_for_its_epoch() -> None:
    prometheus = CollectorRegistry()
    unsent = UnsentOrders(prometheus)
    unsent.record(7, "Welcome: out of range")
    assert [unsent.describe_last(epoch) for epoch in (7, 8)] == ["Welcome: out of range", ""]
    assert prometheus.get_sample_value("trimast_master_orders_not_sent_total") == 1
