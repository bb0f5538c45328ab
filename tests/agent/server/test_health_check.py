"""The site's health check, with real commands."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from trimast.agent.core.events import HealthChanged
from trimast.agent.server import health_check
from trimast.agent.server.health_check import PENDING, HealthCheck


@pytest.fixture(autouse=True)
def short_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(health_check, "INTERVAL_S", 0.01)


@asynccontextmanager
async def checking(command: str) -> AsyncIterator[asyncio.Queue[HealthChanged]]:
    changes: asyncio.Queue[HealthChanged] = asyncio.Queue()
    check = HealthCheck(command, changes.put_nowait)
    assert check.error == PENDING
    task = asyncio.create_task(check.keep_checking())
    try:
        yield changes
    finally:
        task.cancel()
        await asyncio.wait([task])


def test_a_failure_is_reported_with_its_output_until_the_check_passes(tmp_path: Path) -> None:
    command = f"test -e {tmp_path}/ok && exit; echo no; echo mount >&2; exit 3"

    async def scenario() -> None:
        async with checking(command) as changes:
            assert await changes.get() == HealthChanged("no mount (exit code 3)")
            (tmp_path / "ok").touch()
            assert await changes.get() == HealthChanged("")

    asyncio.run(scenario())


def test_a_check_that_hangs_closes_the_machine_and_is_killed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(health_check, "TIMEOUT_S", 1)

    async def scenario() -> None:
        async with checking(f"test -e {tmp_path}/ok || sleep 600 | cat") as changes:
            assert await changes.get() == HealthChanged("timed out after 1 s")
            (tmp_path / "ok").touch()
            assert await changes.get() == HealthChanged("")

    asyncio.run(scenario())
