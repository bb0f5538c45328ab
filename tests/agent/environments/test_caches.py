"""Caches and environments across reboots, and the order of their eviction."""

import asyncio
import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from tests.harness.agent.job_tasks import KEY
from trimast.agent.environments import caches as caches_module
from trimast.agent.environments import fingerprints
from trimast.agent.environments.caches import UserCache, UserCaches
from trimast.agent.environments.eviction import ABANDONED_MS, RECENT_MS, CacheCollector
from trimast.model.ids import LaunchId
from trimast.process.clock import monotonic_ms

LAUNCH = LaunchId(KEY, 7)
OWNER = (os.geteuid(), os.getegid())
UNIT = 256 * 1024


class Rig:
    """The cache of one user, who has a task with the environment `used`."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.ahead_ms = 0
        self.cache = self.restart("first boot")

    def restart(self, incarnation: str) -> UserCache:
        self.caches = UserCaches(self.root / "caches", incarnation)
        self.caches.open()
        return self.acquire()

    def acquire(self) -> UserCache:
        return self.caches.acquire(LAUNCH, "ann", OWNER, "used")

    def build(self, digest: str, *, finishes: bool = True) -> Path:
        with self.cache.reserve(digest) as directory:
            self.cache.begin_build(digest, OWNER)
            (directory / "venv/bin").mkdir(parents=True)
            (directory / "venv/bin/python").write_bytes(os.urandom(UNIT))
            if finishes:
                self.cache.finish_build(digest)
        return directory

    def download(self, name: str) -> Path:
        parent = self.cache.builds if name == "downloads" else self.cache.home
        path = parent / name / "file"
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(os.urandom(UNIT))
        self.cache.record_downloads()
        return path

    def fill(self) -> None:
        self.build("used")
        self.build("recent")
        os.utime(self.build("old").with_suffix(".ready"), (0, 0), follow_symlinks=False)
        self.download("model")
        self.download("downloads")

    def create_collector(self, units: float) -> CacheCollector:
        return CacheCollector(
            self.caches,
            CollectorRegistry(),
            bytes_max=int(units * UNIT),
            now_ms=lambda: monotonic_ms() + self.ahead_ms,
        )

    def list_kept(self) -> set[str]:
        kept = {path.name for path in self.cache.path.glob("*/*") if path.is_dir()}
        if not any(self.cache.downloads.glob("*")):
            kept.discard("downloads")
        return kept


@pytest.fixture
def rig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Rig:
    # A real one would wait for all that other tests have written.
    monkeypatch.setattr(caches_module, "sync_whole", lambda _file: None)
    return Rig(tmp_path)


def test_an_unfinished_build_is_never_used_and_is_deleted(rig: Rig) -> None:
    rig.build("used-1", finishes=False)
    rig.cache.sync()
    assert not rig.cache.find_ready("used")
    rig.cache.sweep()
    assert rig.list_kept() == set()


def test_only_a_synced_environment_survives_a_reboot(rig: Rig) -> None:
    rig.build("synced")
    rig.cache.sync()
    rig.build("new")
    assert rig.restart("first boot").find_ready("new")
    cache = rig.restart("second boot")
    assert cache.find_ready("synced")
    assert not cache.find_ready("new")


@pytest.mark.parametrize("use", ["never ends", "ends", "resumes"])
def test_only_an_idle_cache_survives_a_reboot(rig: Rig, use: str) -> None:
    model = rig.download("model")
    if use != "never ends":
        rig.caches.release(LAUNCH)
    rig.cache.sync()
    if use == "resumes":
        rig.acquire()
    rig.restart("second boot")
    assert model.exists() is (use == "ends")


def test_a_sync_does_not_vouch_for_what_overlaps_it(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    def work_meanwhile(_file: int) -> None:
        rig.acquire()
        rig.download("model")
        rig.build("new")
        rig.caches.release(LAUNCH)

    rig.build("used")
    rig.caches.release(LAUNCH)
    monkeypatch.setattr(caches_module, "sync_whole", work_meanwhile)
    rig.cache.sync()
    rig.restart("second boot").sweep()
    assert rig.list_kept() == {"used"}


def test_an_environment_is_not_ready_without_its_python(rig: Rig) -> None:
    python = rig.build("used") / "venv/bin/python"
    newer = python.rename(rig.root / "python3.99")
    assert not rig.cache.find_ready("used")
    python.symlink_to(newer)
    assert not rig.cache.find_ready("used")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act for other users")
def test_a_link_in_an_environment_reveals_nothing_about_private_files(rig: Rig) -> None:
    directory = rig.build("used", finishes=False)
    os.chown(directory, 4711, 4711)
    python = directory / "venv/bin/python"
    private_file = python.rename(rig.root / "private")
    python.symlink_to(private_file)
    rig.cache.finish_build("used")
    private_file.unlink()
    assert rig.cache.find_ready("used")


def test_an_operator_can_delete_the_caches(rig: Rig) -> None:
    shutil.rmtree(rig.caches.root)
    asyncio.run(rig.create_collector(1).review(rig.cache))
    assert rig.acquire().home.is_dir()


def test_eviction_follows_its_order_and_spares_what_is_in_use(rig: Rig) -> None:
    rig.fill()
    order = ["used", "recent", "model", "old", "downloads"]
    for count in range(5, 0, -1):
        asyncio.run(rig.create_collector(count + 0.5).review(rig.cache))
        assert rig.list_kept() == set(order[:count])
    assert rig.caches.find_excess(LAUNCH) == ()
    asyncio.run(rig.create_collector(0.1).review(rig.cache))
    assert rig.cache.find_ready("used")
    assert rig.caches.find_excess(LAUNCH) == (rig.cache.environments / "used",)


def test_a_build_keeps_its_directory_and_its_downloads(rig: Rig) -> None:
    rig.download("downloads")
    with rig.cache.reserve("new"):
        rig.cache.begin_build("new", OWNER)
        asyncio.run(rig.create_collector(0.1).review(rig.cache))
    assert rig.list_kept() == {"new", "downloads"}


def test_hard_links_count_once_and_symlinks_are_not_followed(rig: Rig) -> None:
    os.link(rig.download("downloads"), rig.build("used") / "link")
    (rig.cache.home / "link").symlink_to(rig.root)
    asyncio.run(rig.create_collector(2.5).review(rig.cache))
    assert rig.list_kept() == {"used", "downloads", "link"}
    asyncio.run(rig.create_collector(0.1).review(rig.cache))
    assert rig.list_kept() == {"used"}


def test_only_a_full_disk_takes_what_was_used_recently(rig: Rig) -> None:
    rig.fill()
    collector = rig.create_collector(100)
    assert asyncio.run(collector.shrink(rig.cache, 100 * UNIT, is_urgent=False))
    assert rig.list_kept() == {"used", "recent", "model", "downloads"}
    assert asyncio.run(collector.shrink(rig.cache, 100 * UNIT, is_urgent=True))
    assert not asyncio.run(collector.shrink(rig.cache, 100 * UNIT, is_urgent=True))
    assert rig.list_kept() == {"used"}


def test_an_idle_cache_gives_up_only_as_much_as_is_missing(rig: Rig) -> None:
    rig.download("model")
    rig.download("downloads")
    rig.caches.release(LAUNCH)
    rig.ahead_ms = 2 * RECENT_MS
    collector = rig.create_collector(100)
    asyncio.run(collector.review(rig.cache))
    asyncio.run(collector.shrink(rig.cache, UNIT // 2, is_urgent=False))
    assert rig.list_kept() == {"model"}


def test_the_environment_of_a_long_task_is_recent_when_the_task_finishes(rig: Rig) -> None:
    os.utime(rig.build("used").with_suffix(".ready"), (0, 0), follow_symlinks=False)
    rig.caches.release(LAUNCH)
    asyncio.run(rig.create_collector(100).shrink(rig.cache, UNIT, is_urgent=False))
    assert rig.list_kept() == {"used"}


def test_a_step_of_the_clock_ages_no_cache(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    collector = rig.create_collector(100)
    rig.fill()
    rig.caches.release(LAUNCH)
    true_ns = time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: true_ns() + 7_200 * 10**9)
    monkeypatch.setattr(time, "time", lambda: time.time_ns() / 10**9)
    asyncio.run(collector.shrink(rig.cache, 100 * UNIT, is_urgent=False))
    assert rig.list_kept() == {"used", "recent", "model", "downloads"}


@pytest.mark.parametrize("watches_max", [0, 100])
@pytest.mark.parametrize(
    "command",
    [
        "echo >> bin/python",
        "cp -p bin/python old; printf x 1<> bin/python; touch -r old bin/python; rm old",
        "touch extra.pth",
        "mkdir package",
        "mkdir __pycache__; touch __pycache__/module.cpython-312.pyc",
        "chmod +x bin/python",
        "chmod 0 bin",
        "chmod 500 ..",
        "mv bin other",
        "rm -r ../venv",
    ],
)
def test_a_changed_environment_remains_only_for_its_running_task(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, command: str, watches_max: int
) -> None:
    monkeypatch.setattr(fingerprints, "WATCHED_DIRECTORIES_MAX", watches_max)
    directory = rig.build("used-1")
    assert rig.cache.claim(LAUNCH, "used") == "used-1"
    subprocess.run(["sh", "-ec", command], cwd=directory / "venv", check=True)
    assert rig.cache.find_ready("used") is None
    rig.build("used-2")
    assert rig.cache.find_ready("used") == "used-2"
    asyncio.run(rig.create_collector(0.1).review(rig.cache))
    assert rig.list_kept() == {"used-1"}
    rig.caches.release(LAUNCH)
    rig.cache.sweep()
    assert rig.list_kept() == set()


def test_mere_use_costs_no_build_and_no_walk(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    bytecode = rig.build("used-1") / "venv/__pycache__"
    bytecode.mkdir()
    for name in ("a.cpython-312.opt-1.pyc", "a.cpython-312-pytest-8.1.0.pyc", "a.f-1.py312.nbi"):
        (bytecode / name).touch()
    assert rig.cache.claim(LAUNCH, "used")
    monkeypatch.delattr(fingerprints, "walk_tree")
    rig.caches.release(LAUNCH)
    asyncio.run(rig.create_collector(100).review(rig.cache))
    assert rig.cache.find_ready("used")


def test_an_environment_of_1_1_remains_only_for_its_running_task(rig: Rig) -> None:
    rig.build("used", finishes=False).with_suffix(".ready").symlink_to("durable/12345")
    assert rig.cache.find_ready("used") is None
    rig.build("used-1")
    assert rig.list_kept() == {"used", "used-1"}
    rig.caches.release(LAUNCH)
    rig.cache.sweep()
    assert rig.list_kept() == {"used-1"}


@pytest.mark.parametrize("restarts", [False, True])
def test_the_directory_of_a_user_who_has_left_is_deleted(rig: Rig, restarts: bool) -> None:
    async def review_after(ahead_ms: int) -> None:
        rig.ahead_ms = ahead_ms
        collector = rig.create_collector(100)
        for cache in [*rig.caches, *rig.caches]:
            await collector.review(cache)

    rig.fill()
    everything = rig.list_kept()
    asyncio.run(review_after(2 * ABANDONED_MS))  # A task still runs.
    rig.caches.release(LAUNCH)
    if restarts:
        rig.caches = UserCaches(rig.caches.root, "first boot")
        rig.caches.open()
    asyncio.run(review_after(ABANDONED_MS // 2))
    assert rig.list_kept() == everything

    asyncio.run(review_after(2 * ABANDONED_MS))
    assert not rig.cache.path.exists()
    assert not list(rig.caches)
    assert rig.acquire().home.is_dir()
