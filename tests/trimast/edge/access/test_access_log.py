"""The log of refused attempts, of reading, and of commands in tasks."""

import json
from pathlib import Path
from typing import Any

from trimast.edge.access.access_log import (
    REPEAT_INTERVAL_S,
    AccessLog,
    note_read,
    note_refused,
    note_run,
)
from trimast.edge.access.failed_attempts import BURST_MAX
from trimast.edge.access.principal import acting_for, unrestricted


class Clock:
    now_s = 1_000.0

    def __call__(self) -> float:
        return self.now_s


def an_access_log(folder: Path) -> tuple[AccessLog, Clock]:
    clock = Clock()
    log = AccessLog(folder, now_ms=lambda: 1_700_000_000_123, now_s=clock)
    log.begin_call("10.0.0.7")
    return log, clock


def records(log: AccessLog) -> list[dict[str, Any]]:
    return [json.loads(line) for line in log.file.lines()]


def test_entries_say_who_and_from_where(tmp_path: Path) -> None:
    log, _ = an_access_log(tmp_path)
    with acting_for(unrestricted("alice")):
        note_refused("cancel job tick", "only for its own work")
        note_run("run `id` in task t1")
        note_read("the output of t1", owner="alice")
        note_read("the output of t2", owner="bob")
    first, *others = records(log)
    assert {name: text for name, text in first.items() if name != "previous"} == {
        "at": "2023-11-14T22:13:20.123+00:00",
        "by": "alice",
        "from": "10.0.0.7",
        "action": "cancel job tick",
        "refused": "only for its own work",
    }
    assert [each["action"] for each in others] == [
        "run `id` in task t1",
        "read the output of t2",
    ]
    assert log.file.check()().faults == ()


def test_following_an_output_is_one_entry(tmp_path: Path) -> None:
    log, clock = an_access_log(tmp_path)
    for _ in range(3):
        note_read("t1", owner="bob")
        clock.now_s += REPEAT_INTERVAL_S / 2
    assert len(records(log)) == 2


def test_a_client_cannot_push_out_entries_with_refused_requests(tmp_path: Path) -> None:
    log, clock = an_access_log(tmp_path)
    for number in range(BURST_MAX + 5):
        note_refused(f"cancel job {number}", "no")
    clock.now_s += 1
    note_refused("cancel job x", "no")
    assert len(records(log)) == BURST_MAX + 1
    assert records(log)[-1]["omitted"] == 5
