"""MasterInfo of this master."""

import pytest

from trimast.master.mesos.master_info import master_info
from trimast.master.server.peers import MasterAddress, PeerDirectory
from trimast.model.ids import MasterId
from trimast.replication.membership import Configuration


def info_of(http: str) -> tuple[int, str, str, int, str]:
    own = MasterId("m1")
    directory = PeerDirectory(
        own, {own: MasterAddress("127.0.0.1:1", "127.0.0.1:2", http)}, lambda: Configuration(0, {})
    )
    info = master_info(directory)
    return info.ip, info.address.ip, info.hostname, info.port, info.pid


@pytest.mark.parametrize(
    ("http", "expected"),
    [
        ("127.0.0.1:5050", (16777343, "127.0.0.1", "127.0.0.1", 5050, "master@127.0.0.1:5050")),
        ("m1.prod:5050", (0, "", "m1.prod", 5050, "master@m1.prod:5050")),
    ],
)
def test_master_info_has_the_address_in_all_fields(
    http: str, expected: tuple[int, str, str, int, str]
) -> None:
    assert info_of(http) == expected
