"""Agents may have a host name instead of an address."""

import asyncio
import socket
from typing import Any

import pytest

from master.edge.services.dns import hosts as subject
from master.edge.services.dns.hosts import HostAddresses


def test_names_are_looked_up_once_a_minute(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[str] = []
    now_ms = 0
    monkeypatch.setattr(f"{subject.__name__}.monotonic_ms", lambda: now_ms)

    async def tell() -> None:
        nonlocal now_ms

        async def look_up(host: str, *_more: Any, **_options: Any) -> Any:
            asked.append(host)
            if host == "gone" or now_ms:
                raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
            return [(0, 0, 0, "", ("10.0.0.7", 0)), (0, 0, 0, "", ("::7", 0, 0, 0))]

        monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", look_up)
        hosts = HostAddresses()
        for _ in range(2):
            await hosts.find(["node7", "gone", "node7", "10.0.0.1"])
            assert hosts.of("node7") == (bytes((10, 0, 0, 7)), bytes((*bytes(15), 7)))
            assert hosts.of("gone") == ()
            assert hosts.of("10.0.0.1") == (bytes((10, 0, 0, 1)),)
        assert sorted(asked) == ["gone", "node7"]
        now_ms += subject.CACHE_TTL_MS
        await hosts.find(["node7"])
        await asyncio.sleep(0)
        assert asked[2:] == ["node7"]
        assert hosts.of("node7")  # The resolver fails now, which says nothing about the agent.

    asyncio.run(tell())


def test_a_resolver_that_does_not_answer_takes_few_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subject, "WAIT_MAX_S", 0)
    asked: list[str] = []

    async def tell() -> None:
        async def look_up(host: str, *_more: Any, **_options: Any) -> None:
            asked.append(host)
            await asyncio.Event().wait()

        monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", look_up)
        await HostAddresses().find(f"node{number}" for number in range(50))

    asyncio.run(tell())
    assert len(asked) == subject.LOOKUPS_MAX
