"""Only the owner of a local cluster can kill its leader from the web page."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from master.config import MasterConfig
from master.edge.web import killing_leader
from master.edge.web.killing_leader import KillRefused, LeaderKiller, current_transport
from trimast.edge.connection_owner import ConnectionOwners

ADDRESSES = {"peername": ("127.0.0.1", 40_000), "sockname": ("127.0.0.1", 5050)}


def kill(local_dir: Path | None, uid: int | None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Ask as a user of this machine; None: without a connection. Returns when the master ends."""
    monkeypatch.setattr(killing_leader, "KILL_DELAY_S", 0.0)
    monkeypatch.setattr(ConnectionOwners, "uid", lambda *_: uid)

    async def story() -> None:
        transport = SimpleNamespace(get_extra_info=ADDRESSES.get)
        current_transport.set(None if uid is None else cast(Any, transport))
        ended = asyncio.Event()
        LeaderKiller(local_dir, end=ended.set).kill()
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
