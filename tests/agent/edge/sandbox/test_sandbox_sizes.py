"""Sizes of sandboxes, measured only now and then."""

import asyncio
from pathlib import Path

import pytest

from agent.edge.sandbox import sandbox_sizes
from agent.edge.sandbox.sandbox_sizes import INTERVAL_MS_MIN, SandboxSizes


def test_a_sandbox_is_measured_again_when_it_is_due(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_ms = [0]
    monkeypatch.setattr(sandbox_sizes, "monotonic_ms", lambda: now_ms[0])

    async def story() -> None:
        sizes = SandboxSizes()
        first = await sizes.of(tmp_path)
        assert first is not None
        (tmp_path / "file").write_bytes(bytes(100_000))
        assert await sizes.of(tmp_path) == first
        now_ms[0] += INTERVAL_MS_MIN
        assert (await sizes.of(tmp_path) or 0) >= first + 100_000
        assert await sizes.of(tmp_path / "missing") is None

    asyncio.run(story())


def test_others_get_the_former_size_while_it_is_measured(tmp_path: Path) -> None:
    async def story() -> None:
        sizes = SandboxSizes()
        first, second = await asyncio.gather(sizes.of(tmp_path), sizes.of(tmp_path))
        assert first is not None
        assert second is None

    asyncio.run(story())
