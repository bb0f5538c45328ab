"""Any data directory can be inspected, whatever is damaged in it."""

from collections.abc import Callable
from random import Random

import pytest

from tests.harness.replication.data_directory import (
    CONFIGURATION,
    IDENTITY,
    a_data_directory,
    replay_to,
    write_snapshot,
)
from tests.harness.replication.wal import add, new_disk, open_wal, payloads, sync
from tests.simulation.raft.disk import SimDisk
from trimast.replication.membership import BLANK
from trimast.replication.recovery.inspection import (
    READ_ERRORS,
    Damage,
    LogSummary,
    ReadOnlyDirectory,
    inspect,
)
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.storage.term_file import Ballot
from trimast.replication.storage.wal import Wal


def segments(disk: SimDisk) -> list[str]:
    return [name for name in disk.names() if name.endswith(".wal")]


def test_a_sound_directory_is_described_and_left_as_it_was() -> None:
    disk = a_data_directory()
    before = contents(disk)
    findings = inspect(disk)
    assert contents(disk) == before
    assert (findings.identity, findings.configuration) == (IDENTITY, CONFIGURATION)
    assert findings.ballot == Ballot(2, "m1")
    assert findings.log == LogSummary(1, 1, 6, 1, 4)
    assert findings.newest_snapshot is not None
    assert findings.newest_snapshot.index == 3
    assert findings.damages == []
    assert [each.file for each in findings.segments] == segments(disk)
    assert replay_to(findings, 4) == [b"1", b"2", b"3", b"4"]
    assert replay_to(findings, 6) == [b"1", b"2", b"3", b"4", b"5", b"6"]
    assert findings.commands_between(5, 6) == [(5, b"5"), (6, b"6")]


def test_an_empty_directory_lists_the_missing_files() -> None:
    findings = inspect(SimDisk(Random(0)))
    assert findings.identity is None
    assert findings.configuration == BLANK
    assert "there is no 'identity'" in findings.damages[0].what


def test_a_torn_tail_is_harmless_and_a_damaged_middle_is_not() -> None:
    disk = a_data_directory()
    last = inspect(disk).segments[-1]
    name, size_bytes = last.file, last.intact_bytes
    disk.open(name, size_bytes).append(b"\xd7TmR and no more")
    findings = inspect(disk)
    assert findings.is_sound
    [damage] = findings.damages
    assert (damage.file, damage.offset, damage.was_synced) == (name, size_bytes, False)
    assert "torn tail: the last 16 bytes" in damage.what

    disk.open(name, size_bytes).append(b"\xd7TmR and no more" + bytes(500))
    assert inspect(disk).damages[0].offset == size_bytes

    first = segments(disk)[0]
    disk._files[first].data[60] ^= 1
    findings = inspect(disk)
    assert not findings.is_sound
    assert findings.log is None
    assert any(d.file == first and d.offset is not None and d.was_synced for d in findings.damages)


def test_zeros_ahead_are_no_damage_and_not_counted() -> None:
    disk = a_data_directory()
    name = segments(disk)[-1]
    findings = inspect(disk)
    assert findings.damages == []
    last = findings.segments[-1]
    assert last.size_bytes == last.intact_bytes
    assert len(disk.read(name)) > last.size_bytes + 1_000


def test_a_finished_file_that_ends_with_zeros_is_damaged() -> None:
    disk = a_data_directory()
    first = segments(disk)[0]
    disk._files[first].data += bytes(10)
    findings = inspect(disk)
    assert not findings.is_sound


def test_a_missing_log_file_is_named_by_its_neighbour() -> None:
    disk = a_data_directory()
    names = segments(disk)
    assert len(names) > 2
    disk.remove(names[1])
    findings = inspect(disk)
    assert any(d.file == names[2] and "begins at position" in d.what for d in findings.damages)


def test_one_bad_copy_of_the_term_is_harmless_and_two_are_not() -> None:
    disk = a_data_directory()
    disk._files["term.a"].data[20] ^= 1
    findings = inspect(disk)
    assert findings.is_sound
    assert findings.ballot == Ballot(2, "m1")
    assert [each.file for each in findings.damages] == ["term.a"]
    disk._files["term.b"].data[20] ^= 1
    assert not inspect(disk).is_sound


def test_only_the_newest_snapshot_is_needed() -> None:
    disk = a_data_directory()
    old, new = "0000000000000003.snapshot", "0000000000000004.snapshot"
    write_snapshot(disk, 4, [b"1", b"2", b"3", b"4"])
    disk._files[old].data[-1] ^= 1
    findings = inspect(disk)
    assert findings.is_sound
    assert [(each.file, each.info is None) for each in findings.snapshots] == [
        (old, True),
        (new, False),
    ]
    disk._files[new].data[-1] ^= 1
    findings = inspect(disk)
    assert not findings.is_sound
    assert any(each.file == new and "wrong checksum" in each.what for each in findings.damages)


