import asyncio
import os
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from trimast.agent.sandbox.fetcher.download import (
    AddressRefused,
    Downloader,
    GuardedResolver,
    check_address,
    check_host,
)
from trimast.agent.sandbox.fetcher.settings import FetchFailed, FetchRules
from trimast.agent.sandbox.fetcher.transfer import CheckedWriter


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


def test_a_proxy_is_used_but_opens_no_forbidden_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def respond(request: web.BaseRequest) -> web.Response:
        return web.Response(text=request.host)

    async def download(writer: CheckedWriter, pool: ThreadPoolExecutor) -> None:
        async with RawTestServer(respond) as proxy:
            monkeypatch.setenv("http_proxy", f"localhost:{proxy.port}")
            monkeypatch.setenv("no_proxy", "")
            downloader = Downloader(FetchRules(), pool)
            await downloader.download("http://203.0.113.7/file", writer, os.geteuid())
            for exempt in ("", "localhost"):
                monkeypatch.setenv("no_proxy", exempt)
                with pytest.raises(FetchFailed, match="own machine"):
                    await downloader.download(
                        f"http://localhost:{proxy.port}", writer, os.geteuid()
                    )

    with (tmp_path / "file").open("wb") as file, ThreadPoolExecutor(1) as pool:
        asyncio.run(download(CheckedWriter(file.fileno(), bytes_max=100, checksum=None), pool))
    assert (tmp_path / "file").read_text() == "203.0.113.7"
