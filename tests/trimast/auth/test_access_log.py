"""The log of refused attempts, of reading, and of commands in tasks."""

import json
from pathlib import Path
from typing import Any

import pytest

from trimast.auth import access_log
from trimast.auth.access_log import (
    BURST_MAX,
    EVERY_S,
    REPEAT_INTERVAL_S,
    AccessLog,
    FailedAttempts,
    record_read,
    record_refused,
    record_run,
)
from trimast.auth.principal import acting_for, unrestricted


class Clock:
    now_s = 1_000.0

    def __call__(self) -> float:
        return self.now_s


def an_access_log(directory: Path) -> tuple[AccessLog, Clock]:
    clock = Clock()
    log = AccessLog(directory, now_ms=lambda: 1_700_000_000_123, now_s=clock)
    log.begin_call("10.0.0.7")
    return log, clock


def records(log: AccessLog) -> list[dict[str, Any]]:
    return [json.loads(line) for line in log.file.lines()]


def test_entries_say_who_and_from_where(tmp_path: Path) -> None:
    log, _ = an_access_log(tmp_path)
    with acting_for(unrestricted("alice")):
        record_refused("cancel job tick", "only for its own work")
        record_run("run `id` in task t1")
        record_read("the output of t1", owner="alice")
        record_read("the output of t2", owner="bob")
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
    assert log.file.check().errors == ()


def test_following_an_output_is_one_entry(tmp_path: Path) -> None:
    log, clock = an_access_log(tmp_path)
    for _ in range(3):
        record_read("t1", owner="bob")
        clock.now_s += REPEAT_INTERVAL_S / 2
    assert len(records(log)) == 2


def test_a_client_cannot_push_out_entries_with_refused_requests(tmp_path: Path) -> None:
    log, clock = an_access_log(tmp_path)
    for number in range(BURST_MAX + 5):
        record_refused(f"cancel job {number}", "no")
    clock.now_s += 1
    record_refused("cancel job x", "no")
    assert len(records(log)) == BURST_MAX + 1
    assert records(log)[-1]["omitted"] == 5


def test_an_address_may_fail_often_at_once_and_then_slowly() -> None:
    clock = Clock()
    attempts = FailedAttempts(clock)
    for _ in range(BURST_MAX):
        assert attempts.wait_s("10.0.0.1") == 0
        attempts.record("10.0.0.1")
    assert attempts.wait_s("10.0.0.1") == EVERY_S
    assert attempts.wait_s("10.0.0.2") == 0
    clock.now_s += EVERY_S
    assert attempts.wait_s("10.0.0.1") == 0
    attempts.record("10.0.0.1")
    assert attempts.wait_s("10.0.0.1") == EVERY_S


def test_the_addresses_of_an_ipv6_network_count_as_one() -> None:
    attempts = FailedAttempts(Clock())
    for number in range(BURST_MAX):
        attempts.record(f"2001:db8::{number:x}")
    assert attempts.wait_s("2001:db8::ffff") > 0
    assert attempts.wait_s("2001:db8:0:1::1") == 0


def test_quiet_addresses_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(access_log, "ADDRESSES_MAX", 2)
    attempts = FailedAttempts(Clock())
    for address in ("10.0.0.1", "10.0.0.2", "10.0.0.1", "10.0.0.3"):
        for _ in range(BURST_MAX):
            attempts.record(address)
    waits = [attempts.wait_s(f"10.0.0.{number}") > 0 for number in (1, 2, 3)]
    assert waits == [True, False, True]
