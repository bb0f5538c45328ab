"""Tells how much of a shortage other programs have caused, so that it costs no result.

The capacity of a disk is what its users hold, plus what is free. It falls when other programs
write, including the tasks of another agent on the same disk, but not when its own users do.
"""

from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import DecodeError, json

from trimast.agent.sandbox.contents import Size
from trimast.process.durable_files import replace_file

READINGS_MAX: Final = 3
"""The highest of these counts, since a reading can miss a task that writes or has just exited."""
TOLERANCE: Final = 0.001
"""A smaller change of the capacity, as a fraction, is worth no measurement and no write."""


class AccountSum(NamedTuple):
    """The total disk usage of all users, and the sandbox size of each user's running tasks.

    Attributes:
        age_ms: The age of the oldest measurement in the total.
        lacks_images: Whether new images are still being measured, so that the total is too low.
    """

    total: Size
    running: Mapping[str, Size]
    age_ms: int = 0
    lacks_images: bool = False


class Reading(NamedTuple):
    """The state of the disk at one moment.

    Attributes:
        has_room: Whether no result has to make way.
        accounts_ms: The time of the oldest measurement in the capacity.
    """

    capacity: Size
    free: Size
    has_room: bool
    running: Mapping[str, Size]
    time_ms: int
    accounts_ms: int


class UsualCapacity:
    """The capacity that the disk had when it last had room. It outlasts restarts.

    Attributes:
        loss: How much of it other programs had taken at the last reading.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._recent = deque[Size](maxlen=READINGS_MAX)
        self._saved = Size()
        self._last: Reading | None = None
        self._rise: Reading | None = None
        self._peak_loss = Size()
        self.loss = Size()

    @property
    def is_saved(self) -> bool:
        return _is_close(self._find_usual(), self._saved)

    def record_rise(self, reading: Reading) -> None:
        """Remember the first reading above the usual capacity, until new accounts confirm it."""
        usual = self._find_usual()
        if not self._recent or _is_close(reading.capacity.at_least(usual), usual):
            self._rise = None
        elif self._rise is None:
            self._rise = reading

    def needs_review(self, reading: Reading) -> bool:
        """Return whether outdated accounts could make a reading wrong in a way that matters."""
        if any(self.loss) and not reading.has_room:
            return True  # Deleted files that still count would cause further deletions.
        if self._rise is not None and reading.has_room:
            return True
        return self._last is None or not _is_close(reading.capacity, self._last.capacity)

    def update(self, reading: Reading) -> None:
        """Record a reading."""
        self.record_rise(reading)
        if reading.has_room or not self._recent:
            self._recent.append(self._confirm(reading))
        loss = self._find_usual().minus(reading.capacity)
        if self._last is not None:
            # Accounts count linked and cloned files twice, so the capacity also falls when those
            # are deleted. Other programs can only have taken space that was free.
            taken = self._last.free.minus(reading.free)
            loss = loss.at_most(self._peak_loss.plus(taken))
        self._peak_loss = loss if reading.has_room else loss.at_least(self._peak_loss)
        self._last = reading
        self.loss = loss

    def accept_loss(self, replaced: Size) -> None:
        """Accept a part of the loss as lasting, after new data has replaced this much of the old.

        A busy agent thus regains its headroom on a disk that shrinks for good. Accepting the whole
        amount would make each deletion the reason for the next one.
        """
        amounts = zip(self.loss, replaced, strict=True)
        accepted = Size(*(min(lost, amount // 2) for lost, amount in amounts))
        lowered = (capacity.minus(accepted) for capacity in self._recent)
        self._recent = deque(lowered, READINGS_MAX)
        self.loss = self.loss.minus(accepted)

    def reset(self) -> None:
        """Make the next reading the usual capacity."""
        self._recent.clear()

    def load(self) -> None:
        """Read the file, if there is a valid one. This blocks."""
        with suppress(OSError, DecodeError):
            self._saved = json.decode(self._path.read_bytes(), type=Size)
            self._recent.append(self._saved)

    def save(self) -> None:
        """Write the file, if the disk permits. This blocks, and must not overlap with a change."""
        usual = self._find_usual()
        with suppress(OSError):
            draft = self._path.with_suffix(".new")
            replace_file(self._path, json.encode(usual), draft=draft, sync=True)
            self._saved = usual

    def _confirm(self, reading: Reading) -> Size:
        """Return the capacity without a rise that may be from deleted files which still count."""
        rise = self._rise
        if rise is None:
            return reading.capacity
        ceiling = self._find_usual()
        if reading.accounts_ms >= rise.time_ms:
            freed_since = reading.free.minus(rise.free)
            ceiling = ceiling.at_least(rise.capacity.at_most(reading.capacity.minus(freed_since)))
            self._rise = None
        return reading.capacity.at_most(ceiling)

    def _find_usual(self) -> Size:
        return Size(*map(max, zip(*self._recent, strict=True)))


def _is_close(size: Size, reference: Size) -> bool:
    amounts = zip(size, reference, strict=True)
    return all(abs(amount - expected) <= TOLERANCE * expected for amount, expected in amounts)
