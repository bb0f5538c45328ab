"""A restarted task gets all of its input again, or none of it."""

import os
from collections.abc import Iterator
from pathlib import Path
from threading import Event

import pytest

from trimast.cli.errors import Failed
from trimast.cli.job.task_input import StreamInput


@pytest.fixture
def pipe() -> Iterator[tuple[int, int]]:
    ends = os.pipe()
    yield ends
    for end in ends:
        os.close(end)


def test_a_pipe_is_repeated_up_to_a_limit(pipe: tuple[int, int]) -> None:
    source, stop = StreamInput(pipe[0], replay_bytes_max=3), Event()
    os.write(pipe[1], b"abcd")
    assert source.read_at(0, stop) == source.read_at(0, stop) == b"abcd"
    os.write(pipe[1], b"ef")
    assert source.read_at(4, stop) == source.read_at(4, stop) == b"ef"
    with pytest.raises(Failed, match="cannot get its input again"):
        source.read_at(0, stop)


def test_a_file_is_repeated_from_where_it_was_opened(tmp_path: Path) -> None:
    (tmp_path / "input").write_bytes(b"abcdef")
    with (tmp_path / "input").open("rb", buffering=0) as file:
        file.seek(1)
        source = StreamInput(file.fileno(), replay_bytes_max=0)
        assert [source.read_at(at, Event()) for at in (0, 5, 0)] == [b"bcdef", b"", b"bcdef"]
