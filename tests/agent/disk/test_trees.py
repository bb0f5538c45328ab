"""Growth is an average, and a slow tree delays no other."""

import asyncio
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness import conditions
from trimast.agent.disk import trees as trees_module
from trimast.agent.disk.trees import GROWTH_WINDOW_MS, Tree, Trees
from trimast.agent.sandbox.contents import Size


def test_one_write_between_two_close_walks_is_slow_growth_that_passes() -> None:
    tree = Tree()
    tree.add_sample(0, Size(0))
    tree.add_sample(10, Size(500))
    assert tree.growth == Size(100)
    tree.add_sample(10 + GROWTH_WINDOW_MS, Size(500))
    assert tree.growth == Size()


def test_files_from_before_a_restart_are_no_growth(tmp_path: Path) -> None:
    (tmp_path / "data").write_bytes(bytes(100_000))
    device = tmp_path.stat().st_dev

    async def story() -> None:
        trees = Trees(device, every_ms=15_000)
        await asyncio.wait(trees.update({tmp_path: "ann"}, is_urgent=False))
        assert trees[tmp_path].size.bytes >= 100_000
        assert trees[tmp_path].growth == Size()

    asyncio.run(story())


def test_slow_trees_delay_no_other_user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    gate = threading.Event()
    owners = {tmp_path / name: name[0] for name in ("m1", "m2", "m3", "m4", "m5", "a")}
    for path in owners:
        path.mkdir()

    def measure_slowly(path: Path, is_wanted: Callable[[], bool]) -> Size:
        if owners[path] == "m":
            gate.wait()
        return Size(is_wanted())

    device = tmp_path.stat().st_dev

    async def story() -> None:
        trees = Trees(device, every_ms=15_000)
        walks = trees.update(owners, is_urgent=True)
        try:
            await conditions.until(lambda: trees[tmp_path / "a"].is_measured)
            assert not trees.is_complete
        finally:
            gate.set()
        await asyncio.wait(walks)

    monkeypatch.setattr(trees_module, "measure_tree", measure_slowly)
    asyncio.run(story())