def flip(disk: SimDisk, random: Random) -> None:
    data = disk._files[random.choice(disk.names())].data
    if data:
        data[random.randrange(len(data))] ^= 1 << random.randrange(8)


def cut(disk: SimDisk, random: Random) -> None:
    data = disk._files[random.choice(disk.names())].data
    del data[random.randrange(len(data) + 1) :]


def lose_a_file(disk: SimDisk, random: Random) -> None:
    disk.remove(random.choice(disk.names()))


def overwrite(disk: SimDisk, random: Random) -> None:
    disk._files[random.choice(disk.names())].data[:] = random.randbytes(random.randrange(300))


def swap(disk: SimDisk, random: Random) -> None:
    one, other = random.sample(disk.names(), 2)
    disk._files[one], disk._files[other] = disk._files[other], disk._files[one]


def add_garbage(disk: SimDisk, random: Random) -> None:
    name = random.choice(
        ["zz.wal", "x.snapshot", "ffff.wal", "notes.txt", "-1.wal", "identity.new"]
    )
    disk.overwrite(name, random.randbytes(random.randrange(100)))


@pytest.mark.parametrize("harm", [flip, cut, lose_a_file, overwrite, swap, add_garbage])
def test_any_content_of_a_directory_can_be_inspected(
    harm: Callable[[SimDisk, Random], None],
) -> None:
    for seed in range(150):
        random = Random(seed)
        disk = a_data_directory(seed)
        for _ in range(random.randrange(1, 4)):
            harm(disk, random)
        before = contents(disk)
        findings = inspect(disk)
        assert contents(disk) == before
        if findings.log is not None:
            try:
                replay_to(findings, findings.log.last_index)
            except READ_ERRORS:
                continue


def test_a_directory_that_a_start_refuses_is_never_reported_as_sound() -> None:
    for seed in range(300):
        disk = a_data_directory(seed)
        flip(disk, Random(seed))
        findings = inspect(disk)
        try:
            Wal(disk, segment_bytes_max=200, snapshot=SnapshotStore(disk).newest)
        except READ_ERRORS:
            assert not findings.is_sound, f"seed {seed}"


def test_a_directory_that_cannot_be_read_is_named() -> None:
    class Unreadable(SimDisk):
        def names(self) -> list[str]:
            raise PermissionError(13, "Permission denied")

    [damage] = inspect(Unreadable(Random(0))).damages
    assert damage == Damage(
        "", None, "the directory cannot be read: [Errno 13] Permission denied", is_denied=True
    )


def a_disk(**files: bytes) -> SimDisk:
    disk = SimDisk(Random(0))
    for name, data in files.items():
        disk.overwrite(name, data)
    return disk


def contents(disk: SimDisk) -> dict[str, bytes]:
    return {name: disk.read(name) for name in disk.names()}


def test_changes_are_visible_only_in_the_view() -> None:
    disk = a_disk(a=b"aaaa", b=b"bb", c=b"c")
    before = contents(disk)
    view = ReadOnlyDirectory(disk)
    view.overwrite("a", b"12")
    view.open("a", 3).append(b"!")
    view.rename("b", "c")
    view.create("d").append(b"new")
    view.remove("d")
    view.overwrite("e", b"e")
    view.sync()
    assert view.names() == ["a", "c", "e"]
    assert {name: view.read(name) for name in view.names()} == {"a": b"12a!", "c": b"bb", "e": b"e"}
    assert view.read_part("a", 1, 2) == b"2a"
    assert contents(disk) == before


def test_reading_a_missing_file_is_an_os_error() -> None:
    view = ReadOnlyDirectory(a_disk(a=b"1"))
    view.remove("a")
    for name in ("a", "z"):
        with pytest.raises(FileNotFoundError):
            view.read(name)
        with pytest.raises(FileNotFoundError):
            view.read_part(name, 0, 1)
        with pytest.raises(FileNotFoundError):
            view.remove(name)
    view.create("a")
    with pytest.raises(FileExistsError):
        view.create("a")


def test_a_torn_tail_is_repaired_only_in_the_view() -> None:
    disk = new_disk()
    wal = open_wal(disk)
    add(wal, b"one")
    sync(wal)
    [name] = [each for each in disk.names() if each.endswith(".wal")]
    disk.open(name, len(disk.read(name))).append(b"\xd7TmR torn")
    before = contents(disk)
    assert payloads(open_wal(ReadOnlyDirectory(disk))) == [b"one"]
    assert contents(disk) == before
