"""The canary jobs of a drill, whose own records on the agents show what has happened to them."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from typing import Any, Final

from trimast.model.jobs.choices import ONLY_LOGS
from trimast.model.value import Value

RECORD_FILE: Final = "canary"
_START: Final = (
    f'exec >> "$MESOS_SANDBOX/{RECORD_FILE}"; read id < /proc/sys/kernel/random/uuid; echo "$id"'
)
LONG_SCRIPT: Final = f"{_START}; while echo; do sleep 0.5; done"
"""Writes a random line for each start, and then empty lines as long as it runs."""
SHORT_SCRIPT: Final = f"{_START}; sleep 0.2"


class Record(Value):
    """What all agents have of one instance.

    Attributes:
        starts: The random id of each start.
        size: The bytes that it has written.
    """

    starts: tuple[str, ...] = ()
    size: int = 0


Records = Mapping[int, Record]


class Damage(Value):
    """The numbers of instances that a round has affected."""

    lost: int = 0
    duplicated: int = 0
    restarted: int = 0

    def __add__(self, other: Damage) -> Damage:
        return Damage(
            self.lost + other.lost,
            self.duplicated + other.duplicated,
            self.restarted + other.restarted,
        )

    def __bool__(self) -> bool:
        return self != Damage()

    def __str__(self) -> str:
        return f"lost {self.lost}, duplicated {self.duplicated}, restarted {self.restarted}"


def judge_long(first: Records, before: Records, after: Records, running: int) -> Damage:
    """Judge instances that must still run in their first process.

    Args:
        before, after: Two readings after the recovery. A live instance writes between them.
        running: The number of instances that the masters report as running.
    """
    now = {number: after.get(number, Record()) for number in first}
    dead = 0
    duplicated = 0
    restarted = 0
    for number, record in now.items():
        if record.size <= before.get(number, Record()).size:
            dead += 1
        if len(record.starts) > 1:
            duplicated += 1
        elif record.starts and record.starts != first[number].starts:
            restarted += 1
    return Damage(lost=max(dead, len(first) - running), duplicated=duplicated, restarted=restarted)


def judge_short(
    records: Records, count: int, done: int, attempts: Iterable[Mapping[str, Any]]
) -> Damage:
    """Judge instances that must have run once each, of which the masters report `done`.

    Args:
        attempts: The `number` and the `reason` of each of the job's attempts. One that never had a
            process does not count as a start.
    """
    runs = Counter(
        attempt["number"] for attempt in attempts if attempt["reason"] != "never_started"
    )
    duplicated = 0
    restarted = 0
    for number, record in records.items():
        if len(record.starts) > 1:
            duplicated += 1
        elif record.starts and runs[number] > 1:
            restarted += 1
    lost = count - min(done, count_started(records))
    return Damage(lost=lost, duplicated=duplicated, restarted=restarted)


def count_started(records: Records) -> int:
    return sum(1 for record in records.values() if record.starts)


def merge_records(found: Iterable[tuple[int, Record]]) -> Records:
    """Combine what the agents have of each instance."""
    records = defaultdict[int, Record](Record)
    for number, new in found:
        old = records[number]
        records[number] = Record(old.starts + new.starts, old.size + new.size)
    return dict(records)


def describe_canary(
    name: str, script: str, *, count: int, role: str | None, time_limit_s: int
) -> dict[str, Any]:
    """Return the fields of a canary job.

    Args:
        time_limit_s: Stops the instances even if nobody is left to cancel them.
    """
    fields = {
        "name": name,
        "command": script,
        "count": count,
        "cpus": 0.01,
        "memory": 16,
        "strategy": "spread",
        "time_limit": f"{time_limit_s}s",
        # Otherwise its records would be kept for good, and a copy would count as a second start.
        "labels": {ONLY_LOGS: "true"},
    }
    if role:
        fields["role"] = role
    return fields
