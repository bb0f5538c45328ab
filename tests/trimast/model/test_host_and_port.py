"""Addresses are built and split in one way, also for IPv6."""

import pytest

from trimast.model.addresses import join_host_port, parse_host, split_host_port


@pytest.mark.parametrize("host", ["10.0.0.1", "fd00:9::50", "m1.example.org"])
def test_an_address_splits_into_its_parts(host: str) -> None:
    assert split_host_port(join_host_port(host, 5052)) == (host, 5052)


@pytest.mark.parametrize(
    "text", ["fd00:9::50", "fd00::1:5052", "[m1:x]:1", "m1", ":1", "m1:0", "m1:x", "m1:65536"]
)
def test_a_malformed_address_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="should be host:port"):
        split_host_port(text)


def test_a_host_is_normalized_and_has_no_port() -> None:
    assert parse_host("[FD00:0::1]") == "fd00::1"
    assert parse_host("m1.example.org") == "m1.example.org"
    with pytest.raises(ValueError, match="without a port"):
        parse_host("10.0.0.1:5050")
