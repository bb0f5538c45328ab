"""Due times of schedules, also while clocks are changed."""

from datetime import datetime
from random import Random
from zoneinfo import ZoneInfo

import pytest

from trimast.model.jobs.choices import Overlap
from trimast.model.jobs.cron import Cron, check_cron, last_due_ms, next_due_ms

BERLIN = "Europe/Berlin"


def cron_of(schedule: str, time_zone: str = "UTC") -> Cron:
    return Cron(schedule, time_zone, Overlap.SKIP, 3_600_000)


def ms(text: str, zone: str = "UTC") -> int:
    return round(datetime.fromisoformat(text).replace(tzinfo=ZoneInfo(zone)).timestamp()) * 1000


def dues(cron: Cron, after: str, count: int) -> list[str]:
    """The next due times, in UTC."""
    found: list[str] = []
    at_ms: int | None = ms(after)
    for _ in range(count):
        assert at_ms is not None
        at_ms = next_due_ms(cron, at_ms)
        found.append(datetime.fromtimestamp((at_ms or 0) / 1000, ZoneInfo("UTC")).isoformat()[:16])
    return found


@pytest.mark.parametrize(
    ("at", "expected"),
    [
        ("* * * * *", ["2026-11-22T10:01", "2026-11-22T10:02"]),
        ("*/20 * * * *", ["2026-11-22T10:20", "2026-11-22T10:40"]),
        ("5,10-11 9-17/8 * * *", ["2026-11-22T17:05", "2026-11-22T17:10"]),
        ("0 0 * * mon-fri", ["2026-11-23T00:00", "2026-11-24T00:00"]),
        ("0 0 * * 7", ["2026-11-29T00:00", "2026-12-06T00:00"]),
        ("0 0 1 jan *", ["2027-01-01T00:00", "2028-01-01T00:00"]),
        ("0 0 13 * fri", ["2026-11-27T00:00", "2026-12-04T00:00"]),
        ("0 0 29 2 *", ["2028-02-29T00:00", "2032-02-29T00:00"]),
        ("@daily", ["2026-11-23T00:00", "2026-11-24T00:00"]),
        ("@midnight", ["2026-11-23T00:00", "2026-11-24T00:00"]),
        ("@annually", ["2027-01-01T00:00", "2028-01-01T00:00"]),
    ],
)
def test_five_fields_name_the_times(at: str, expected: list[str]) -> None:
    assert dues(cron_of(at), "2026-11-22T10:00", 2) == expected


@pytest.mark.parametrize(
    ("at", "after", "expected"),
    [
        # On 2026-03-29, clocks go from 02:00 (+1) to 03:00 (+2), which is 01:00 UTC.
        ("30 2 * * *", "2026-03-28T12:00", ["2026-03-29T01:00", "2026-03-30T00:30"]),
        ("*/30 2 * * *", "2026-03-28T12:00", ["2026-03-30T00:00", "2026-03-30T00:30"]),
        ("0 * * * *", "2026-03-28T23:30", ["2026-03-29T00:00", "2026-03-29T01:00"]),
        ("30 * * * *", "2026-03-29T00:00", ["2026-03-29T00:30", "2026-03-29T01:30"]),
        # On 2026-10-25, clocks go from 03:00 (+2) back to 02:00 (+1), which is 01:00 UTC.
        ("30 2 * * *", "2026-10-24T12:00", ["2026-10-25T00:30", "2026-10-26T01:30"]),
        ("30 * * * *", "2026-10-25T00:00", ["2026-10-25T00:30", "2026-10-25T01:30"]),
        ("*/20 0-5 * * *", "2026-10-25T00:40", ["2026-10-25T01:00", "2026-10-25T01:20"]),
        ("30 2 * * *", "2026-10-25T01:10", ["2026-10-26T01:30", "2026-10-27T01:30"]),
    ],
)
def test_schedules_follow_clock_changes(at: str, after: str, expected: list[str]) -> None:
    assert dues(cron_of(at, BERLIN), after, 2) == expected


def test_a_run_from_before_clocks_were_set_back_is_found_afterwards() -> None:
    cron = cron_of("30 2 * * *", BERLIN)
    due_ms = ms("2026-10-25T00:30")
    assert last_due_ms(cron, ms("2026-10-25T01:10"), after_ms=due_ms - 1) == due_ms


def test_the_newest_of_many_missed_times_is_found() -> None:
    cron = cron_of("*/5 * * * *")
    now = ms("2026-11-22T10:03")
    assert last_due_ms(cron, now, after_ms=ms("2026-11-01T00:00")) == ms("2026-11-22T10:00")
    assert last_due_ms(cron, now, after_ms=ms("2026-11-22T10:00")) is None
    assert last_due_ms(cron_of("0 0 1 * *"), now, after_ms=ms("2026-11-10T00:00")) is None
    assert last_due_ms(cron_of("0 0 1 * *"), now, after_ms=0) == ms("2026-11-01T00:00")


@pytest.mark.parametrize(
    ("cron", "fault"),
    [
        (cron_of("* * * *"), "must have five fields"),
        (cron_of("* * * * * *"), "must have five fields"),
        (cron_of("@reboot"), "or be one of @hourly, @daily, @midnight, @weekly"),
        (
            cron_of("60 * * * *"),
            "'60 * * * *' has an invalid minute: write 0 to 59, *, or as in 1-5",
        ),
        (cron_of("*/0 * * * *"), "has an invalid minute"),
        (cron_of("5-1 * * * *"), "has an invalid minute"),
        (cron_of("* x * * *"), "has an invalid hour: write 0 to 23"),
        (cron_of("* * * * mo"), "has an invalid day-of-week: write 0 to 7, or sun to sat"),
        (
            cron_of("0 0 30 2 *"),
            "has an invalid day-of-month: write 1 to 31, depending on the month",
        ),
        (cron_of("0 0 31 2,4 */2"), "has an invalid day-of-month"),
        (cron_of("0 0 */30 2 6#5"), "is never due"),
        (cron_of("@daily", "Europe/Atlantis"), "unknown time zone 'Europe/Atlantis'"),
        (cron_of("@daily", "../../etc/passwd"), "unknown time zone"),
    ],
)
def test_an_error_names_the_valid_values(cron: Cron, fault: str) -> None:
    with pytest.raises(ValueError, match=r".") as raised:
        check_cron(cron)
    assert fault in str(raised.value)


@pytest.mark.parametrize(
    "zone", [BERLIN, "Australia/Lord_Howe", "America/St_Johns", "Pacific/Apia", "UTC"]
)
@pytest.mark.parametrize("at", ["* * * * *", "*/15 * * * *", "30 1-3 * * *", "45 1 * * sun"])
def test_the_next_due_time_is_the_last_one_afterwards(at: str, zone: str) -> None:
    """Also in zones that change by half an hour, or skip a day."""
    cron, random = cron_of(at, zone), Random(at)
    for _ in range(50):
        after_ms = random.randrange(1_300_000_000, 1_900_000_000) * 1000
        due_ms = next_due_ms(cron, after_ms)
        assert due_ms is not None
        assert due_ms > after_ms
        assert last_due_ms(cron, due_ms, after_ms=after_ms) == due_ms
        assert last_due_ms(cron, due_ms - 1000, after_ms=after_ms) is None
