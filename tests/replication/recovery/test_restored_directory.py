"""A restored cluster begins beyond any entry of the lost one. Its directory is complete or
refused."""

from dataclasses import replace
from random import Random

import pytest
from msgspec import structs

from tests.harness.replication.data_directory import (
    CONFIGURATION,
    IDENTITY,
    a_data_directory,
    replay_to,
)
from tests.simulation.raft.commands import CapturedCommands
from tests.simulation.raft.disk import PowerLoss, SimDisk
from trimast.replication.recovery.inspection import inspect
from trimast.replication.recovery.restored_directory import (
    Base,
    base_beyond,
    make_directory,
    write_base_snapshot,
)
from trimast.replication.storage.configuration_codec import load_configuration
from trimast.replication.storage.identity import DataDirectoryRefused, read_identity

COMMANDS = [b"1", b"2", b"3", b"4", b"5", b"6"]
NOW_MS = 1_800_000_000_000
BASE = base_beyond(6, 2, 4, NOW_MS)
NEXT = replace(CONFIGURATION, number=BASE.number, base_index=BASE.index, base_term=BASE.term)


def is_in_new_life(disk: SimDisk) -> bool:
    findings = inspect(disk)
    if findings.log is None or findings.log.last_index != BASE.index:
        return False
    assert findings.is_sound
    assert findings.configuration == NEXT
    assert findings.ballot is not None
    assert findings.ballot.term >= BASE.term
    assert findings.log.commit_index == BASE.index
    assert replay_to(findings, BASE.index) == COMMANDS
    return True


def test_a_restored_log_begins_beyond_any_lost_entry() -> None:
    assert base_beyond(6, 2, 4, now_ms=0) == Base(7, 3, 5)
    a_minute_later = base_beyond(6, 2, 4, NOW_MS + 60_000)
    assert a_minute_later.index > BASE.index + 60 * 320
    assert a_minute_later.term > BASE.term + 60 * 4
    assert a_minute_later.number > BASE.number + 10


def test_a_master_can_start_from_a_restored_directory() -> None:
    disk = SimDisk(Random(0))
    disk.overwrite("lock", b"")
    make_directory(disk, structs.replace(IDENTITY, starts=0), NEXT, CapturedCommands(COMMANDS))
    assert is_in_new_life(disk)
    assert read_identity(disk) == structs.replace(IDENTITY, starts=0)
    assert load_configuration(disk) == NEXT


def test_a_directory_that_holds_anything_is_refused_and_left_as_it_is() -> None:
    disk = SimDisk(Random(0))
    disk.overwrite("precious", b"data")
    with pytest.raises(DataDirectoryRefused, match="'precious' is in it"):
        make_directory(disk, IDENTITY, NEXT, CapturedCommands(COMMANDS))
    assert disk.names() == ["precious"]


def test_an_incomplete_directory_has_no_identity() -> None:
    for operations, seed in ((count, seed) for count in range(30) for seed in range(4)):
        disk = SimDisk(Random(seed))
        if not lost_power(
            disk,
            operations,
            lambda disk=disk: make_directory(disk, IDENTITY, NEXT, CapturedCommands(COMMANDS)),
        ):
            assert is_in_new_life(disk)
            return
        if "identity" in disk.names():
            assert is_in_new_life(disk)
    raise AssertionError("it never came to its end")


def test_a_power_failure_during_recovery_leaves_a_sound_directory() -> None:
    for seed in range(4):
        for operations in range(40):
            disk = a_data_directory(seed)
            lose_it = lost_power(disk, operations, lambda disk=disk: go_on(disk))
            if not lose_it:
                break
            findings = inspect(disk)
            assert findings.is_sound, findings.damages
            assert findings.log is not None
            # No replica may vote in the new configuration without its snapshot, or have that in the
            # old one.
            if findings.log.last_index >= BASE.index:
                assert findings.configuration == NEXT
            go_on(disk)
            assert is_in_new_life(disk)
        else:
            raise AssertionError("it never came to its end")
        assert is_in_new_life(disk)
        go_on(disk)
        assert is_in_new_life(disk)


def go_on(disk: SimDisk) -> None:
    write_base_snapshot(disk, NEXT, CapturedCommands(COMMANDS))


def lost_power(disk: SimDisk, operations: int, work) -> bool:
    left = operations

    def fault(_name: str) -> None:
        nonlocal left
        left -= 1
        if left < 0:
            raise PowerLoss

    disk.fault = fault
    try:
        work()
    except PowerLoss:
        disk.lose_power()
        return True
    disk.fault = None
    return False
