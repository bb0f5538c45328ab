"""Persistent volumes on a real disk, also after a crash at any step."""

import asyncio
import os
import shutil
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.harness import conditions
from tests.harness.agent.one_agent import AGENT, KEY
from tests.harness.agent.one_executor import EXECUTOR
from trimast.agent.core.effects import LinkVolumes
from trimast.agent.core.events import VolumesGone, VolumesLinked
from trimast.agent.sandbox import volumes as volumes_module
from trimast.agent.sandbox.volumes import VolumeMissing, Volumes, list_job_volumes
from trimast.auth.principal import current_user
from trimast.model.agent import HeldVolume, VolumeRecord
from trimast.model.jobs.process_options import VolumeMount
from trimast.model.jobs.volumes import VolumeKey
from trimast.model.resource_kind import VolumeName
from trimast.process.durable_files import sync_directory

VOLUME = HeldVolume("eng/db", "files", 7)
KEPT = VolumeRecord(VOLUME)
DOOMED = VolumeRecord(VOLUME, is_doomed=True)
AGAIN = VolumeRecord(HeldVolume("eng/db", "files", 9))
WANTED = [("eng/db", VolumeName("files", "deep/data"))]
ME = (os.geteuid(), os.getegid())


def volumes_in(root: Path) -> Volumes:
    return Volumes(root / "volumes", lambda gone: None)


def place_in(root: Path) -> Path:
    return root / "volumes" / "roles" / "eng db" / "files"


def test_the_path_of_a_volume_is_that_of_mesos(tmp_path: Path) -> None:
    volumes = volumes_in(tmp_path)
    assert volumes.reconcile_now((KEPT,)) == ()
    (place_in(tmp_path) / "file").write_text("kept")
    assert volumes_in(tmp_path).reconcile_now((KEPT,)) == ()
    assert (place_in(tmp_path) / "file").read_text() == "kept"


def test_a_volume_is_linked_into_the_sandbox(tmp_path: Path) -> None:
    volumes = volumes_in(tmp_path)
    sandbox = tmp_path / "sandbox"
    sandbox.mkdir()
    with pytest.raises(VolumeMissing, match="'files' of role 'eng/db' does not exist"):
        volumes.link(sandbox, WANTED, ME)
    volumes.reconcile_now((KEPT,))
    volumes.link(sandbox, WANTED, ME)
    (sandbox / "deep" / "data" / "file").write_text("by the task")
    assert (place_in(tmp_path) / "file").read_text() == "by the task"
    volumes.close()


def test_a_destroyed_volume_is_removed_with_its_files(tmp_path: Path) -> None:
    volumes = volumes_in(tmp_path)
    volumes.reconcile_now((KEPT,))
    (place_in(tmp_path) / "file").write_text("kept")
    assert volumes.reconcile_now((DOOMED, AGAIN)) == (VOLUME,)
    assert os.listdir(place_in(tmp_path)) == []
    assert volumes.reconcile_now((DOOMED, AGAIN)) == (VOLUME,)

    async def restart() -> None:
        volumes_in(tmp_path).open()
        await conditions.until(lambda: os.listdir(tmp_path / "volumes" / "trash") == [])

    asyncio.run(restart())


def test_a_volume_whose_directory_was_removed_is_not_created_again(tmp_path: Path) -> None:
    volumes = volumes_in(tmp_path)
    volumes.reconcile_now((KEPT,))
    place_in(tmp_path).rmdir()
    volumes.reconcile_now((KEPT,))
    assert not place_in(tmp_path).exists()


def test_unexpected_files_are_moved_aside(tmp_path: Path) -> None:
    place_in(tmp_path).mkdir(parents=True)
    (place_in(tmp_path) / "secret").write_text("of another")
    volumes_in(tmp_path).reconcile_now((KEPT,))
    assert os.listdir(place_in(tmp_path)) == []
    [aside] = (tmp_path / "volumes" / "aside").iterdir()
    assert (aside / "secret").read_text() == "of another"


def test_other_volumes_are_not_touched(tmp_path: Path) -> None:
    volumes = volumes_in(tmp_path)
    volumes.reconcile_now((KEPT,))
    volumes.reconcile_now(())
    assert place_in(tmp_path).is_dir()


def test_destroyed_volumes_are_reported_and_links_wait_for_earlier_orders(tmp_path: Path) -> None:
    told: list[VolumesGone | VolumesLinked] = []

    async def story() -> None:
        volumes = Volumes(tmp_path / "volumes", told.append)
        volumes.open()
        volumes.reconcile((KEPT,))
        (tmp_path / "sandbox").mkdir()
        await asyncio.to_thread(volumes.link, tmp_path / "sandbox", WANTED, ME)
        volumes.reconcile((DOOMED,))
        await conditions.until(lambda: bool(told))
        volumes.close()

    asyncio.run(story())
    assert told == [VolumesGone((VOLUME,))]


