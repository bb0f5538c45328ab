"""Tags are resolved to digests, and only unused images that the agent has pulled are removed."""

import asyncio
import time
from pathlib import Path

import pytest

from tests.harness.agent.container_node import fake_rules
from tests.harness.agent.fake_podman import DIGEST, INDEX
from trimast.agent.runtime.podman import pull_journal
from trimast.agent.runtime.podman.client import Podman, PodmanFailed
from trimast.agent.runtime.podman.images import Images, ProvidedImage


@pytest.fixture
def images(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Images:
    rules = fake_rules(tmp_path / "home", monkeypatch)
    (tmp_path / "home/podman").mkdir(exist_ok=True)
    return Images(Podman(rules), rules, tmp_path / "pulls")


def test_a_tag_is_resolved_by_the_registry_and_never_by_an_earlier_pull(
    images: Images, tmp_path: Path
) -> None:
    assert asyncio.run(images.resolve("far")) == ProvidedImage("far", DIGEST)
    (tmp_path / "home/podman/offline").touch()
    with pytest.raises(PodmanFailed, match="unreachable"):
        asyncio.run(images.resolve("far"))


def test_an_image_that_the_operator_has_loaded_needs_no_registry(
    images: Images, tmp_path: Path
) -> None:
    (tmp_path / "home/podman/offline").touch()
    assert asyncio.run(images.resolve("good")) == ProvidedImage.local("good")


@pytest.mark.parametrize(
    ("user", "local_id", "expected"),
    [("", "good", "good"), ("", "absent", "far"), ("has-not-pulled-it", "good", "far")],
)
def test_a_pinned_local_image_runs_where_it_is_present_and_allowed(
    images: Images, user: str, local_id: str, expected: str
) -> None:
    assert asyncio.run(images.resolve("far", user, local_id)).image_id == expected


def test_only_our_own_unused_images_are_removed(images: Images, tmp_path: Path) -> None:
    store = tmp_path / "home/podman"

    def count_removals(unused_s: float = 0) -> int:
        asyncio.run(images.collector.collect(unused_s))
        return (store / "calls").read_text().count('"rmi"')

    for name in ("good", "far"):
        asyncio.run(images.provide(name, always=True))
    assert count_removals(unused_s=3600) == 0
    for reason_to_keep in ("used", "tagged"):
        (store / reason_to_keep).touch()
        assert count_removals() == 0
        (store / reason_to_keep).unlink()
    assert count_removals() == 1
    assert '"--no-prune", "far"' in (store / "calls").read_text()


def test_a_tag_for_several_architectures_is_resolved_to_its_index(
    images: Images, tmp_path: Path
) -> None:
    (tmp_path / "home/podman/indexed").touch()
    assert asyncio.run(images.resolve("far")).digest == INDEX


@pytest.mark.parametrize(("has_rebooted", "removals"), [(True, 1), (False, 0)])
def test_a_pull_without_a_sync_is_synced_later_or_repeated_after_a_reboot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_rebooted: bool, removals: int
) -> None:
    class Interrupted(Podman):
        async def sync_store(self) -> None:
            raise InterruptedError

    class Counting(Podman):
        sync_count = 0

        async def sync_store(self) -> None:
            await super().sync_store()
            Counting.sync_count += 1

    rules = fake_rules(tmp_path / "home", monkeypatch)
    with pytest.raises(InterruptedError):
        asyncio.run(
            Images(Interrupted(rules), rules, tmp_path / "pulls").provide("far", always=False)
        )
    if has_rebooted:
        monkeypatch.setattr(pull_journal, "boot_id", lambda: "another boot")
    for _ in range(2):
        restarted = Images(Counting(rules), rules, tmp_path / "pulls")
        assert asyncio.run(restarted.provide("far", always=False)) == "far"
    calls = (tmp_path / "home/podman/calls").read_text()
    assert calls.count('"rmi"') == removals
    assert Counting.sync_count == 1
    assert (tmp_path / "home/podman/pulled").exists()


def test_a_slow_pull_keeps_only_the_images_of_its_repository(
    images: Images, tmp_path: Path
) -> None:
    async def is_kept_during_pull(name: str) -> bool:
        async with images.collector.paused(f"docker.io/library/{name}"):
            await images.collector.collect(0)
        return (tmp_path / "home/podman/pulled").exists()

    asyncio.run(images.provide("far", always=False))
    assert asyncio.run(is_kept_during_pull("far:2"))
    assert not asyncio.run(is_kept_during_pull("other"))


@pytest.mark.parametrize("command", ["manifest", "pull"])
def test_an_error_of_the_registry_does_not_pin_one_architecture(
    images: Images, tmp_path: Path, command: str
) -> None:
    (tmp_path / "home/podman/indexed").touch()
    (tmp_path / f"home/podman/throttled_{command}").touch()
    with pytest.raises(PodmanFailed, match="too many requests"):
        asyncio.run(images.resolve("far"))


