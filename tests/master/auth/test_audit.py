"""The audit log of a master."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.harness.leader.led_cluster import ONE_CORE, a_task
from trimast.auth.hash_chain import BYTES_MAX
from trimast.master.auth.audit import LAUNCHES, NAME, TEXT_MAX, AuditLog, LaunchLog
from trimast.master.registry.access.auth import RecordAction
from trimast.master.registry.command import Entry
from trimast.master.registry.frameworks.reservations import ConvertResources
from trimast.master.registry.frameworks.tasks import LaunchTask
from trimast.master.registry.outcome import APPLIED, refused
from trimast.model.ids import AgentId, FrameworkId, TaskId
from trimast.model.operation import Operation, OperationKind
from trimast.model.refusal import RefusalReason
from trimast.process.background_writer import flush_writers


def act(log: AuditLog, index: int, by: str = "alice", reason: str = "", *, place: int = 0) -> None:
    outcome = refused(RefusalReason.INVALID, reason) if reason else APPLIED
    log.record(
        (index, place), Entry(1, 1_700_000_000_123, RecordAction("pause task t1"), by), outcome
    )
    log.sync()


def test_actions_are_written_once_also_after_a_restart(tmp_path: Path) -> None:
    act(AuditLog(tmp_path), 5)
    again = AuditLog(tmp_path)
    act(again, 5)
    act(again, 7, "bob", "no such task")
    first, second = map(json.loads, (tmp_path / NAME).read_text().splitlines())
    assert first == {
        "at": "2023-11-14T22:13:20.123+00:00",
        "index": 5,
        "place": 0,
        "by": "alice",
        "action": "pause task t1",
        "previous": "",
    }
    assert (second["index"], second["refused"]) == (7, "no such task")
    assert (tmp_path / NAME).stat().st_mode & 0o77 == 0


def test_every_command_of_a_log_entry_has_a_line(tmp_path: Path) -> None:
    act(AuditLog(tmp_path), 5)
    again = AuditLog(tmp_path)
    for _ in range(2):
        for place in range(10):
            act(again, 5, f"client{place}", place=place)
    lines = [json.loads(line) for line in again.lines("", 0)]
    assert [(line["index"], line["place"]) for line in lines] == [(5, n) for n in range(10)]


def test_entries_are_found_by_client_and_number(tmp_path: Path) -> None:
    log = AuditLog(tmp_path)
    for index, by in enumerate(("alice", "bob", "alice", "alice"), 1):
        act(log, index, by)
    found = [json.loads(line)["index"] for line in log.lines("alice", 2)]
    assert found == [3, 4]
    assert len([*log.lines("", 0)]) == 4


def test_the_file_is_replaced_before_it_grows_too_large(tmp_path: Path) -> None:
    log = AuditLog(tmp_path, bytes_max=300)
    for index in range(1, 4):
        act(log, index)
    assert [json.loads(line)["index"] for line in log.lines("", 0)] == [1, 2, 3]
    act(AuditLog(tmp_path), 3)
    assert [json.loads(line)["index"] for line in log.lines("", 0)] == [1, 2, 3]


def test_masters_compare_a_range_of_their_entries(tmp_path: Path) -> None:
    """The second one has begun later."""
    logs = [AuditLog(tmp_path / name) for name in ("m1", "m2")]
    for number, log in enumerate(logs):
        (tmp_path / f"m{number + 1}").mkdir()
        for index in range(1 + number, 6):
            act(log, index)
    whole, part = (log.check() for log in logs)
    assert (whole.lines, whole.first_index, whole.last_index, whole.errors) == (5, 1, 5, ())
    assert (part.lines, part.first_index) == (4, 2)
    assert whole.digest != part.digest
    first, second = (log.check(2, 4) for log in logs)
    assert first == second
    assert first.lines == 3


def test_entries_after_a_restore_are_compared_too(tmp_path: Path) -> None:
    """A restore or a recovery skips trillions of log indexes."""
    log = AuditLog(tmp_path)
    for index in (1, 2**44):
        act(log, index)
    assert (log.check().lines, log.check().last_index) == (2, 2**44)


def test_a_snapshot_of_another_master_leaves_a_gap(tmp_path: Path) -> None:
    log = AuditLog(tmp_path)
    act(log, 5)
    log.record_snapshot(5, at_ms=0)
    log.record_snapshot(9, at_ms=0)
    act(log, 9)
    act(log, 10)
    assert [json.loads(line)["by"] for line in log.lines("", 0)] == ["alice", "", "alice"]
    checked = log.check()
    assert (checked.errors, checked.lines, checked.first_index) == ((), 1, 10)
    assert checked.is_partial


def write_log(directory: Path, lines: str, bytes_max: int = BYTES_MAX) -> AuditLog:
    """Return a log with entries such as `3`, and gaps such as `..7`."""
    directory.mkdir()
    log = AuditLog(directory, bytes_max)
    for line in lines.split():
        if line.startswith(".."):
            log.record_snapshot(int(line[2:]), at_ms=0)
        else:
            act(log, int(line))
    return log


def outline(log: AuditLog) -> str:
    """Return the argument of `write_log` for this log."""
    records = map(json.loads, log.lines("", 0))
    return " ".join(f"{'' if record['by'] else '..'}{record['index']}" for record in records)


def fill(log: AuditLog, source: AuditLog) -> None:
    gap_index = log.find_last_gap()
    log.fill_gaps(b"".join(source.lines_until(gap_index)), gap_index)


@pytest.mark.parametrize(
    ("own", "other", "merged"),
    [
        ("..5 6", "1 2 5 6 7", "1 2 5 6"),
        ("..5", "", ""),
        ("1 ..4 5 ..8 9", "1 2 5 7 9", "1 2 5 7 9"),
        ("..8 9", "..3 4 9", "..3 4 9"),
        ("1 2 ..8", "..4 5", "1 2 ..4 5"),
        ("..5 6", "1 2 ..8 9", "1 2 ..5 6"),
        ("..5 6", "..5 6", "..5 6"),
    ],
)
def test_a_gap_stays_only_where_the_other_master_has_one_too(
    tmp_path: Path, own: str, other: str, merged: str
) -> None:
    log = write_log(tmp_path / "own", own)
    fill(log, write_log(tmp_path / "other", other))
    assert outline(log) == merged
    act(log, 20)
    checked = log.check()
    assert (checked.errors, checked.is_partial) == ((), ".." in merged)


def test_a_changed_entry_is_neither_copied_nor_given_a_new_digest(tmp_path: Path) -> None:
    changed = write_log(tmp_path / "changed", "1 2 3 4 5 ..6")
    path = tmp_path / "changed" / NAME
    changed.sync()
    path.write_text(path.read_text().replace('2, "place": 0, "by": "a', '2, "place": 0, "by": "m'))
    intact = write_log(tmp_path / "intact", "1 2 3 4 5 6")
    fill(changed, intact)
    assert changed.check().errors

    log = write_log(tmp_path / "own", "..4")
    fill(log, changed)
    assert outline(log) == "1 ..3 4"
    fill(log, intact)
    assert outline(log) == "1 2 3 4"


def test_a_rotated_log_and_its_copy_are_partial_and_bounded(tmp_path: Path) -> None:
    rotated = write_log(tmp_path / "rotated", " ".join(map(str, range(1, 30))), bytes_max=1_000)
    assert rotated.check().is_partial
    log = write_log(tmp_path / "own", "..29", bytes_max=120)
    fill(log, rotated)
    assert outline(log) == "..27 28 29"
    act(log, 30)
    assert log.check().errors == ()


def test_a_master_that_has_lost_its_log_starts_with_a_gap(tmp_path: Path) -> None:
    for name, lines, expected in (("lost", "", "..5"), ("kept", "2", "2")):
        log = write_log(tmp_path / name, lines)
        log.record_start(5, at_ms=0)
        assert outline(log) == expected


class Launches:
    """Applies launches to a log, as a master does."""

    def __init__(self, directory: Path) -> None:
        self.callbacks: list[Callable[[], None]] = []
        self.log = LaunchLog(directory, soon=self.callbacks.append)

    def apply(self, index: int, *tasks: str, reason: str = "") -> None:
        """Apply a log entry with one command for each task.

        Args:
            tasks: each with its framework, as in "f1:t1".
        """
        outcome = refused(RefusalReason.AGENT_GONE, reason) if reason else APPLIED
        for place, text in enumerate(tasks):
            framework, task = text.split(":")
            command = LaunchTask(FrameworkId(framework), a_task(TaskId(task)))
            entry = Entry(1, 1_700_000_000_123, command)
            self.log.record_launch((index, place), entry, outcome, f"owner of {framework}")

    def finish_iteration(self) -> None:
        for action in self.callbacks:
            action()
        self.callbacks.clear()
        self.log.sync()


def lines_in(directory: Path) -> list[dict[str, Any]]:
    flush_writers()
    return [json.loads(line) for line in (directory / LAUNCHES).read_text().splitlines()]


def test_a_framework_has_one_line_for_each_entry_of_the_log(tmp_path: Path) -> None:
    launches = Launches(tmp_path)
    launches.apply(5, "f1:a", "f2:b", "f1:c")
    launches.apply(6, "f1:d")
    launches.finish_iteration()
    fields = ("index", "place", "by", "action")
    assert [tuple(map(line.get, fields)) for line in lines_in(tmp_path)] == [
        (5, 1, "owner of f2", "launch tasks of f2: b"),
        (5, 2, "owner of f1", "launch tasks of f1: a, c"),
        (6, 0, "owner of f1", "launch tasks of f1: d"),
    ]


def test_launches_are_written_once_also_after_a_restart(tmp_path: Path) -> None:
    for _ in range(2):
        launches = Launches(tmp_path)
        launches.apply(5, "f1:a", "f1:b")
        launches.finish_iteration()
    assert len(lines_in(tmp_path)) == 1


def test_a_refused_launch_has_its_reason(tmp_path: Path) -> None:
    launches = Launches(tmp_path)
    launches.apply(5, "f1:a", reason="Agent removed")
    launches.log.flush()
    assert lines_in(tmp_path)[0]["refused"] == "Agent removed"


def test_changes_of_volumes_and_reservations_are_written_too(tmp_path: Path) -> None:
    launches = Launches(tmp_path)
    for kind in (OperationKind.RESERVE, OperationKind.DESTROY):
        change = ConvertResources(FrameworkId("f1"), AgentId("S1"), Operation(kind, ONE_CORE))
        entry = Entry(1, 1_700_000_000_123, change)
        launches.log.record_launch((5, len(launches.callbacks)), entry, APPLIED, "ann")
    launches.finish_iteration()
    [line] = lines_in(tmp_path)
    assert line["action"] == (
        f"change resources for f1: reserve {ONE_CORE} on agent S1, destroy {ONE_CORE} on agent S1"
    )


@pytest.mark.parametrize("ids", [3, 300])
def test_no_id_is_left_out_however_many_there_are(tmp_path: Path, ids: int) -> None:
    launches = Launches(tmp_path)
    names = [f"{number:0100}" for number in range(ids)]
    launches.apply(5, *(f"f:{name}" for name in names))
    launches.finish_iteration()
    texts = [line["action"].removeprefix("launch tasks of f: ") for line in lines_in(tmp_path)]
    assert [name for text in texts for name in text.split(", ")] == names
    assert max(map(len, texts)) <= TEXT_MAX
    assert (len(texts) > 1) == (ids > 80)
