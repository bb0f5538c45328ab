"""A followed stream is neither repeated nor skipped without notice."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.agent.served_sandbox import ServedSandbox, reader_of
from trimast.output.tail import Tail


@pytest.fixture
def sandbox(tmp_path: Path) -> ServedSandbox:
    return ServedSandbox(tmp_path)


@pytest.fixture
def tail(sandbox: ServedSandbox, monkeypatch: pytest.MonkeyPatch) -> Iterator[Tail]:
    monkeypatch.setattr("trimast.output.tail.PIECE_BYTES", 4)
    with reader_of(sandbox.app) as reader:
        yield Tail(reader, "stdout", holds=True)


def read_all(tail: Tail) -> bytes:
    return b"".join(iter(tail.read, b""))


def test_no_output_is_lost_or_repeated_by_rotations(sandbox: ServedSandbox, tail: Tail) -> None:
    sandbox.write("stdout", b"0123")
    assert read_all(tail) == b"0123"
    sandbox.write("stdout.rotated.2", b"23456", begin=2)
    sandbox.write("stdout.rotated.1", b"789ab", begin=7)
    sandbox.write("stdout", b"cdef", begin=12)
    assert read_all(tail) == b"456789abcdef"
    assert tail.missed_bytes == 0
    assert tail.position == tail.written_bytes() == 16
    assert sandbox.path in sandbox.held


def test_deleted_output_is_counted(sandbox: ServedSandbox, tail: Tail) -> None:
    sandbox.write("stdout.rotated.1", b"456", begin=4)
    sandbox.write("stdout", b"789", begin=7)
    assert read_all(tail) == b"456789"
    assert tail.missed_bytes == 4


def test_a_gap_between_files_shifts_no_offsets(sandbox: ServedSandbox, tail: Tail) -> None:
    sandbox.write("stdout", b"0123")
    read_all(tail)
    sandbox.write("stdout.rotated.1", b"0123")
    sandbox.write("stdout", b"6789", begin=6)
    assert read_all(tail) == b"6789"
    assert tail.missed_bytes == 2


def test_a_truncated_file_is_read_from_its_start(sandbox: ServedSandbox, tail: Tail) -> None:
    sandbox.write("stdout.rotated.1", b"old")
    sandbox.write("stdout", b"0123456789")
    read_all(tail)
    sandbox.write("stdout", b"new")
    assert read_all(tail) == b"new"


@pytest.mark.parametrize(
    ("data", "lines", "last"),
    [
        (b"a\nb\nc\n", 2, b"b\nc\n"),
        (b"a\nb\nc", 2, b"b\nc"),
        (b"a\nb\n", 9, b"a\nb\n"),
        (b"a\nb\n", 2, b"a\nb\n"),
        (b"a\nb\n", 0, b""),
        (b"", 3, b""),
        (b"a", 1, b"a"),
        (b"\n\n\n", 1, b"\n"),
        (b"x" * 10 + b"\n" + b"y" * 10, 1, b"y" * 10),
    ],
)
def test_the_last_lines_are_returned(
    sandbox: ServedSandbox, tail: Tail, data: bytes, lines: int, last: bytes
) -> None:
    sandbox.write("stdout.rotated.1", data[:3], begin=7)
    sandbox.write("stdout", data[3:], begin=7 + len(data[:3]))
    tail.skip_to_last(lines)
    assert read_all(tail) == last
    assert tail.missed_bytes == 0


def test_the_output_is_that_of_one_launch(sandbox: ServedSandbox, tail: Tail) -> None:
    sandbox.write("stdout", b"first")
    assert tail.read() == b"firs"
    sandbox.launch_again()
    sandbox.write("stdout", b"second")
    assert read_all(tail) == b"t"
