"""Checks the history of one object, and explains a violation."""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from tests.consistency.model import Reply, Service, Submit
from tests.simulation.linearizability.checker import (
    Model,
    Operation,
    SearchTooLong,
    is_linearizable,
)

_STEPS_MAX: Final = 10_000_000
_SHOWN_MAX: Final = 10


@dataclass(frozen=True, slots=True)
class Record:
    """A request, which is one operation however many attempts it took."""

    operation: Operation
    attempts: Sequence[str] = ()

    def __str__(self) -> str:
        operation = self.operation
        result = "unknown"
        if operation.returned is not None:
            result = f"{operation.told} at {operation.returned:.3f}"
        return f"{operation.called:8.3f} {operation.asked} -> {result} [{', '.join(self.attempts)}]"


def validate_history(model: Model, records: Sequence[Record]) -> str | None:
    """Return why no order of these requests explains their responses, or None if one does."""
    operations = [record.operation for record in records]
    times_s = sorted(op.returned for op in operations if op.returned is not None)

    def is_violated_at(time_s: float) -> bool:
        return not is_linearizable(model, _truncate(operations, time_s), steps_max=_STEPS_MAX)

    try:
        if not times_s or not is_violated_at(times_s[-1]):
            return None
        violated_s = times_s[bisect_left(times_s, True, key=is_violated_at)]
    except SearchTooLong as error:
        return f"no order of the requests was found in {error}"
    lines = ["the history is not linearizable; `>` marks the first impossible response"]
    lines += _describe_repetitions(operations)
    lines += _list_context(records, violated_s)
    return "\n".join(lines)


def _truncate(operations: Sequence[Operation], time_s: float) -> list[Operation]:
    """Return the history as it was known at this time."""
    known = []
    for operation in operations:
        if operation.returned is not None and operation.returned <= time_s:
            known.append(operation)
        elif operation.called <= time_s:
            known.append(replace(operation, returned=None, told=None))
    return known


def _describe_repetitions(operations: Sequence[Operation]) -> list[str]:
    """Name the submissions whose value was seen in more than one version."""
    versions: dict[int, set[int]] = {}
    for operation in operations:
        told = operation.told
        if isinstance(told, Service):
            versions.setdefault(told.value, set()).add(told.version)
        elif isinstance(operation.asked, Submit) and isinstance(told, Reply) and told.version:
            versions.setdefault(operation.asked.value, set()).add(told.version)
    return [
        f"the submission of {value} was applied twice, as the versions {sorted(numbers)}"
        for value, numbers in versions.items()
        if len(numbers) > 1
    ]


def _list_context(records: Sequence[Record], violated_s: float) -> list[str]:
    """List the last requests before a violation, and all earlier ones that may have come late."""
    earlier = [record for record in records if record.operation.called <= violated_s]
    earlier.sort(key=lambda record: record.operation.called)
    lines = []
    for record in earlier:
        may_be_late = len(record.attempts) > 1 or record.operation.returned is None
        if record.operation.returned == violated_s:
            lines.append(f"> {record}")
        elif may_be_late or record in earlier[-_SHOWN_MAX:]:
            lines.append(f"  {record}")
    return lines
