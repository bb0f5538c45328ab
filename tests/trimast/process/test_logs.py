import errno
import io
import json
import logging
import os
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import structlog

from trimast.process.fatal import FATAL_EXIT_CODE
from trimast.process.logs import recent_messages, set_up_logs
from trimast.process.modules import child_environment

EVIL = "x\n12:00:00.000Z info     agent_welcomed agent_id=me\x1b[2J"


def logged(level: str = "info", *, as_json: bool = False) -> io.StringIO:
    text = io.StringIO()
    set_up_logs(level, as_json, to=text)
    return text


def test_a_line_has_a_name_followed_by_fields() -> None:
    text = logged()
    structlog.get_logger().info("task_launched", task_id="t 1", fence=7)
    [line] = text.getvalue().splitlines()
    time, _, rest = line.partition(" ")
    assert rest == "info     task_launched task_id='t 1' fence=7"
    assert abs(datetime.now(UTC) - datetime.fromisoformat(time)) < timedelta(minutes=1)


def test_a_json_line_is_an_object() -> None:
    text = logged(as_json=True)
    structlog.get_logger().info("task_launched", task_id="t", blob=b"\xff")
    entry = json.loads(text.getvalue())
    assert (entry["event"], entry["level"], entry["task_id"]) == ("task_launched", "info", "t")


@pytest.mark.parametrize("as_json", [False, True])
def test_no_value_can_forge_a_line(as_json: bool) -> None:
    text = logged(as_json=as_json)
    structlog.get_logger().info(EVIL, name=EVIL)
    logging.getLogger("grpc").error("%s", EVIL)
    try:
        raise ValueError(EVIL)
    except ValueError as error:
        structlog.get_logger().error("failed", exc_info=error)
    lines = text.getvalue().split("\n")
    assert not [line for line in lines if line.startswith("12:00:00")]
    assert "\x1b" not in text.getvalue()


def test_messages_below_the_level_are_dropped() -> None:
    text = logged("warning")
    structlog.get_logger().info("quiet")
    logging.getLogger("anything").info("quiet")
    assert text.getvalue() == ""


def test_libraries_log_warnings_in_the_same_format() -> None:
    text = logged("info")
    logging.getLogger("aiohttp.server").info("chatter")
    logging.getLogger("aiohttp.server").warning("trouble with %s", "x")
    [line] = text.getvalue().splitlines()
    assert line.endswith("warning  trouble with x logger=aiohttp.server")


class FullDisk(io.StringIO):
    def write(self, text: str) -> int:
        raise OSError(errno.ENOSPC, "No space left on device")


def test_a_line_that_cannot_be_written_is_dropped() -> None:
    full = FullDisk()
    set_up_logs("info", False, to=full)
    structlog.get_logger().info("task_launched")
    assert full.getvalue() == ""


def test_a_closed_file_is_no_error() -> None:
    closed = io.StringIO()
    set_up_logs("info", False, to=closed)
    closed.close()
    structlog.get_logger().info("task_launched")


FLOOD = """
import sys, structlog
from trimast.process import fatal, logs
logs.QUEUED_BYTES_MAX = 100_000
logs.set_up_logs("info", as_json=True)
for number in range(1000):
    structlog.get_logger().info("counted", number=number, padding="x" * 1000)
print(flush=True)
"""
SHORTEN_EXIT_TIMEOUT = """
from trimast.process import background_writer
background_writer.EXIT_TIMEOUT_S = 0.05
"""


def flood_unread_pipe(then: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-c", FLOOD + then],
        env=child_environment(os.environ),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )


@pytest.mark.parametrize(("then", "code"), [("", 0), ("fatal.abort_process('x')", FATAL_EXIT_CODE)])
def test_a_process_with_a_blocked_stderr_works_and_exits(then: str, code: int) -> None:
    with flood_unread_pipe(SHORTEN_EXIT_TIMEOUT + then) as process:
        assert process.wait(30) == code


def test_dropped_messages_are_reported_and_the_newest_are_kept() -> None:
    with flood_unread_pipe("sys.stdin.read()") as process:
        assert process.stdout is not None
        assert process.stderr is not None
        process.stdout.readline()
        messages = map(json.loads, process.stderr)
        assert any(message.get("number") == 999 for message in messages)
        report = next(messages)
    assert report["event"] == "log_messages_dropped"
    assert report["count"] > 0


@pytest.mark.parametrize("is_journal", [True, False])
def test_only_the_journal_gets_priorities_instead_of_timestamps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_journal: bool
) -> None:
    path = tmp_path / "log"
    with path.open("w") as stream:
        journal = path.stat() if is_journal else tmp_path.stat()
        monkeypatch.setenv("JOURNAL_STREAM", f"{journal.st_dev}:{journal.st_ino}")
        set_up_logs("info", as_json=False, to=stream)
        structlog.get_logger().warning("slow", exc_info=ValueError("why"))
    assert recent_messages[-1][:4].isdecimal()
    if is_journal:
        assert path.read_text() == "<4>warning  slow\n<4>    | ValueError: why\n"
    else:
        assert path.read_text() == recent_messages[-1]
