"""The audit log of a master."""

import json
from pathlib import Path

from master.edge.access.audit_log import NAME, AuditLog
from master.registry.access.command import RecordAction
from master.registry.command import Entry
from master.registry.outcome import APPLIED, refused
from trimast.model.refusal import RefusalReason


def act(log: AuditLog, index: int, by: str = "alice", why_not: str = "", *, place: int = 0) -> None:
    outcome = refused(RefusalReason.INVALID, why_not) if why_not else APPLIED
    log.note(
        (index, place), Entry(1, 1_700_000_000_123, RecordAction("pause task t1"), by), outcome
    )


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
    whole, part = (log.check()() for log in logs)
    assert (whole.lines, whole.first_index, whole.last_index, whole.faults) == (5, 1, 5, ())
    assert (part.lines, part.first_index) == (4, 2)
    assert whole.digest != part.digest
    first, second = (log.check(2, 4)() for log in logs)
    assert first == second
    assert first.lines == 3


def test_a_snapshot_of_another_master_leaves_a_gap(tmp_path: Path) -> None:
    log = AuditLog(tmp_path)
    act(log, 5)
    log.note_snapshot(5, at_ms=0)
    log.note_snapshot(9, at_ms=0)
    act(log, 9)
    act(log, 10)
    assert [json.loads(line)["by"] for line in log.lines("", 0)] == ["alice", "", "alice"]
    checked = log.check()()
    assert (checked.faults, checked.lines, checked.first_index) == ((), 1, 10)
