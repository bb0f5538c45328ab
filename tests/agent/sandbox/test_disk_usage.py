import asyncio
import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import KEY, agent_with_running_task
from tests.harness.agent.sandbox_files import make_deep
from trimast.agent.core.tasks.task import Phase
from trimast.agent.sandbox import disk_usage
from trimast.agent.sandbox.disk_usage import INTERVAL_MS_MIN, DiskLimits, SandboxSizes, measure_tree

MIB = 1024 * 1024


@pytest.mark.parametrize(
    ("has_quota", "usual_mib", "asked_mib", "limit_mib"),
    [
        (False, 0, 4, None),
        (True, 0, 0, None),
        (True, 0, 4, 4),
        (False, 9, 0, 9),
        (False, 9, 4, 9),
        (False, 9, 20, 20),
        (True, 9, 4, 4),
        (True, 9, 0, 9),
    ],
)
def test_a_task_may_use_what_it_asked_for_or_what_is_usual(
    has_quota: bool, usual_mib: int, asked_mib: int, limit_mib: int | None
) -> None:
    task = agent_with_running_task().state.tasks[KEY]
    task.metadata = replace(task.metadata, resources=f"cpus:1;disk:{asked_mib}")
    limits = DiskLimits(has_quota, usual_mib * MIB)
    assert limits.of(task) == (None if limit_mib is None else limit_mib * MIB)
    task.phase = Phase.ENDED
    assert limits.of(task) is None


KIB = 1024


def test_files_count_with_the_disk_space_that_they_use(tmp_path: Path) -> None:
    (tmp_path / "a/b").mkdir(parents=True)
    (tmp_path / "a/b/file").write_bytes(bytes(100 * KIB))
    used = measure_tree(tmp_path)
    os.link(tmp_path / "a/b/file", tmp_path / "again")
    os.truncate(os.open(tmp_path / "sparse", os.O_CREAT | os.O_WRONLY), 2**40)
    (tmp_path / "out").symlink_to("/usr")
    (tmp_path / "loop").symlink_to(".")
    assert 100 * KIB <= used.bytes <= 120 * KIB
    assert measure_tree(tmp_path) == (used.bytes, used.files + 3)


def test_deeply_nested_directories_cannot_hide_files(tmp_path: Path) -> None:
    make_deep(tmp_path, 3000)
    with pytest.raises(OSError, match="levels of directories"):
        measure_tree(tmp_path)
    subprocess.run(["rm", "-rf", tmp_path / "d"], check=True)


def test_a_sandbox_is_measured_again_when_it_is_due(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_ms = [0]
    monkeypatch.setattr(disk_usage, "monotonic_ms", lambda: now_ms[0])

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
        pool = ThreadPoolExecutor(1)
        asyncio.get_running_loop().set_default_executor(pool)
        may_measure = threading.Event()
        pool.submit(may_measure.wait)
        first = asyncio.create_task(sizes.of(tmp_path))
        await asyncio.sleep(0)
        second = await sizes.of(tmp_path)
        may_measure.set()
        assert await first is not None
        assert second is None

    asyncio.run(story())
