"""Users find the leader over HTTP, also if they name a gRPC port."""

import asyncio
import socket
from pathlib import Path

import pytest

from tests.harness.clients.fake_master import FakeMaster, run
from tests.harness.clients.fake_quorum import told
from trimast.auth.identity_directory import write_balancer, write_masters
from trimast.net.client import leader_search, master_locator
from trimast.net.client.api_client import ApiClient
from trimast.net.client.master_locator import MasterLocator
from trimast.net.errors import NoLeader


@told
def test_the_leader_is_found_from_either_port_of_a_follower(
    api: ApiClient, leader: FakeMaster
) -> None:
    [follower] = leader.peers
    assert api.find_leader() == leader.http
    for address in (follower.http, follower.address):
        assert ApiClient([address], 10).find_leader() == leader.http
        reports = ApiClient([address], 10).poll_masters(is_patient=True)
        assert set(reports) == {follower.http, leader.http}


def test_a_stored_grpc_address_is_translated_without_a_request(tmp_path: Path) -> None:
    write_masters(tmp_path, {"m1": {"grpc": "a:5052", "http": "a:5050"}})
    assert MasterLocator(["a:5052", "b:1"], tmp_path, {}).addresses == ["a:5050", "b:1"]


def test_a_failed_search_reports_each_master() -> None:
    async def story() -> None:
        async with FakeMaster(leads=False) as master:
            with pytest.raises(NoLeader, match="no master leads") as failure:
                await asyncio.to_thread(ApiClient([master.http, "127.0.0.1:1"], 0).find_leader)
        assert f"{master.http} is m1 and knows no leader (term 3)" in str(failure.value)
        assert "127.0.0.1:1 cannot be reached" in str(failure.value)

    run(story())


def test_a_frozen_master_is_reported_as_unresponsive() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        with pytest.raises(NoLeader, match=f"{address} does not respond in time"):
            MasterLocator([address], None, {}).search(0, accepts_follower=False)


def test_a_frozen_master_is_not_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (leader_search, master_locator):
        monkeypatch.setattr(module, "QUERY_TIMEOUT_S", 3_600.0)

    async def story() -> None:
        with socket.create_server(("127.0.0.1", 0)) as frozen:
            frozen_address = f"127.0.0.1:{frozen.getsockname()[1]}"
            async with FakeMaster() as leader, asyncio.timeout(30):
                with ApiClient([frozen_address, leader.http], 3_600) as api:
                    assert await asyncio.to_thread(api.find_leader) == leader.http

    run(story())


def test_the_balancer_of_a_login_is_tried_after_the_masters(tmp_path: Path) -> None:
    write_masters(tmp_path, {"m1": {"grpc": "a:5052", "http": "a:5050"}})
    write_balancer(tmp_path, "front:443")
    assert MasterLocator(["a:5050"], tmp_path, {}).addresses == ["a:5050", "front:443"]
