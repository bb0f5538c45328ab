"""Dicts that can take back their last changes, so that a command applies wholly or not at all."""

from collections import Counter
from typing import Any, Final, TypeVar

KeyT = TypeVar("KeyT")
ValueT = TypeVar("ValueT")
_OwnerT = TypeVar("_OwnerT")

_ABSENT: Final = object()


class Changes:
    """The values that the current command has replaced, in all dicts of one state."""

    def __init__(self) -> None:
        self._replaced: list[Any] = []
        """Dict, key and former value of each change, one after the other: that is the fastest, and
        the registry notes some thirty changes for each task."""
        self.note: Final = self._replaced.extend

    def keep(self) -> None:
        """Make the changes so far final."""
        self._replaced.clear()

    def take_back(self) -> None:
        """Restore all values since `keep`. A deleted key returns as the newest of its dict, on
        every master alike."""
        while self._replaced:
            before, key, changed = (self._replaced.pop() for _ in range(3))
            if before is _ABSENT:
                dict.pop(changed, key, None)
            else:
                dict.__setitem__(changed, key, before)


class UndoableDict(dict[KeyT, ValueT]):
    """Notes its changes. Has only those methods of a dict that the registry changes dicts with."""

    __slots__ = ("_changes", "_note")

    def __init__(self, changes: Changes) -> None:
        self._changes = changes
        self._note = changes.note

    def __setitem__(self, key: KeyT, value: ValueT) -> None:
        self._note((self, key, self.get(key, _ABSENT)))
        dict.__setitem__(self, key, value)

    def __delitem__(self, key: KeyT) -> None:
        self._note((self, key, dict.pop(self, key)))

    def pop(self, key: KeyT, *default: Any) -> Any:
        if key not in self:
            return dict.pop(self, key, *default)
        value = dict.pop(self, key)
        self._note((self, key, value))
        return value

    def setdefault(self, key: KeyT, default: Any = None) -> Any:
        """A new dict or counter in `default` becomes undoable, too."""
        if key not in self:
            self[key] = undoable(default, self._changes)
        return self[key]

    def clear(self) -> None:
        for key in list(self):
            del self[key]

    def _refuse(self, *_args: object, **_kwargs: object) -> Any:
        raise TypeError("this way of changing a dict cannot be taken back")

    popitem = update = __ior__ = _refuse


class UndoableCounter(UndoableDict[KeyT, int]):
    """In place of a `Counter`: a missing key counts 0."""

    __slots__ = ()

    def __missing__(self, _key: KeyT) -> int:
        return 0


def add(counts: Counter[KeyT], key: KeyT, number: int) -> None:
    """Change one count. Counts of 0 are removed."""
    total = counts[key] + number
    if total:
        counts[key] = total
    elif key in counts:
        del counts[key]


def add_to(counters: dict[_OwnerT, Counter[KeyT]], owner: _OwnerT, key: KeyT, number: int) -> None:
    """Change one count of an owner. Counts of 0 are removed, and so are owners without counts."""
    counts = counters.get(owner)
    if counts is None:
        counts = counters.setdefault(owner, Counter())
    total = counts[key] + number
    if total:
        counts[key] = total
    elif len(counts) == 1:
        del counters[owner]
    else:
        del counts[key]


def undoable(value: Any, changes: Changes) -> Any:
    """A dict or counter with the same content that notes its changes; other values as they are."""
    if type(value) is dict:
        copy: UndoableDict[Any, Any] = UndoableDict(changes)
    elif type(value) is Counter:
        copy = UndoableCounter(changes)
    else:
        return value
    for key, each in value.items():
        dict.__setitem__(copy, key, undoable(each, changes))
    return copy
