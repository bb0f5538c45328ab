"""The log gets the addresses of all other masters, and tells them its own."""

import asyncio
from pathlib import Path

from master.config import MasterConfig
from master.server.peers import MasterAddress, PeerDirectory
from master.server.replication_settings import (
    MEMBERS_FILE,
    persist_members,
    read_last_members,
    replication_config,
)
from replication.config import PeerAddress
from replication.membership import Configuration, Member
from tests.virtual_time_loop import run_in_virtual_time
from trimast.model.ids import MasterId

PEERS = ("m1=127.0.0.1:11/127.0.0.1:12/127.0.0.1:13", "m2=127.0.0.1:21/127.0.0.1:22/127.0.0.1:23")


def test_the_log_knows_the_other_masters() -> None:
    config = replication_config(MasterConfig(data_dir=Path("x"), id="m2", peers=PEERS))
    assert config.peers == {"m1": PeerAddress("127.0.0.1", 11)}
    assert config.notes == {"m1": "127.0.0.1:12/127.0.0.1:13", "m2": "127.0.0.1:22/127.0.0.1:23"}
    assert config.advertised == PeerAddress("127.0.0.1", 21)


def test_a_port_that_the_system_picks_is_not_advertised() -> None:
    assert replication_config(MasterConfig(data_dir=Path("x"), raft_port=0)).advertised is None


M1 = MasterAddress("m1:3", "m1:2", "m1:0")


def test_members_are_remembered_as_they_change(tmp_path: Path) -> None:
    configuration = Configuration(1, {"m1": Member("a", PeerAddress("m1", 3), M1.note)})

    async def story() -> None:
        nonlocal configuration
        directory = PeerDirectory(MasterId("m1"), {MasterId("m1"): M1}, lambda: configuration)
        keeping = asyncio.create_task(persist_members(tmp_path, directory))
        await asyncio.sleep(2)
        assert read_last_members(tmp_path) == {"m1": M1}
        more = Member("b", PeerAddress("m2", 3), "m2:2/m2:0")
        configuration = Configuration(2, {**configuration.members, "m2": more})
        await asyncio.sleep(2)
        assert read_last_members(tmp_path)[MasterId("m2")] == MasterAddress("m2:3", "m2:2", "m2:0")
        keeping.cancel()

    run_in_virtual_time(story())


def test_a_damaged_file_counts_as_none(tmp_path: Path) -> None:
    for text in ("", "[]", '{"m1": 3}', '{"m1": {"old": 1}}'):
        (tmp_path / MEMBERS_FILE).write_text(text)
        assert read_last_members(tmp_path) == {}