def linked_soon(tmp_path: Path, sandbox: Path, wanted: list[tuple[str, VolumeName]]) -> str | None:
    """Returns the reason if it failed."""
    told: list[VolumesGone | VolumesLinked] = []
    order = LinkVolumes(AGENT, KEY, 8, EXECUTOR, 7, tuple(wanted))

    async def story() -> None:
        volumes = Volumes(tmp_path / "volumes", told.append)
        volumes.reconcile_now((KEPT,))
        volumes.link_soon(sandbox, order, "ann")
        await conditions.until(lambda: bool(told))
        volumes.close()

    asyncio.run(story())
    [linked] = told
    assert isinstance(linked, VolumesLinked)
    assert (linked.key, linked.fence) == (KEY, 8)
    return linked.error


def test_volumes_of_several_tasks_are_linked_for_one_executor(tmp_path: Path) -> None:
    sandbox = tmp_path / "sandbox"
    sandbox.mkdir()
    for _ in range(2):
        assert linked_soon(tmp_path, sandbox, WANTED) is None
    [(_, volume)] = WANTED
    assert os.readlink(sandbox / volume.container_path) == str(place_in(tmp_path))


def test_a_missing_volume_or_an_occupied_name_is_an_error(tmp_path: Path) -> None:
    sandbox = tmp_path / "sandbox"
    sandbox.mkdir()
    other = [("eng/db", VolumeName("other", "there"))]
    assert "'other' of role 'eng/db' does not exist" in str(linked_soon(tmp_path, sandbox, other))
    [(_, volume)] = WANTED
    (sandbox / volume.container_path).parent.mkdir(parents=True, exist_ok=True)
    (sandbox / volume.container_path).write_text("mine")
    assert "File exists" in str(linked_soon(tmp_path, sandbox, WANTED))


def test_links_in_the_sandbox_are_not_followed(tmp_path: Path) -> None:
    sandbox, elsewhere = tmp_path / "sandbox", tmp_path / "elsewhere"
    sandbox.mkdir()
    elsewhere.mkdir()
    (sandbox / "in").symlink_to(elsewhere)
    wanted = [("eng/db", VolumeName("files", "in/data"))]
    assert linked_soon(tmp_path, sandbox, wanted)
    assert os.listdir(elsewhere) == []


class Died(Exception):
    """The agent has died at this point."""


