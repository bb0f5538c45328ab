"""Changes of a file whose lines are chained by digests are found."""

import errno
import json
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import pytest

from trimast.auth import hash_chain
from trimast.auth.hash_chain import ChainedFile

NAME = "audit.jsonl"


def written(directory: Path, count: int = 5, bytes_max: int = 1_000_000) -> ChainedFile:
    file = ChainedFile(directory / NAME, bytes_max)
    for number in range(count):
        file.append({"number": number})
    file.sync()
    return file


def numbers(file: ChainedFile) -> list[int]:
    return [json.loads(line)["number"] for line in file.lines()]


def test_an_unchanged_file_has_no_errors_also_after_a_restart(tmp_path: Path) -> None:
    written(tmp_path)
    file = written(tmp_path)
    checked = file.check()
    assert (checked.lines, checked.errors) == (10, ())
    assert (tmp_path / NAME).stat().st_mode & 0o77 == 0


def changed(lines: list[bytes]) -> list[bytes]:
    return [*lines[:1], lines[1].replace(b"1", b"7", 1), *lines[2:]]


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        (changed, "line 3: the line before it was changed"),
        (lambda lines: lines[:1] + lines[2:], "line 2: the line before it was changed"),
        (lambda lines: [lines[0], lines[0], *lines[1:]], "line 2: the line before it"),
        (lambda lines: lines[1:], "line 1: lines before it are missing"),
        (lambda lines: [*lines[:2], b'{"number": 9}\n', *lines[2:]], "line 3: it has no digest"),
        (lambda lines: lines[:-1], "the newest line was changed, or lines after it were removed"),
        (lambda _lines: [], "the newest line was changed, or lines after it were removed"),
    ],
)
def test_changes_are_found(
    tmp_path: Path, change: Callable[[list[bytes]], list[bytes]], fault: str
) -> None:
    file, path = written(tmp_path), tmp_path / NAME
    path.write_bytes(b"".join(change(path.read_bytes().splitlines(keepends=True))))
    assert fault in file.check().errors[0]


def test_the_chain_goes_on_in_the_next_file(tmp_path: Path) -> None:
    file = written(tmp_path, 9, bytes_max=250)
    assert numbers(file) == [4, 5, 6, 7, 8]
    assert file.check().errors == ()
    old = tmp_path / f"{NAME}.1"
    old.write_bytes(b"".join(old.read_bytes().splitlines(keepends=True)[1:]))
    assert "lines before it are missing" in file.check().errors[0]


def test_a_line_without_a_digest_is_found_also_at_the_start(tmp_path: Path) -> None:
    (tmp_path / NAME).write_bytes(b'{"number": 7}\n')
    file = written(tmp_path, 1)
    assert file.check().errors == (f"{NAME}, line 1: it has no digest",)


def test_a_line_that_was_cut_short_is_removed(tmp_path: Path) -> None:
    written(tmp_path, 2)
    path = tmp_path / NAME
    path.write_bytes(path.read_bytes()[:-1])
    file = ChainedFile(path)
    assert file.newest() == {"number": 0, "previous": ""}
    file.append({"number": 1})
    assert numbers(file) == [0, 1]
    assert file.check().errors == ()


def test_lines_wait_while_the_disk_is_full(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file, write = written(tmp_path, 1), os.write

    def full(descriptor: int, data: bytes) -> int:
        if len(data) > 10:
            return write(descriptor, data[:10])
        raise OSError(errno.ENOSPC, "full")

    with monkeypatch.context() as patched:
        patched.setattr(os, "write", full)
        file.append({"number": 1})
        file.append({"number": 2})
        assert numbers(file) == [0]
        assert file.check().errors == ()
    file.append({"number": 3})
    assert numbers(file) == [0, 1, 2, 3]
    assert file.check().errors == ()


def test_lines_that_are_written_during_a_check_are_left_out(tmp_path: Path) -> None:
    file = written(tmp_path, 3)

    def append(_line: bytes) -> None:
        file.append({"number": 3})
        file.sync()

    checked = file.check(append)
    assert (checked.lines, checked.errors) == (3, ())


def test_several_threads_may_write(tmp_path: Path) -> None:
    file = ChainedFile(tmp_path / NAME)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda number: file.append({"number": number}), range(200)))
    assert sorted(numbers(file)) == list(range(200))
    assert file.check().errors == ()


def test_a_hung_disk_blocks_no_writer_and_dropped_lines_are_evident(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hash_chain, "QUEUED_BYTES_MAX", 100)
    file = written(tmp_path, 1)
    write = os.write
    recovered = Event()

    def hang(descriptor: int, data: bytes) -> int:
        assert recovered.wait(60)
        return write(descriptor, data)

    with monkeypatch.context() as patched:
        patched.setattr(os, "write", hang)
        patched.setattr(hash_chain, "FLUSH_TIMEOUT_S", 0)
        for number in range(100):
            file.append({"number": number})
        with pytest.raises(OSError, match="has not accepted the newest entries"):
            file.lines()
    recovered.set()
    assert numbers(file)[-1] == 99
    assert "lines between them were removed" in file.check().errors[0]
