"""The log gets the addresses of all other masters, and tells them its own."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec.structs import asdict

from tests.harness.conditions import until
from trimast.auth.identity_directory import MASTERS_FILE, SEAL_FILE, write_masters
from trimast.master.config import MasterConfig
from trimast.master.server import replication_settings
from trimast.master.server.peers import MasterAddress, PeerDirectory
from trimast.master.server.replication_settings import (
    check_members_known,
    follow_address,
    persist_members,
    read_last_members,
    replication_config,
)
from trimast.model.ids import MasterId
from trimast.replication.config import PeerAddress
from trimast.replication.membership import Configuration, Member

PEERS = ("m1=127.0.0.1:11/127.0.0.1:12/127.0.0.1:13", "m2=127.0.0.1:21/127.0.0.1:22/127.0.0.1:23")


def test_the_log_knows_the_other_masters() -> None:
    config = replication_config(MasterConfig(data_dir=Path("x"), id="m2", peers=PEERS))
    assert config.peers == {"m1": PeerAddress("127.0.0.1", 11)}
    assert config.notes == {"m1": "127.0.0.1:12/127.0.0.1:13", "m2": "127.0.0.1:22/127.0.0.1:23"}
    assert config.advertised == PeerAddress("127.0.0.1", 21)


def test_a_port_that_the_system_picks_is_not_advertised() -> None:
    assert replication_config(MasterConfig(data_dir=Path("x"), raft_port=0)).advertised is None


M1 = MasterAddress("m1:3", "m1:2", "m1:0")


def test_members_are_remembered_as_they_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("trimast.master.server.replication_settings._CHECK_EVERY_S", 0.001)
    configuration = Configuration(1, {"m1": Member("a", PeerAddress("m1", 3), M1.note)})

    async def wait_until_stored(master_id: str) -> None:
        async with asyncio.timeout(30):
            while master_id not in read_last_members(tmp_path):  # noqa: ASYNC110
                await asyncio.sleep(0.001)

    async def story() -> None:
        nonlocal configuration
        directory = PeerDirectory(MasterId("m1"), {MasterId("m1"): M1}, lambda: configuration)
        keeping = asyncio.create_task(persist_members(tmp_path, directory, asyncio.Event()))
        await wait_until_stored("m1")
        assert read_last_members(tmp_path) == {"m1": M1}
        more = Member("b", PeerAddress("m2", 3), "m2:2/m2:0")
        configuration = Configuration(2, {**configuration.members, "m2": more})
        await wait_until_stored("m2")
        assert read_last_members(tmp_path)[MasterId("m2")] == MasterAddress("m2:3", "m2:2", "m2:0")
        keeping.cancel()

    asyncio.run(story())


def test_a_damaged_file_counts_as_none(tmp_path: Path) -> None:
    for text in ("", "[]", '{"m1": 3}', '{"m1": {"old": 1}}'):
        (tmp_path / MASTERS_FILE).write_text(text)
        assert read_last_members(tmp_path) == {}


def joined(directory: Path, host: str) -> MasterConfig:
    first = MasterAddress("127.0.0.1:3", "127.0.0.1:2", "127.0.0.1:1")
    write_masters(directory, {"m1": asdict(first), "m2": asdict(M1)})
    return MasterConfig(data_dir=directory / "data", id="m2", identity=directory, host=host)


def test_a_master_announces_the_address_in_its_settings(tmp_path: Path) -> None:
    config = replication_config(replace(joined(tmp_path, "::"), advertise="fd00::2"))
    assert (config.announces, config.listen_host) == (True, "::")
    assert config.advertised == PeerAddress("fd00::2", 5053)
    assert config.notes["m2"] == "[fd00::2]:5052/[fd00::2]:5050"
    assert config.peers == {"m1": PeerAddress("127.0.0.1", 3)}


def test_a_master_follows_its_machine_to_another_address(tmp_path: Path) -> None:
    config = joined(tmp_path, "203.0.113.7")
    assert follow_address(config) == config
    assert follow_address(replace(config, follow_address=True)).host == "127.0.0.1"


def test_a_master_without_data_and_members_starts_no_second_cluster(tmp_path: Path) -> None:
    config = joined(tmp_path, "127.0.0.1")
    (tmp_path / SEAL_FILE).touch()
    check_members_known(config)
    (tmp_path / MASTERS_FILE).unlink()
    with pytest.raises(ValueError, match="run `trimast join` again"):
        check_members_known(config)


def test_new_members_are_stored_when_their_epoch_begins(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replication_settings, "_CHECK_EVERY_S", 3_600.0)
    own_id = MasterId("m1")
    members: dict[str, Member] = {}
    named = {own_id: MasterAddress("a:1", "a:2", "a:3")}
    directory = PeerDirectory(own_id, named, lambda: Configuration(1, members))

    async def main() -> None:
        epoch_begun = asyncio.Event()
        task = asyncio.create_task(persist_members(tmp_path, directory, epoch_begun))
        await until(lambda: "m1" in read_last_members(tmp_path))
        members["m2"] = Member("disk", PeerAddress("b", 1), "b:2/b:3")
        epoch_begun.set()
        await until(lambda: "m2" in read_last_members(tmp_path))
        task.cancel()

    asyncio.run(main())