def dying_after(calls: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Dies before one of the calls that change or sync the disk."""
    left = [calls]

    def counted(call: Callable[..., object]) -> Callable[..., object]:
        def counting(*args: object, **kwargs: object) -> object:
            if left[0] == 0:
                raise Died
            left[0] -= 1
            return call(*args, **kwargs)

        return counting

    monkeypatch.setattr(volumes_module, "sync_directory", counted(sync_directory))
    monkeypatch.setattr(os, "rename", counted(os.rename))
    monkeypatch.setattr(os, "fsync", counted(os.fsync))
    monkeypatch.setattr(Path, "mkdir", counted(Path.mkdir))
    monkeypatch.setattr(Path, "unlink", counted(Path.unlink))


@pytest.mark.parametrize("calls", range(30))
def test_an_interrupted_creation_is_completed_after_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, calls: int
) -> None:
    with monkeypatch.context() as dying:
        dying_after(calls, dying)
        try:
            volumes_in(tmp_path).reconcile_now((KEPT,))
        except Died:
            assert calls < 29
    back = volumes_in(tmp_path)
    back.reconcile_now((KEPT,))
    sandbox = tmp_path / "sandbox"
    sandbox.mkdir()
    back.link(sandbox, WANTED, ME)
    assert os.listdir(sandbox / "deep" / "data") == []
    back.close()


@pytest.mark.parametrize("calls", range(30))
def test_an_interrupted_removal_is_completed_after_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, calls: int
) -> None:
    volumes_in(tmp_path).reconcile_now((KEPT,))
    (place_in(tmp_path) / "file").write_text("kept")
    with monkeypatch.context() as dying:
        dying_after(calls, dying)
        try:
            volumes_in(tmp_path).reconcile_now((DOOMED, AGAIN))
        except Died:
            assert calls < 29
    back = volumes_in(tmp_path)
    assert back.reconcile_now((DOOMED, AGAIN)) == (VOLUME,)
    assert os.listdir(place_in(tmp_path)) == []
    back.close()


def test_volumes_are_linked_while_another_is_handed_over(tmp_path: Path) -> None:
    def link_meanwhile(_uid: int) -> set[int]:
        other_user.submit(volumes.link, tmp_path, WANTED, ME).result(timeout=20)
        raise InterruptedError  # Only root could complete the change of the owner.

    volumes = Volumes(tmp_path / "volumes", lambda _event: None, link_meanwhile)
    volumes.reconcile_now((KEPT,))
    (tmp_path / "deep").mkdir()
    with ThreadPoolExecutor(1) as other_user, pytest.raises(InterruptedError):
        volumes.link(tmp_path, WANTED, (ME[0] + 1, ME[1]))
    volumes.close()


def test_the_trash_is_emptied_however_deep_it_is(tmp_path: Path) -> None:
    trash = tmp_path / "volumes" / "trash"
    subprocess.run(["mkdir", "-p", trash / ("d/" * 1_100)], check=True)
    volumes_in(tmp_path)._empty_trash()
    assert not list(trash.iterdir())


@pytest.mark.parametrize("step", ["reconcile_now", "_empty_trash"])
def test_slow_volumes_of_one_role_do_not_delay_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    gate = threading.Event()
    events: list[VolumesGone | VolumesLinked] = []
    volumes = Volumes(tmp_path / "volumes", events.append)
    perform_step = getattr(volumes, step)

    def delay_sales(argument: object) -> object:
        if current_user() == "sales":
            gate.wait()
        return perform_step(argument)

    async def story() -> None:
        for fence in range(10, 20):
            volume = HeldVolume(f"sales/{fence}", "files", fence)
            volumes.reconcile((VolumeRecord(volume, is_doomed=True),))
        volumes.reconcile((KEPT, DOOMED))
        try:
            await conditions.until(lambda: VolumesGone((VOLUME,)) in events)
            await conditions.until(lambda: not os.listdir(tmp_path / "volumes" / "trash"))
        finally:
            gate.set()
            volumes.close()

    monkeypatch.setattr(volumes, step, delay_sales)
    asyncio.run(story())


def test_a_named_volume_keeps_its_files_and_is_never_replaced_by_an_empty_one(
    tmp_path: Path,
) -> None:
    held = VolumeKey("ann", "db", 0).held_since(7)
    mount = VolumeMount("data", held.persistence_id)
    volumes = volumes_in(tmp_path)
    volumes.reconcile_now((VolumeRecord(held),))
    volumes.attach(mount, ME, tmp_path)
    (tmp_path / "data" / "file").write_text("kept")
    directory = volumes_in(tmp_path).attach(mount, ME, None)
    assert (directory / "data" / "file").read_text() == "kept"
    assert list_job_volumes(tmp_path / "volumes") == (held.persistence_id,)
    shutil.rmtree(directory)
    volumes.reconcile_now((VolumeRecord(held),))
    with pytest.raises(VolumeMissing, match="trimast volume delete db --instance 0"):
        volumes.attach(mount, ME, None)


def test_a_failed_deletion_is_repeated_instead_of_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    events: list[VolumesGone | VolumesLinked] = []
    attempts: list[object] = []
    monkeypatch.setattr(volumes_module, "DELETION_RETRY_S", 0.01)

    async def story() -> None:
        volumes = Volumes(tmp_path / "volumes", events.append)
        with monkeypatch.context() as failing:
            failing.setattr(volumes_module, "remove_trees", attempts.append)
            volumes.reconcile((KEPT, DOOMED))
            await conditions.until(lambda: len(attempts) > 1)
            assert not events
        await conditions.until(lambda: events == [VolumesGone((VOLUME,))])
        volumes.close()

    asyncio.run(story())
    assert not os.listdir(tmp_path / "volumes" / "trash")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change owners")
def test_the_users_of_an_image_keep_their_files_after_a_handover(tmp_path: Path) -> None:
    held = VolumeKey("ann", "db", 0).held_since(7)
    mount = VolumeMount("/data", held.persistence_id)
    volumes = Volumes(tmp_path, lambda _event: None, image_uids=range(100_000, 300_000))
    volumes.reconcile_now((VolumeRecord(held),))
    table = volumes.attach(mount, (100_000, 100_000), None) / "data" / "table"
    table.touch()
    os.chown(table, 100_999, 100_070)
    volumes.attach(mount, (200_000, 200_000), None)
    assert (table.stat().st_uid, table.stat().st_gid) == (200_999, 200_070)


def test_a_volume_still_counts_for_its_new_user_after_a_restart(tmp_path: Path) -> None:
    held = VolumeKey("ann", "db", 0).held_since(7)
    volumes = volumes_in(tmp_path)
    volumes.reconcile_now((VolumeRecord(held),))
    for user in ("ann", "bob", "ann"):
        volumes.record_user(held.persistence_id, user)
        assert list(volumes_in(tmp_path).list_users().values()) == [user]
    volumes.reconcile_now((VolumeRecord(held, is_doomed=True),))
    assert not list(tmp_path.rglob(held.persistence_id))
