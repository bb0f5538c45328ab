import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from trimast.agent.sandbox.fetcher.cache import FetchCache, Fill
from trimast.agent.sandbox.fetcher.metrics import FetchMetrics


class Rig:
    def __init__(self, root: Path) -> None:
        self.registry = CollectorRegistry()
        self.cache = FetchCache(root / "cache", 10, FetchMetrics(self.registry))
        self.cache.open()
        self.fills: list[str] = []
        self.gate = asyncio.Event()
        self.gate.set()

    def fill(self, data: str) -> Fill:
        async def fill(file: int) -> None:
            self.fills.append(data)
            await self.gate.wait()
            if data == "broken":
                raise OSError(5, "broken")
            os.write(file, data.encode())

        return fill

    async def get(self, key: str, data: str, user: str = "ann") -> str:
        file = await self.cache.get(user, key, self.fill(data))
        with os.fdopen(file) as opened:
            return opened.read()

    def kept(self) -> list[str]:
        return sorted(path.read_text() for path in self.cache.directory.iterdir())


def tell(root: Path, story: Callable[[Rig], Awaitable[None]]) -> None:
    async def main() -> None:
        async with asyncio.timeout(20):
            await story(Rig(root))

    asyncio.run(main())


def test_the_least_recently_used_file_is_removed_first(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        for key, data in (("a", "aaaa"), ("b", "bbbb"), ("a", "-"), ("c", "cccc")):
            await rig.get(key, data)
        assert rig.kept() == ["aaaa", "cccc"]
        assert await rig.get("b", "bbbb") == "bbbb"
        assert rig.fills == ["aaaa", "bbbb", "cccc", "bbbb"]
        count = rig.registry.get_sample_value
        assert count("trimast_agent_fetch_cache_evictions_total") == 2
        assert count("trimast_agent_fetch_cache_bytes") == 8

    tell(tmp_path, story)


def test_simultaneous_readers_share_one_download(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        rig.gate.clear()
        gets = [asyncio.create_task(rig.get("a", f"data{n}")) for n in range(9)]
        await asyncio.sleep(0)
        rig.gate.set()
        assert set(await asyncio.gather(*gets)) == {"data0"}
        assert (rig.fills, rig.kept()) == (["data0"], ["data0"])

    tell(tmp_path, story)


def test_a_cancelled_reader_does_not_affect_the_others(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        rig.gate.clear()
        first = asyncio.create_task(rig.get("a", "data"))
        second = asyncio.create_task(rig.get("a", "data"))
        await asyncio.sleep(0)
        first.cancel()
        await asyncio.wait([first])
        rig.gate.set()
        assert await second == "data"

    tell(tmp_path, story)


def test_a_download_without_readers_is_cancelled_and_can_be_repeated(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        rig.gate.clear()
        get = asyncio.create_task(rig.get("a", "old"))
        await asyncio.sleep(0)
        get.cancel()
        await asyncio.wait([get])
        rig.gate.set()
        assert await rig.get("a", "new") == "new"
        assert rig.kept() == ["new"]

    tell(tmp_path, story)


def test_a_failed_download_is_not_cached(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        results = await asyncio.gather(
            rig.get("a", "broken"), rig.get("a", "broken"), return_exceptions=True
        )
        assert [str(result) for result in results] == ["[Errno 5] broken"] * 2
        assert rig.kept() == []
        assert await rig.get("a", "whole") == "whole"

    tell(tmp_path, story)


def test_a_file_larger_than_the_cache_is_returned_but_not_cached(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        assert await rig.get("a", "x" * 11) == "x" * 11
        assert rig.kept() == []

    tell(tmp_path, story)


def test_a_file_can_be_removed_while_it_is_read(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        file = await rig.cache.get("ann", "a", rig.fill("a" * 10))
        await rig.get("b", "b" * 10)
        assert rig.kept() == ["b" * 10]
        assert os.read(file, 99) == b"a" * 10
        os.close(file)

    tell(tmp_path, story)


def test_the_cache_is_empty_after_a_restart(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        await rig.get("a", "a")
        again = FetchCache(rig.cache.directory, 10, rig.cache.metrics)
        again.open()
        assert rig.kept() == []
        with pytest.raises(OSError, match="broken"):
            await again.get("ann", "a", rig.fill("broken"))

    tell(tmp_path, story)


def test_a_user_who_fills_the_cache_evicts_their_own_files(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        await rig.get("a", "aaaa")
        for key in "bcde":
            await rig.get(key, key * 3, user="bob")
        assert rig.kept() == ["aaaa", "ddd", "eee"]

    tell(tmp_path, story)


def test_two_years_leave_only_the_files_that_were_used_in_the_last_month(tmp_path: Path) -> None:
    downloads: list[int] = []

    async def fill(file: int) -> None:
        downloads.append(os.write(file, b"x"))

    async def run() -> None:
        day = 0
        metrics = FetchMetrics(CollectorRegistry())
        cache = FetchCache(tmp_path / "cache", 1_000, metrics, now_s=lambda: day * 86_400)
        cache.open()
        for day in range(0, 720, 10):
            os.close(await cache.get("ann", "regular", fill))
            os.close(await cache.get(f"user{day // 90}", f"once{day}", fill))

    asyncio.run(run())
    assert len(downloads) == 1 + 72
    assert len(list((tmp_path / "cache").iterdir())) == 1 + 3


def test_a_download_counts_for_its_user_before_it_is_complete(tmp_path: Path) -> None:
    cache = Rig(tmp_path).cache

    async def fill(file: int) -> None:
        os.write(file, b"part")
        assert cache.list_sizes() == {"ann": (4, 1)}

    os.close(asyncio.run(cache.get("ann", "key", fill)))
    assert cache.list_sizes() == {"ann": (4, 1)}
