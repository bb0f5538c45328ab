"""Orders of the web page with values of another type are refused by name."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from master.api.job_requests import JobRefused
from master.api.web import commands
from master.api.web.commands import (
    CommandRefused,
    Commands,
    KillRefused,
    LeaderKiller,
    current_transport,
)
from master.config import MasterConfig
from tests.master.api.job_api import JobEdge
from trimast.auth.connection_owner import ConnectionOwners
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
    requests = SimpleNamespace(kill=None, drain=None, control=None, remove_agent=None)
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


ADDRESSES = {"peername": ("127.0.0.1", 40_000), "sockname": ("127.0.0.1", 5050)}


def kill(local_dir: Path | None, uid: int | None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Ask as a user of this machine; None: without a connection. Returns when the master ends."""
    monkeypatch.setattr(commands, "KILL_DELAY_S", 0.0)
    monkeypatch.setattr(ConnectionOwners, "uid", lambda *_: uid)

    async def story() -> None:
        transport = SimpleNamespace(get_extra_info=ADDRESSES.get)
        current_transport.set(None if uid is None else cast(Any, transport))
        ended = asyncio.Event()
        LeaderKiller(local_dir, kill_process=ended.set).kill()
        async with asyncio.timeout(20):
            await ended.wait()

    asyncio.run(story())


def test_root_and_the_owner_can_kill_the_leader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kill(tmp_path, 0, monkeypatch)


@pytest.mark.parametrize("uid", [4711, None])
def test_other_users_cannot_kill_the_leader(
    tmp_path: Path, uid: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(KillRefused, match="and root may kill"):
        kill(tmp_path, uid, monkeypatch)


def test_other_clusters_do_not_have_this_order(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(KillRefused, match="made by trimast up"):
        kill(None, 0, monkeypatch)


def test_a_master_beyond_loopback_is_not_local(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="local_dir is only for masters on loopback"):
        MasterConfig(data_dir=tmp_path, host="10.0.0.1", open=True, local_dir=tmp_path)
