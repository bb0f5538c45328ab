import pytest

from trimast.cli.errors import Failed
from trimast.cli.task import output as task_output
from trimast.cli.task.output import DROPPED_HEADER, SIZE_HEADER, TaskOutput
from trimast.net.http_peer import HttpPeer
from trimast.net.short_http import HttpResponse


class Agent:
    """An agent with one log file and its rotated files."""

    def __init__(self) -> None:
        self.data = b""
        self.dropped = 0
        self.says_dropped = True
        self.older: list[tuple[int, bytes]] = []
        self.older_max = 0
        self.is_renamed_after = 0
        self.asked_for: dict[str, int] = {}

    def rotate(self, count: int) -> None:
        self.older.insert(0, (self.dropped, self.data[:count]))
        del self.older[self.older_max :]
        self.data = self.data[count:]
        self.dropped += count

    def fetched(
        self, _address: str, path: str, *, offset: int, length: int, **more: int
    ) -> HttpResponse:
        self.asked_for = more
        dropped, data = self._file(path.rpartition("stdout")[2])
        dropped = dropped if self.says_dropped else 0
        headers = {SIZE_HEADER: str(len(data)), DROPPED_HEADER: str(dropped)}
        return HttpResponse(200, headers, data[offset : offset + length])

    def _file(self, suffix: str) -> tuple[int, bytes]:
        if not suffix:
            return self.dropped, self.data
        self.is_renamed_after -= 1
        there = self.older[1:] if self.is_renamed_after >= 0 else self.older
        number = int(suffix.removeprefix(".rotated."))
        if number > len(there):
            raise Failed("the agent returned 404")
        return there[number - 1]


@pytest.fixture
def agent(monkeypatch: pytest.MonkeyPatch) -> Agent:
    agent = Agent()
    monkeypatch.setattr(task_output, "fetch_from_agent", agent.fetched)
    monkeypatch.setattr(task_output, "ROTATING_PAUSE_S", 0.0)
    return agent


def output() -> TaskOutput:
    return TaskOutput(HttpPeer("host:1"), "f", "t", "stdout")


def test_new_output_follows_the_output_that_was_read(agent: Agent) -> None:
    agent.data = b"one"
    reading = output()
    assert (reading.read(), reading.read()) == (b"one", b"")
    agent.data += b"two"
    assert reading.read() == b"two"


def test_no_output_is_lost_or_repeated_by_a_rotation(agent: Agent) -> None:
    agent.data = b"0123456789"
    reading = output()
    assert reading.read() == b"0123456789"
    agent.data += b"abc"
    agent.rotate(7)
    assert (reading.read(), reading.missed_bytes) == (b"abc", 0)


def test_lost_output_is_counted(agent: Agent) -> None:
    reading = output()
    assert reading.read() == b""
    agent.data = b"0123456789"
    agent.rotate(7)
    assert (reading.read(), reading.missed_bytes) == (b"789", 7)


@pytest.mark.parametrize("is_renamed_after", [0, 1, 5])
def test_unread_output_is_read_from_the_rotated_file(agent: Agent, is_renamed_after: int) -> None:
    agent.older_max = 2
    agent.data = b"0123"
    reading = output()
    assert reading.read() == b"0123"
    agent.data += b"456789"
    agent.rotate(7)
    agent.data += b"abcdef"
    agent.rotate(5)
    agent.is_renamed_after = is_renamed_after
    found = b""
    while piece := reading.read():
        found += piece
    assert (found, reading.missed_bytes) == (b"456789abcdef", 0)


def test_only_output_that_was_deleted_counts_as_lost(
    agent: Agent,
) -> None:
    agent.older_max = 1
    reading = output()
    assert reading.read() == b""
    for number in range(3):
        agent.data += b"%d" % number * 5
        agent.rotate(5)
    agent.data = b"end"
    assert (reading.read(), reading.missed_bytes) == (b"22222", 10)
    assert (reading.read(), reading.missed_bytes) == (b"end", 10)


def test_the_position_and_the_size_are_known(agent: Agent) -> None:
    agent.data = b"0123456789"
    agent.rotate(7)
    reading = output()
    assert reading.written_bytes() == 10
    reading.read()
    assert reading.position == 10


def test_output_rotated_before_the_start_is_read_or_counts_as_lost(agent: Agent) -> None:
    agent.data = b"0123456789"
    agent.older_max = 1
    agent.rotate(4)
    agent.rotate(3)
    reading = output()
    assert (reading.read(), reading.missed_bytes) == (b"456", 4)
    assert (reading.read(), reading.missed_bytes) == (b"789", 4)


def test_a_truncated_file_is_read_from_its_start(agent: Agent) -> None:
    agent.says_dropped = False
    agent.data = b"0123456789"
    reading = output()
    reading.read()
    agent.data = b"new"
    assert (reading.read(), reading.read()) == (b"new", b"")


@pytest.mark.parametrize(
    ("data", "lines", "last"),
    [
        (b"a\nb\nc\n", 2, b"b\nc\n"),
        (b"a\nb\nc", 2, b"b\nc"),
        (b"a\nb\n", 9, b"a\nb\n"),
        (b"a\nb\n", 2, b"a\nb\n"),
        (b"a\nb\n", 0, b""),
        (b"", 3, b""),
        (b"\n\n\n", 1, b"\n"),
        (b"x" * 100_000 + b"\n" + b"y" * 100_000, 1, b"y" * 100_000),
    ],
)
def test_the_last_lines_are_returned(agent: Agent, data: bytes, lines: int, last: bytes) -> None:
    agent.data = b"dropped" + data
    agent.rotate(7)
    reading = output()
    reading.skip_to_last(lines)
    pieces = []
    while piece := reading.read():
        pieces.append(piece)
    assert b"".join(pieces) == last


def test_the_output_is_that_of_one_launch(agent: Agent) -> None:
    """Ids are used again, also while someone reads."""
    output().read()
    assert agent.asked_for == {}
    TaskOutput(HttpPeer("host:1"), "f", "t", "stdout", fence=52).read()
    assert agent.asked_for == {"fence": 52}