def test_a_private_index_is_inspected_with_the_credentials_of_the_pull(
    images: Images, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "home/podman/indexed").touch()
    (tmp_path / "home/podman/private").touch()
    (tmp_path / "auth.json").write_text("{}")
    monkeypatch.setenv("REGISTRY_AUTH_FILE", str(tmp_path / "auth.json"))
    assert asyncio.run(images.resolve("far")).digest == INDEX


class FailingDisk(Podman):
    async def sync_store(self) -> None:
        raise PodmanFailed("the image cannot be written to disk")


def test_an_image_whose_sync_has_failed_is_downloaded_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rules = fake_rules(tmp_path / "home", monkeypatch)
    failing = Images(FailingDisk(rules), rules, tmp_path / "pulls")
    with pytest.raises(PodmanFailed, match="cannot be written"):
        asyncio.run(failing.provide("far", always=False))
    restarted = Images(Podman(rules), rules, tmp_path / "pulls")
    assert asyncio.run(restarted.provide("far", always=False)) == "far"
    assert (tmp_path / "home/podman/calls").read_text().count('"rmi"') == 1


@pytest.mark.parametrize("is_damaged", [False, True])
def test_an_image_that_is_loaded_after_an_interrupted_pull_stays_if_it_is_intact(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_damaged: bool
) -> None:
    rules = fake_rules(tmp_path / "home", monkeypatch)
    store = tmp_path / "home/podman"
    store.mkdir(exist_ok=True)
    (store / "offline").touch()
    failing = Images(FailingDisk(rules), rules, tmp_path / "pulls")
    with pytest.raises(PodmanFailed, match="cannot be written"):
        asyncio.run(failing.provide("far", always=False))
    (store / "pulled").touch()
    restarted = Images(Podman(rules), rules, tmp_path / "pulls")
    if is_damaged:
        (store / "damaged").touch()
        with pytest.raises(PodmanFailed, match="unreachable"):
            asyncio.run(restarted.resolve("far"))
    else:
        (store / "full").touch()
        with pytest.raises(PodmanFailed, match="cannot be verified"):
            asyncio.run(restarted.resolve("far"))
        (store / "full").unlink()
        assert asyncio.run(restarted.resolve("far")) == ProvidedImage.local("far")
    assert (store / "pulled").exists() is not is_damaged


def test_an_interrupted_pull_of_a_local_name_damages_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rules = fake_rules(tmp_path / "home", monkeypatch)
    failing = Images(FailingDisk(rules), rules, tmp_path / "pulls")
    with pytest.raises(PodmanFailed, match="cannot be written"):
        asyncio.run(failing.provide("localhost/absent", always=False))
    journal = pull_journal.PullJournal(Podman(rules), tmp_path / "unsynced-pulls")
    assert not journal.may_be_damaged("localhost/built-later:latest", "new")


def test_a_verification_does_not_outlast_a_failed_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rules = fake_rules(tmp_path / "home", monkeypatch)
    journal = pull_journal.PullJournal(FailingDisk(rules), tmp_path / "unsynced-pulls")
    name = "docker.io/library/far:latest"

    async def verify_and_pull() -> None:
        assert await journal.verify("far")
        async with journal.record("", name, frozenset()):
            await journal.sync("far")

    with pytest.raises(PodmanFailed, match="cannot be written"):
        asyncio.run(verify_and_pull())
    assert journal.may_be_damaged(name, "far")


def test_a_loaded_image_serves_new_versions_after_it_was_identified(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rules = fake_rules(tmp_path / "home", monkeypatch)
    store = tmp_path / "home/podman"
    store.mkdir(exist_ok=True)
    (store / "offline").touch()
    (store / "pulled").touch()
    images = Images(Podman(rules), rules, tmp_path / "pulls")
    asyncio.run(images.identify("far", "", "far"))
    assert asyncio.run(images.resolve("far")) == ProvidedImage.local("far")


def test_an_image_from_release_1_0_is_identified_by_its_digest(images: Images) -> None:
    identified = asyncio.run(images.identify("good", "", "good"))
    assert identified == f"good docker.io/library/good@{DIGEST}"


def test_a_step_of_the_clock_during_a_restart_ages_no_image(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rules = fake_rules(tmp_path / "home", monkeypatch)
    (tmp_path / "home/podman").mkdir(exist_ok=True)
    images = Images(Podman(rules), rules, tmp_path / "pulls")
    asyncio.run(images.provide("far", always=False))
    true_ns = time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: true_ns() + 7_200 * 10**9)
    restarted = Images(Podman(rules), rules, tmp_path / "pulls")
    asyncio.run(restarted.collector.collect(3_600))
    assert (tmp_path / "home/podman/pulled").exists()
