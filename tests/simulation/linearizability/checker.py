"""Checks histories for linearizability, with the algorithm of Wing & Gong, improved by Lowe.

Sources: Wing & Gong, "Testing and Verifying Concurrent Objects", JPDC 1993; Lowe, "Testing for
Linearizability", 2017 (caching visited configurations); Horn & Kroening, "Faster Linearizability
Checking via P-Compositionality", 2015 (checking each key separately).
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol

_CALL: Final = 0
_RETURN: Final = 1


class SearchTooLong(Exception):
    """The search reached its limit without a verdict."""


@dataclass(frozen=True, slots=True)
class Operation:
    """A call of one client, and its response.

    Attributes:
        called, returned: times of one clock. If `returned` is None, there was no response, so the
            operation may have taken effect at any time after the call, or never.
        key: operations on different keys are independent.
        asked, told: arguments and response, in the terms of the model.
    """

    called: float
    returned: float | None
    asked: Hashable
    told: Hashable = None
    key: Hashable = None


class Model(Protocol):
    """A sequential model of the object. States are hashable."""

    initial: Any

    def step(self, state: Any, operation: Operation) -> Any:
        """Return the next state, or `REFUTED` if this response is impossible in this state."""

    def only_looks(self, operation: Operation) -> bool:
        """Return whether an operation with this response never changes the state."""


class _Refuted:
    def __repr__(self) -> str:
        return "REFUTED"


REFUTED: Final = _Refuted()


def is_linearizable(model: Model, history: Iterable[Operation], *, steps_max: int = 10**8) -> bool:
    """Return whether the history is linearizable under the model.

    Args:
        steps_max: for each key.

    Raises:
        SearchTooLong: without a verdict.
    """
    by_key: dict[Hashable, list[Operation]] = defaultdict(list)
    for operation in history:
        by_key[operation.key].append(operation)
    return all(_Search(model, part).finds_order(steps_max) for part in by_key.values())


class _Search:
    """A depth-first search.

    Candidates are the calls before the first return of an operation without a place in the order.
    Events form a linked list, which makes adding and removing operations cheap.
    """

    def __init__(self, model: Model, history: Sequence[Operation]) -> None:
        self._model = model
        # Reads without a response constrain nothing.
        self._operations = [
            operation
            for operation in history
            if operation.returned is not None or not model.only_looks(operation)
        ]
        self._only_looks = [model.only_looks(operation) for operation in self._operations]
        self._twin_before = self._find_twins()
        events: list[tuple[float, int, int]] = []
        for number, operation in enumerate(self._operations):
            events.append((operation.called, _CALL, number))
            if operation.returned is not None:
                events.append((operation.returned, _RETURN, number))
        # A call at the same time as a return counts as concurrent.
        events.sort(key=lambda event: event[:2])
        self._kinds = [-1, *(kind for _, kind, _ in events)]
        self._numbers = [-1, *(number for _, _, number in events)]
        self._next = [*range(1, len(events) + 1), 0]
        self._previous = [len(events), *range(len(events))]
        self._return_at = {
            number: at
            for at, (kind, number) in enumerate(zip(self._kinds, self._numbers, strict=True))
            if kind == _RETURN
        }

    def finds_order(self, steps_max: int) -> bool:
        step, operations, kinds = self._model.step, self._operations, self._kinds
        state = self._model.initial
        placed = 0
        missing = len(self._return_at)
        tried: set[tuple[int, Any]] = set()
        stack: list[tuple[int, Any]] = []
        at = self._next[0]
        for _ in range(steps_max):
            if missing == 0:
                return True
            if at != 0 and kinds[at] == _CALL:
                number = self._numbers[at]
                after = REFUTED
                if not self._is_pointless(number, placed):
                    after = step(state, operations[number])
                is_told = operations[number].returned is not None
                if after is not REFUTED and (is_told or after != state):
                    now_placed = placed | 1 << number
                    if (now_placed, after) not in tried:
                        tried.add((now_placed, after))
                        stack.append((at, state))
                        state, placed = after, now_placed
                        missing -= is_told
                        self._take_out(at, number)
                        at = self._next[0]
                        continue
                at = self._next[at]
                continue
            # The operation must be placed before its return. So the last choice was wrong.
            while stack:
                at, state = stack.pop()
                number = self._numbers[at]
                placed &= ~(1 << number)
                missing += operations[number].returned is not None
                self._put_back(at, number)
                # An operation that changes nothing can always be placed at once.
                if not self._only_looks[number]:
                    break
            else:
                return False
            at = self._next[at]
        raise SearchTooLong(f"{steps_max} steps for {len(operations)} operations")

    def _find_twins(self) -> list[int | None]:
        """Find equal calls without responses, which are tried in the order of their start.

        The earlier call can take effect whenever a later one can.
        """
        last: dict[Hashable, int] = {}
        twins: list[int | None] = []
        order = sorted(range(len(self._operations)), key=lambda n: self._operations[n].called)
        twins = [None] * len(self._operations)
        for number in order:
            operation = self._operations[number]
            if operation.returned is None:
                twins[number] = last.get(operation.asked)
                last[operation.asked] = number
        return twins

    def _is_pointless(self, number: int, placed: int) -> bool:
        twin = self._twin_before[number]
        return twin is not None and not placed >> twin & 1

    def _take_out(self, at: int, number: int) -> None:
        self._unlink(at)
        if number in self._return_at:
            self._unlink(self._return_at[number])

    def _put_back(self, at: int, number: int) -> None:
        if number in self._return_at:
            self._link(self._return_at[number])
        self._link(at)

    def _unlink(self, at: int) -> None:
        self._next[self._previous[at]] = self._next[at]
        self._previous[self._next[at]] = self._previous[at]

    def _link(self, at: int) -> None:
        self._next[self._previous[at]] = at
        self._previous[self._next[at]] = at
