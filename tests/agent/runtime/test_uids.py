"""Each client has a uid of its own, forever."""

import shutil
from pathlib import Path

import pytest

from trimast.agent.runtime.uids import UIDS_FILE_NAME, UidAllocator, UidClaims

UIDS = range(900_000, 900_003)


def test_each_client_keeps_its_uid(tmp_path: Path) -> None:
    uids = UidAllocator(tmp_path, UIDS)
    assert [uids.user(f"client:{name}") for name in ("ann", "bob", "ann")] == [
        "900000",
        "900001",
        "900000",
    ]
    after_a_restart = UidAllocator(tmp_path, UIDS)
    assert after_a_restart.user("client:eve") == "900002"
    assert after_a_restart.user("client:bob") == "900001"


def test_users_of_the_machine_stay_what_they_are(tmp_path: Path) -> None:
    assert UidAllocator(tmp_path, UIDS).user("nobody") == "nobody"
    assert not (tmp_path / UIDS_FILE_NAME).exists()


def test_uids_of_the_machine_are_left_out(tmp_path: Path) -> None:
    assert UidAllocator(tmp_path, range(900_000)).user("client:ann") != "0"


def test_no_uid_is_given_twice(tmp_path: Path) -> None:
    uids = UidAllocator(tmp_path, UIDS[:1])
    uids.user("client:ann")
    with pytest.raises(ValueError, match="all uids of --task-uids are in use: 900000-900000"):
        uids.user("client:bob")


def test_agents_on_one_machine_share_no_uid(tmp_path: Path) -> None:
    """Otherwise a client of one could read the files and secrets of another client of the other."""

    def agent(name: str) -> UidAllocator:
        directory = tmp_path / name
        directory.mkdir(exist_ok=True)
        return UidAllocator(directory, UIDS, claims=UidClaims(directory, tmp_path / "claims"))

    assert agent("a1").user("client:ann") == "900000"
    assert [agent("a2").user(f"client:{name}") for name in ("bob", "ann")] == ["900001", "900002"]
    assert agent("a1").user("client:ann") == "900000"
    shutil.rmtree(tmp_path / "a2")
    assert agent("a3").user("client:eve") == "900001", "nobody has files of it any more"


def test_images_get_many_uids_each(tmp_path: Path) -> None:
    uids = UidAllocator(tmp_path, range(900_000, 900_025), size=10, name="images.json")
    assert [uids.user(f"client:{name}") for name in ("ann", "bob")] == ["900000", "900010"]
    with pytest.raises(ValueError, match="all uids of --image-uids are in use: 900000-900024"):
        uids.user("client:eve")


def test_a_damaged_file_starts_no_task_as_someone_else(tmp_path: Path) -> None:
    (tmp_path / UIDS_FILE_NAME).write_text('["ann"]')
    with pytest.raises(ValueError, match="is not a valid mapping of users to uids"):
        UidAllocator(tmp_path, UIDS).user("client:ann")
