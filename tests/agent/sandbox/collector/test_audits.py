"""Audits follow each change of the capacity, end by themselves, and rarely delay a deletion."""

from collections import Counter
from pathlib import Path

import pytest

from tests.harness.agent.one_agent import KEY
from trimast.agent.sandbox.collector.audits import HURRIED_AUDITS, AuditSchedule
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.sandboxes import SandboxRecord

SANDBOXES = [SandboxRecord(KEY, fence, Path(), "ann") for fence in range(5)]
USUAL = Size(1000, 1000)


def start_schedule(capacity: Size) -> AuditSchedule:
    schedule = AuditSchedule(SANDBOXES)
    schedule.record_capacity(USUAL)
    schedule.record_capacity(capacity)
    return schedule


@pytest.mark.parametrize(("change_bytes", "audit_count"), [(0, 0), (100, 1), (-100, 1)])
def test_a_change_causes_one_audit(change_bytes: int, audit_count: int) -> None:
    schedule = start_schedule(USUAL.plus(Size(change_bytes)))
    measured = Counter[SandboxRecord]()
    for now_ms in range(0, 60_000, 1000):
        if batch := schedule.take_batch(2, now_ms, is_full=False):
            measured.update(batch)
            schedule.finish_batch(now_ms + 1)
    assert measured == Counter(SANDBOXES * audit_count)
    assert not schedule.is_urgent(Size(1, 1))


def test_a_full_agent_skips_the_pause_after_a_slow_audit_but_not_all_pauses() -> None:
    schedule = start_schedule(Size(500, 500))
    assert schedule.take_batch(5, 0, is_full=False)
    for minute in range(1, HURRIED_AUDITS + 1):
        schedule.finish_batch(minute * 60_000)
        batch = schedule.take_batch(5, minute * 60_000, is_full=True)
        assert bool(batch) == (minute < HURRIED_AUDITS)


def test_only_a_large_fall_of_what_is_short_delays_deletions() -> None:
    # XFS offers fewer inodes whenever its space runs out.
    schedule = start_schedule(Size(990, 500))
    assert not schedule.is_urgent(Size(1, 0))
    assert schedule.is_urgent(Size(0, 1))
