"""`trimast restore` makes matching data directories on separate hosts, and overwrites nothing."""

import time
from pathlib import Path

import pytest

from tests.harness.master.stored_cluster import PEERS, contents, make_data_directory, run
from trimast.replication.storage.configuration_codec import load_configuration
from trimast.replication.storage.files import OsDirectory
from trimast.replication.storage.identity import read_identity


def started(ago_s: int = 0) -> tuple[str, int]:
    return "--started-at", int(time.time()) - ago_s


@pytest.fixture
def backup(tmp_path: Path) -> Path:
    """After entry 5 of term 1, in configuration 5."""
    path = tmp_path / "registry.backup"
    data_dir = make_data_directory(tmp_path / "old")
    assert run("backup", "--data-dir", data_dir, "--out", path).code == 0
    return path


def test_directories_made_on_separate_hosts_form_a_cluster(tmp_path: Path, backup: Path) -> None:
    at = started()
    for name in ("m1", "m2", "m3"):
        flags = ("--data-dir", tmp_path / name, "--id", name, "--peers", PEERS, *at)
        assert run("restore", backup, *flags).code == 0
    directories = {name: OsDirectory(tmp_path / name) for name in ("m1", "m2", "m3")}
    configurations = [load_configuration(each) for each in directories.values()]
    assert configurations[0] == configurations[1] == configurations[2]
    configuration = configurations[0]
    assert configuration.number == at[1]
    assert configuration.members["m2"].note == "h2:5052/h2:5050"
    for name, directory in directories.items():
        identity = read_identity(directory)
        assert (identity.cluster_id, identity.replica_id) == ("prod", name)
        assert configuration.is_voter(name, identity.disk_id)
    assert len({member.disk_id for member in configuration.members.values()}) == 3


def test_a_restored_directory_is_sound_and_has_the_registry(tmp_path: Path, backup: Path) -> None:
    flags = ("--data-dir", tmp_path / "m1", "--id", "m1", "--peers", PEERS)
    done = run("restore", backup, *flags, *started())
    assert "kills the tasks that are newer than the backup" in done.out
    assert "1 agents (1 active), 1 frameworks (1 active), 1 tasks (1 staging)" in done.out
    fields = run("inspect", tmp_path / "m1", "--json").document
    assert fields["sound"]
    assert fields["is_member"]
    assert fields["identity"]["cluster_id"] == "prod"
    assert fields["registry"]["epoch"] > 1_000_000
    assert fields["registry"]["tasks"] == {"starting": 1}


def test_another_restore_of_the_same_backup_makes_other_disk_ids(
    tmp_path: Path, backup: Path
) -> None:
    ids: set[str] = set()
    for ago_s in (20, 10, 0):
        path = tmp_path / f"m1-{ago_s}"
        flags = ("--data-dir", path, "--id", "m1", "--peers", PEERS)
        assert run("restore", backup, *flags, *started(ago_s)).code == 0
        ids.add(read_identity(OsDirectory(path)).disk_id)
    assert len(ids) == 3


def test_a_directory_that_is_not_empty_is_left_unchanged(tmp_path: Path, backup: Path) -> None:
    data_dir = tmp_path / "old"
    before = contents(data_dir)
    refused = run("restore", backup, "--data-dir", data_dir, "--id", "m1", "--peers", PEERS)
    assert refused.code == 2
    assert "is not empty" in refused.err
    assert contents(data_dir) == before


def test_a_damaged_backup_is_not_restored(tmp_path: Path, backup: Path) -> None:
    data = bytearray(backup.read_bytes())
    data[len(data) // 2] ^= 4
    backup.write_bytes(data)
    flags = ("--data-dir", tmp_path / "m1", "--id", "m1", "--peers", PEERS)
    refused = run("restore", backup, *flags)
    assert refused.code == 1
    assert "is damaged" in refused.err
    backup.write_bytes(data[:100])
    assert "it is truncated" in run("restore", backup, *flags).err
    assert not (tmp_path / "m1").exists()


@pytest.mark.parametrize(
    ("flags", "why"),
    [
        (("--id", "m9", "--peers", PEERS), "m9 is missing"),
        (("--id", "m1", "--peers", "m1=h1:5053"), "should be id=raft/grpc/http"),
        (("--id", "m1", "--peers", "m1=a:1/a:2/a:x"), "should be host:port"),
        (("--id", "m1", "--peers", PEERS), "pass --started-at"),
        (("--id", "m1", "--peers", PEERS, "--started-at", "1000"), "the same recent time"),
    ],
)
def test_wrong_options_are_reported(
    tmp_path: Path, backup: Path, flags: tuple[str, ...], why: str
) -> None:
    refused = run("restore", backup, "--data-dir", tmp_path / "m1", *flags)
    assert refused.code == 2
    assert why in refused.err
    assert not (tmp_path / "m1").exists()


def test_a_directory_that_cannot_be_created_is_named(tmp_path: Path, backup: Path) -> None:
    (tmp_path / "file").write_text("")
    flags = ("--data-dir", tmp_path / "file" / "m1", "--id", "m1", "--peers", PEERS)
    refused = run("restore", backup, *flags)
    assert refused.code == 1
    assert "Not a directory" in refused.err
