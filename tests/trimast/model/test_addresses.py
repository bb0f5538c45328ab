"""Hosts are recognised as names, loopback or network addresses."""

import pytest

from trimast.model.addresses import (
    address_in,
    check_origins,
    is_host,
    is_loopback,
    local_host,
    origin_of,
    parse_ip_and_port,
)


@pytest.mark.parametrize(
    ("hostname", "address"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("::1", "::1"),
        ("node-1", None),
        ("10.0.0.1.example", None),
        ("", None),
    ],
)
def test_addresses_and_names_are_distinguished(hostname: str, address: str | None) -> None:
    assert address_in(hostname) == address


@pytest.mark.parametrize(
    ("hostname", "loopback"),
    [
        *((host, True) for host in ("127.0.0.1", "127.8.8.8", "::1", "localhost")),
        *((host, False) for host in ("0.0.0.0", "10.0.0.1", "::", "master", "")),
    ],
)
def test_only_loopback_addresses_are_local(hostname: str, loopback: bool) -> None:
    assert is_loopback(hostname) is loopback


@pytest.mark.parametrize(
    ("url", "origin"),
    [
        ("http://10.0.0.1:5050/#/frameworks", "http://10.0.0.1:5050"),
        ("HTTPS://M1.Example:443/", "https://m1.example"),
        ("http://[::1]:5050", "http://[::1]:5050"),
        ("http://m1", "http://m1"),
        *((url, None) for url in ("", "null", "m1:5050", "file:///etc", "http://", "http://[")),
        *((url, None) for url in ("ftp://m1", "http://m1:x", "http://m1@evil.example")),
    ],
)
def test_origins_have_the_form_that_browsers_send(url: str, origin: str | None) -> None:
    assert origin_of(url) == origin


def test_origins_in_settings_must_have_that_form() -> None:
    check_origins("jsonp_origins", ["http://10.0.0.1:5050", "https://m1.example"])
    for wrong in ("http://m1:5050/", "m1:5050", "http://M1", "*"):
        with pytest.raises(ValueError, match="jsonp_origins must contain origins such as http://"):
            check_origins("jsonp_origins", [wrong])


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("10.0.0.2", ("10.0.0.2", 53)),
        ("10.0.0.2:5353", ("10.0.0.2", 5353)),
        ("::1", ("::1", 53)),
        ("[::1]:5353", ("::1", 5353)),
    ],
)
def test_an_address_may_have_a_port(text: str, found: tuple[str, int]) -> None:
    assert parse_ip_and_port("dns_forward", text, 53) == found


def test_names_are_no_addresses() -> None:
    for wrong in ("dns.example", "dns.example:53", "10.0.0.2:", "10.0.0.2:0", "10.0.0.2:x", ":53"):
        with pytest.raises(ValueError, match="dns_forward must be like"):
            parse_ip_and_port("dns_forward", wrong, 53)


def test_a_port_has_16_bits() -> None:
    assert parse_ip_and_port("dns_forward", "10.0.0.2:65535", 53) == ("10.0.0.2", 65_535)
    with pytest.raises(ValueError, match="dns_forward must be like"):
        parse_ip_and_port("dns_forward", "10.0.0.2:65536", 53)


@pytest.mark.parametrize("text", ["1::1]", "[::12", "[10.0.0.1]", "10.0.0.256", "5050"])
def test_a_mistyped_address_is_no_host(text: str) -> None:
    assert not is_host(text)


def test_a_server_on_every_address_is_reached_through_loopback() -> None:
    for wildcard in ("", "0.0.0.0", "::"):
        assert local_host(wildcard) == "127.0.0.1"
    assert local_host("10.0.0.1") == "10.0.0.1"
