"""Growth is an average, and a slow tree delays no other."""

import asyncio
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness import conditions
from trimast.agent.disk import trees as trees_module
from trimast.agent.disk.policy import HORIZON_S
from trimast.agent.disk.trees import GROWTH_WINDOW_MS, Tree, Trees
from trimast.agent.sandbox.contents import Size


def measure_growth(*samples: tuple[int, int]) -> int:
    tree = Tree()
    for at_ms, size_bytes in samples:
        tree.add_sample(at_ms, Size(size_bytes))
    return tree.growth.bytes


def test_steady_growth_is_an_average() -> None:
    assert measure_growth((0, 0), (10, 600), (20, 1_200)) == 1_200 * 1000 // GROWTH_WINDOW_MS
    assert measure_growth((0, 0), (15_000, 600), (30_000, 1_200)) == 40


def test_a_single_write_is_a_danger_only_if_another_would_not_fit() -> None:
    assert measure_growth((0, 0), (10, 0), (20, 1_200)) * HORIZON_S == 1_200


def test_a_task_that_has_stopped_writing_is_no_longer_fast() -> None:
    writes = ((0, 0), (10, 600), (20, 1_200), (30, 1_200))
    assert measure_growth(*writes) * HORIZON_S == 1_200
    assert measure_growth(*writes, (30 + GROWTH_WINDOW_MS, 1_200)) == 0


@pytest.mark.parametrize("is_layer", [False, True])
def test_files_from_before_a_restart_are_no_growth(tmp_path: Path, is_layer: bool) -> None:
    (tmp_path / "data").write_bytes(bytes(100_000))
    device = tmp_path.stat().st_dev

    async def story() -> None:
        trees = Trees(device, every_ms=15_000)
        if is_layer:
            trees.update({}, is_urgent=False)  # Podman names it only after the first round.
        layers = [tmp_path] if is_layer else []
        await asyncio.wait(trees.update({tmp_path: "ann"}, is_urgent=False, found_late=layers))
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
