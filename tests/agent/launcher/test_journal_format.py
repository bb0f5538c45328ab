"""Journals that were cut or damaged at any byte."""

import math
import os
import subprocess
import zlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from trimast.agent.launcher.journal_format import (
    AHEAD_BYTES,
    HEADER_BYTES,
    SECTOR_BYTES,
    JournalDamagedError,
    Preallocator,
    frame,
    free_bytes,
    read_frames,
)

PAYLOADS = [b'["epoch",1]', b'["epoch",2]\n["epoch",3]', b"x" * 40]
FRAMES = [frame(payload) for payload in PAYLOADS]
JOURNAL = b"".join(FRAMES)
ENDS = [len(b"".join(FRAMES[: count + 1])) for count in range(len(FRAMES))]


def test_frames_are_read_as_they_were_written() -> None:
    assert read_frames(JOURNAL) == (PAYLOADS, len(JOURNAL))
    assert read_frames(b"") == ([], 0)


def test_a_cut_at_any_byte_keeps_all_complete_frames_before_it() -> None:
    for cut in range(len(JOURNAL)):
        whole = [end for end in ENDS if end <= cut]
        expected = (PAYLOADS[: len(whole)], max(whole, default=0))
        assert read_frames(JOURNAL[:cut]) == expected, cut


@pytest.mark.parametrize("bit", [0x01, 0x10, 0x80])
def test_every_changed_bit_is_detected(bit: int) -> None:
    for place in range(len(JOURNAL)):
        damaged = bytearray(JOURNAL)
        damaged[place] ^= bit
        begin = max((end for end in ENDS if end <= place), default=0)
        with pytest.raises(JournalDamagedError) as error:
            read_frames(bytes(damaged))
        assert error.value.offset == begin, place


@pytest.mark.parametrize("bytes_missing", [1, 30, HEADER_BYTES, 700, 1500])
def test_a_last_write_with_missing_sectors_is_dropped(bytes_missing: int) -> None:
    """The file has its new length, but the end of it never reached the disk."""
    last = frame(b"y" * 1500)
    journal = JOURNAL + last
    first_missing = math.ceil((len(journal) - bytes_missing) / SECTOR_BYTES) * SECTOR_BYTES
    if first_missing >= len(journal):
        first_missing -= SECTOR_BYTES
    torn = journal[:first_missing].ljust(len(journal), b"\0")
    assert read_frames(torn) == (PAYLOADS, len(JOURNAL))


def test_a_last_write_with_a_hole_is_dropped() -> None:
    journal = bytearray(JOURNAL + frame(b"y" * 3000))
    journal[SECTOR_BYTES : 2 * SECTOR_BYTES] = bytes(SECTOR_BYTES)
    assert read_frames(bytes(journal)) == (PAYLOADS, len(JOURNAL))


def test_a_last_write_that_never_reached_the_disk_is_dropped() -> None:
    assert read_frames(JOURNAL + bytes(2000)) == (PAYLOADS, len(JOURNAL))


def test_a_hole_before_a_complete_frame_is_damage() -> None:
    journal = bytearray(frame(b"y" * 3000) + JOURNAL)
    journal[SECTOR_BYTES : 2 * SECTOR_BYTES] = bytes(SECTOR_BYTES)
    with pytest.raises(JournalDamagedError):
        read_frames(bytes(journal))


def test_a_lost_header_before_a_complete_frame_is_damage() -> None:
    journal = bytearray(frame(b"y" * 3000) + JOURNAL)
    journal[:SECTOR_BYTES] = bytes(SECTOR_BYTES)
    with pytest.raises(JournalDamagedError):
        read_frames(bytes(journal))


def test_a_header_without_a_length_is_invalid() -> None:
    start = b"TF1 0000\xcd\xcf0b /1158026 "
    forged = b"%b%08x\n%b" % (start, zlib.crc32(start), b"payload")
    with pytest.raises(JournalDamagedError):
        read_frames(frame(b"one") + forged + frame(b"two"))


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "x", tmp_path], check=True)
    yield tmp_path
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


def fill_up(path: Path) -> None:
    with path.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(4096))
        except OSError:
            return


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small disk")
def test_a_file_with_reserved_space_grows_on_a_full_disk(small_disk: Path) -> None:
    journal = os.open(small_disk / "journal", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    space = Preallocator(journal, 0)
    fill_up(small_disk / "fill")
    assert free_bytes(str(small_disk / "journal")) == 0
    written = 0
    while written < AHEAD_BYTES:
        written += os.write(journal, bytes(4096))
        space.extend(written)
    with pytest.raises(OSError, match="No space left"):
        os.write(journal, b"more")
    os.close(journal)


def test_reserving_space_does_not_change_the_file_size(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    journal = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    Preallocator(journal, 0)
    assert path.stat().st_size == 0
    os.write(journal, b"record")
    assert path.read_bytes() == b"record"
    os.close(journal)
