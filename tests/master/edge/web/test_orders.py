"""Orders of the web page with values of another type are refused by name."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import pytest

from master.edge.jobs.requests import JobRefused
from master.edge.web.orders import CommandRefused, Commands
from tests.master.edge.jobs.job_edge import JobEdge
from trimast.model.ids import AgentId


@pytest.mark.parametrize(
    ("about", "fault"),
    [
        ({"what": "kill", "framework_id": 5, "id": "t"}, "framework_id must be a string, not 5"),
        ({"what": "drain", "id": False, "activate": True}, "id must be a string, not False"),
        ({"what": "remove"}, "id must be a string, not None"),
        ({"what": "job", "name": "caf\ud800", "order": "hold"}, "name must be a string"),
    ],
)
def test_a_wrong_value_is_named(about: dict[str, Any], fault: str) -> None:
    leading = SimpleNamespace(leadership=SimpleNamespace(leader=object()))
    requests = SimpleNamespace(kill=None, drain=None, order=None, remove_agent=None)
    orders = Commands(cast("Any", leading), cast("Any", requests), cast("Any", None))
    with pytest.raises(CommandRefused, match=fault):
        asyncio.run(orders.execute(about))


def test_only_an_unreachable_agent_is_removed() -> None:
    edge = JobEdge()
    orders = Commands(edge.leader_check, edge.requests, cast("Any", None))
    remove = {"what": "remove", "id": "a1"}
    with pytest.raises(JobRefused, match="a1 is not unreachable yet: stop it first"):
        asyncio.run(orders.execute(remove))
    edge.cluster.disconnect(AgentId("a1"))
    edge.cluster.wait(40_000)
    asyncio.run(orders.execute(remove))
    assert not edge.cluster.registry.agents
