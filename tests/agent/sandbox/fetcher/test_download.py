import asyncio
import socket

import psutil
import pytest

from trimast.agent.sandbox.fetcher.download import (
    AddressRefused,
    GuardedResolver,
    check_address,
    check_host,
)


@pytest.mark.parametrize(
    "address",
    [
        "169.254.169.254",
        "169.254.0.1",
        "fe80::1",
        "fe80::1%lo",
        "::ffff:169.254.169.254",
        "64:ff9b::a9fe:a9fe",
        "2002:a9fe:a9fe::1",
        "::a9fe:a9fe",
        "fd00:ec2::254",
        "fd00:a9fe:a9fe::1",
        "fd00:c1::a9fe:a9fe",
        "fd00:42::42",
        "fd20:ce::254",
        "::ffff:168.63.129.16",
        "100.100.100.200",
        "0.0.0.0",
        "0.1.2.3",
        "::",
        "::ffff:0.0.0.0",
        "224.0.0.1",
        "ff02::1",
        "255.255.255.255",
        "2852039166",
        "127.1",
        "1.2.3.4.5",
        "0177.0.0.1",
    ],
)
def test_forbidden_addresses_are_refused(address: str) -> None:
    with pytest.raises(AddressRefused):
        check_host(address, allow_loopback=True)


@pytest.mark.parametrize("address", ["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1"])
def test_the_own_machine_needs_permission(address: str) -> None:
    check_address(address, allow_loopback=True)
    with pytest.raises(AddressRefused, match="--fetcher-allow-loopback"):
        check_address(address, allow_loopback=False)


def test_the_machines_network_address_counts_as_its_own() -> None:
    found = [one for each in psutil.net_if_addrs().values() for one in each]
    own = [one.address for one in found if one.family == socket.AF_INET]
    for address in (*own, *(f"::ffff:{one}" for one in own)):
        check_address(address, allow_loopback=True)
        with pytest.raises(AddressRefused, match="--fetcher-allow-loopback"):
            check_address(address, allow_loopback=False)


@pytest.mark.parametrize("host", ["10.1.2.3", "192.168.0.1", "8.8.8.8", "2001:db8::1", "a.b"])
def test_all_other_addresses_are_allowed(host: str) -> None:
    check_host(host, allow_loopback=False)


@pytest.mark.parametrize("name", ["localhost", "0x7f000001", "0x7f.1"])
def test_a_host_name_is_checked_by_its_addresses(name: str) -> None:
    async def main() -> None:
        resolver = GuardedResolver(allow_loopback=False)
        with pytest.raises(AddressRefused, match="own machine"):
            await resolver.resolve(name, 80)
        await resolver.close()

    asyncio.run(main())
