"""The records of finished attempts: where and when each one ran, and why it ended.

The latest attempt of an instance is the one that decides it, once the instance is done or has
failed. It is a fixed-size row in a page of bytes, so that a million instances need less than 40 MB.
Only the most recent of the attempts before it are kept. See docs/decisions/0057-attempt-records.md.

A failure of the platform uses no retry. `BLAME` says which end reasons are such failures.
"""

import math
import struct
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Sequence
from enum import Enum, StrEnum, auto
from typing import Final, NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from trimast.master.registry.collections import add_to
from trimast.master.registry.jobs.checkpoint_table import Holders
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.choices import EARLIER_MAX
from trimast.model.jobs.start_error import StartError
from trimast.model.value import Value

ROWS_PER_PAGE: Final = 64
BYTES_PER_INSTANCE: Final = 40
"""What the records of a job count against its owner's budget."""
TEXTS_MAX: Final = 1_000
"""The most distinct messages and error lines of one job. Rows with further ones have none."""
WARNINGS_MAX: Final = 10
"""The room beyond `TEXTS_MAX` for the warnings of successes, which agents word alike."""


class EndReason(StrEnum):
    """Why an attempt ended. Rows store the position of a member, so add new ones at the end."""

    EXITED = "exited"
    SIGNALLED = "signalled"
    OUT_OF_MEMORY = "out_of_memory"
    OUT_OF_DISK = "out_of_disk"
    TIME_LIMIT = "time_limit"
    HEALTH_CHECK = "health_check"
    UPLOAD_FAILED = "upload_failed"
    NEVER_STARTED = "never_started"
    LOST = "lost"
    KILLED = "killed"
    """A user killed the task."""
    CANCELLED = "cancelled"
    PREEMPTED = "preempted"
    DRAINED = "drained"
    MOVED = "moved"
    RESTARTED = "restarted"
    UPDATED = "updated"
    GANG = "gang"
    """Another instance of its gang had to restart."""
    SUPERSEDED = "superseded"
    """An earlier attempt, on an agent that had been unreachable, succeeded first."""
    OUTPUT_MISSING = "output_missing"
    AGENT_STOPPED = "agent_stopped"
    """Its agent terminated it, because the machine, Pod or allocation was stopping."""
    MACHINE_RESTARTED = "machine_restarted"
    LAUNCHER_FAILED = "launcher_failed"
    IMAGE_CHANGED = "image_changed"
    REQUEUED = "requeued"
    """Its Slurm script has called `scontrol requeue`."""
    FILE_OMITTED = "file_omitted"
    """It has read a placeholder. Its `last_error_line` is the path to send or to omit."""


class Blame(Enum):
    """The cause of a termination. Only a task failure counts against the retries."""

    TASK = auto()
    PLATFORM = auto()
    REQUEST = auto()
    """The masters have stopped it on purpose."""


BLAME: Final = {
    EndReason.EXITED: Blame.TASK,
    EndReason.SIGNALLED: Blame.TASK,
    EndReason.OUT_OF_MEMORY: Blame.TASK,
    EndReason.OUT_OF_DISK: Blame.TASK,
    EndReason.TIME_LIMIT: Blame.TASK,
    EndReason.HEALTH_CHECK: Blame.TASK,
    EndReason.UPLOAD_FAILED: Blame.TASK,
    EndReason.OUTPUT_MISSING: Blame.TASK,
    EndReason.FILE_OMITTED: Blame.TASK,
    EndReason.NEVER_STARTED: Blame.TASK,
    EndReason.IMAGE_CHANGED: Blame.TASK,
    EndReason.KILLED: Blame.TASK,
    EndReason.LOST: Blame.PLATFORM,
    EndReason.AGENT_STOPPED: Blame.PLATFORM,
    EndReason.MACHINE_RESTARTED: Blame.PLATFORM,
    EndReason.LAUNCHER_FAILED: Blame.PLATFORM,
    EndReason.CANCELLED: Blame.REQUEST,
    EndReason.PREEMPTED: Blame.REQUEST,
    EndReason.DRAINED: Blame.REQUEST,
    EndReason.MOVED: Blame.REQUEST,
    EndReason.RESTARTED: Blame.REQUEST,
    EndReason.UPDATED: Blame.REQUEST,
    EndReason.GANG: Blame.REQUEST,
    EndReason.SUPERSEDED: Blame.REQUEST,
    EndReason.REQUEUED: Blame.REQUEST,
}


class Attempt(Value):
    """A finished attempt. A measurement that the agent could not make is 0.

    Attributes:
        exit_code, signal: How its process ended, if it did; at most one of them.
        last_error_line: The last line of its stderr. After a success, a warning of its agent or "".
        is_stored: Whether its results are in the job's result store.
        is_lost: Whether every holder of its results has lost them. Without `holders`, they have
            expired instead, which is no failure.
        is_stopped_before_start: Whether it was stopped on purpose while it waited, as for its
            environment.
        start_error: Why it has failed to start, if that is known.
        changed_holders: See `holders`. It is None while only its own agent has its results.
            The last attempt of an instance without success has it from the start.
    """

    number: int
    attempt: int
    agent_id: AgentId
    reason: EndReason
    ended_at_ms: int
    run_ms: int = 0
    exit_code: int | None = None
    signal: int | None = None
    peak_memory_bytes: int = 0
    cpu_ms: int = 0
    message: str = ""
    last_error_line: str = ""
    is_stored: bool = False
    is_lost: bool = False
    is_stopped_before_start: bool = False
    start_error: StartError | None = None
    changed_holders: Holders | None = None

    @property
    def holders(self) -> Holders:
        """The agents that have its files, oldest first. Empty results need none."""
        if self.changed_holders is None:
            return (self.agent_id,)
        return self.changed_holders

    def measured_like(self, other: Attempt) -> Attempt:
        return replace(
            self,
            ended_at_ms=other.ended_at_ms,
            run_ms=other.run_ms,
            peak_memory_bytes=other.peak_memory_bytes,
            cpu_ms=other.cpu_ms,
        )

    @property
    def is_success(self) -> bool:
        return self.reason is EndReason.EXITED and self.exit_code == 0

    @property
    def is_only_on_agents(self) -> bool:
        """Whether it has files that would be lost with their holders, and so get a copy."""
        is_kept = self.is_success or self.changed_holders is not None
        return is_kept and not (self.is_stored or self.is_lost) and bool(self.holders)

    @property
    def is_failure(self) -> bool:
        """Whether it neither succeeded nor was stopped on purpose."""
        return not self.is_success and BLAME[self.reason] is not Blame.REQUEST

    @property
    def has_own_failure(self) -> bool:
        """Whether its program has run and failed, so that its output may say why."""
        has_run = self.reason is not EndReason.NEVER_STARTED and not self.is_stopped_before_start
        return has_run and not self.is_success and BLAME[self.reason] is Blame.TASK

    @property
    def is_rejected_for_disk(self) -> bool:
        """Whether its agent has rejected it for a full disk or for a disk limit."""
        if self.reason is not EndReason.LOST:
            return self.reason is EndReason.OUT_OF_DISK
        # Only then does an agent report the measurements of a process without its exit status.
        return self.is_measured and self.exit_code is None and self.signal is None

    @property
    def is_measured(self) -> bool:
        return bool(self.cpu_ms or self.peak_memory_bytes)

    @property
    def shell_status(self) -> int:
        """The exit code as in a shell: 128 + the signal number, and never 0 after a failure."""
        if self.signal is not None:
            return 128 + self.signal
        if self.is_success:
            return 0
        return self.exit_code or 1


_ROW: Final = struct.Struct("<BIIIHfffBBHH")
"""Reason (0 if the row is empty), attempt, place, end in s and ms, run time, peak memory, CPU time,
flags, exit code or signal, message and error line. A float has seven significant digits."""
_HEAD: Final = struct.Struct("<BII18xB5x")
_PLACE: Final = struct.Struct("<I")
_PLACE_OFFSET: Final = 5
_FLAGS_OFFSET: Final = 27
_ERROR_LINE_OFFSET: Final = 31
_STRING_BYTES: Final = 300
"""The typical memory of a message or an agent id that rows refer to."""
_REASONS: Final = tuple(EndReason)
_CODES: Final = {reason: code for code, reason in enumerate(_REASONS, 1)}
_EXITED_CODE: Final = _CODES[EndReason.EXITED]
_HAS_EXITED: Final = 1
_IS_SIGNALLED: Final = 2
_IS_STORED: Final = 4
_IS_LOST: Final = 8
_IS_STOPPED_BEFORE_START: Final = 16
_START_ERROR_SHIFT: Final = 5
"""The remaining bits of the flags are a position in `_START_ERRORS`."""
_START_ERRORS: Final = (None, *StartError)

_Place = AgentId | tuple[AgentId, ...]
"""The agent of an attempt, followed by its `changed_holders` if it has any. Rows share places."""


def _split_place(place: _Place) -> tuple[AgentId, Holders]:
    """Return the agent of an attempt, and its holders."""
    if isinstance(place, tuple):
        return place[0], place[1:]
    return place, (place,)


class Whereabouts(NamedTuple):
    """Where the output of an attempt is. `OutputLocation` documents the fields."""

    attempt: int | None
    agent_id: AgentId
    holders: Holders
    is_stored: bool = False
    has_output: bool = False
    is_interrupted: bool = False


class Span(Value):
    """The part of an `Attempt` that reports need, which is faster to read from a row.

    Attributes:
        ending: None after a success. Attempts with equal values have ended in the same way.
    """

    number: int
    attempt: int
    agent_id: AgentId
    ended_at_ms: int
    run_ms: float
    peak_memory_bytes: float
    cpu_ms: float
    ending: Hashable


def span_of(record: Attempt) -> Span:
    return Span(
        number=record.number,
        attempt=record.attempt,
        agent_id=record.agent_id,
        ended_at_ms=record.ended_at_ms,
        run_ms=record.run_ms,
        peak_memory_bytes=record.peak_memory_bytes,
        cpu_ms=record.cpu_ms,
        ending=None if record.is_success else record,
    )


class JobAttempts(Value):
    """A copy of the records of one job that later commands do not change.

    Attributes:
        pages: The rows of the instances from `ROWS_PER_PAGE` times the key on.
        agents, texts: The places and the strings that rows refer to by position, the texts counted
            from 1.
        earlier: Attempts that are not the latest of their instance, oldest first.
        unstored: How many attempts have their results only on each agent, or tuple of agents.
        lost: How many successes on each agent have lost their results.
    """

    job: JobName
    agents: Sequence[_Place]
    texts: Sequence[str]
    earlier: tuple[Attempt, ...]
    unstored: Sequence[tuple[AgentId | Holders, int]]
    pages: dict[int, bytes]
    lost: tuple[tuple[AgentId, int], ...] = ()

    @property
    def ran_on(self) -> list[AgentId]:
        """The agents on which the latest attempts may have run, oldest first."""
        return list(dict.fromkeys(_split_place(place)[0] for place in self.agents))

    @property
    def has_stored(self) -> bool:
        """Whether the latest attempt of any instance is in the job's store."""
        columns = (page[_FLAGS_OFFSET :: _ROW.size] for page in self.pages.values())
        return any(flags & _IS_STORED for column in columns for flags in set(column))

    def latest(self, number: int) -> Attempt | None:
        page, position = divmod(number, ROWS_PER_PAGE)
        row = self.pages.get(page, b"")[position * _ROW.size : (position + 1) * _ROW.size]
        if not (row and row[0]):
            return None
        return _unpack(number, row, self.agents, self.texts)

    def spans(self) -> Iterator[list[Span]]:
        """Yield the latest attempts in order, a page at a time. This is faster than `latest`."""
        agents = [_split_place(place)[0] for place in self.agents]
        for page in sorted(self.pages):
            rows = enumerate(_ROW.iter_unpack(self.pages[page]), page * ROWS_PER_PAGE)
            spans: list[Span] = []
            for number, row in rows:
                (
                    reason,
                    attempt,
                    agent,
                    end_s,
                    end_ms,
                    run_ms,
                    peak,
                    cpu_ms,
                    flags,
                    status,
                    message,
                    error_line,
                ) = row
                if not reason:
                    continue
                is_success = _is_success(reason, flags, status)
                span = Span(
                    number=number,
                    attempt=attempt,
                    agent_id=agents[agent],
                    ended_at_ms=end_s * 1000 + end_ms,
                    run_ms=run_ms,
                    peak_memory_bytes=peak,
                    cpu_ms=cpu_ms,
                    ending=None if is_success else (reason, flags, status, message, error_line),
                )
                spans.append(span)
            yield spans

    def locations(self, start: int, end: int) -> Iterator[tuple[int, Whereabouts]]:
        """Yield the number and the latest attempt of each instance in a range that has one."""
        for page in range(start // ROWS_PER_PAGE, math.ceil(end / ROWS_PER_PAGE)):
            rows = enumerate(_HEAD.iter_unpack(self.pages.get(page, b"")), page * ROWS_PER_PAGE)
            for number, (reason, attempt, agent, flags) in rows:
                if reason and start <= number < end:
                    end_reason = _REASONS[reason - 1]
                    agent_id, holders = _split_place(self.agents[agent])
                    if flags & _IS_LOST and not holders:
                        holders = (agent_id,)  # It can tell readers why they have expired.
                    whereabouts = Whereabouts(
                        attempt,
                        agent_id,
                        holders,
                        is_stored=bool(flags & _IS_STORED),
                        has_output=end_reason is not EndReason.NEVER_STARTED,
                        is_interrupted=BLAME[end_reason] is Blame.PLATFORM,
                    )
                    yield number, whereabouts


class AttemptTable(Struct):
    """The records of all jobs. Each attribute maps a job's name to that part of `JobAttempts`.

    Attributes:
        warned: How many latest attempts are successes with a warning about a full disk. This is
            derived from the pages, and so is in no snapshot.
    """

    pages: dict[JobName, dict[int, bytes]] = field(default_factory=dict)
    agents: dict[JobName, dict[_Place, int]] = field(default_factory=dict)
    texts: dict[JobName, dict[str, int]] = field(default_factory=dict)
    earlier: dict[JobName, tuple[Attempt, ...]] = field(default_factory=dict)
    unstored: dict[JobName, Counter[Holders]] = field(default_factory=dict)
    lost: dict[JobName, Counter[AgentId]] = field(default_factory=dict)
    warned: dict[JobName, int] = field(default_factory=dict)

    @property
    def jobs(self) -> list[JobName]:
        return sorted({*self.pages, *self.earlier})

    def of(self, job: JobName) -> JobAttempts:
        groups = self.unstored[job].items() if job in self.unstored else ()
        return JobAttempts(
            job=job,
            agents=list(self.agents.get(job, ())),
            texts=list(self.texts.get(job, ())),
            earlier=self.earlier.get(job, ()),
            unstored=[(holders if holders[1:] else holders[0], count) for holders, count in groups],
            pages=dict(self.pages.get(job, ())),
            lost=tuple(self.lost[job].items()) if job in self.lost else (),
        )

    def latest(self, job: JobName, number: int) -> Attempt | None:
        page, position = divmod(number, ROWS_PER_PAGE)
        row = self.pages.get(job, {}).get(page, b"")[position * _ROW.size :][: _ROW.size]
        if not (row and row[0]):
            return None
        return _unpack(number, row, list(self.agents[job]), list(self.texts.get(job, ())))

    def size_of(self, job: JobName) -> int:
        """Return the estimated memory of the latest attempts of a job, in bytes."""
        rows = ROWS_PER_PAGE * len(self.pages.get(job, ()))
        strings = len(self.agents.get(job, ())) + len(self.texts.get(job, ()))
        return BYTES_PER_INSTANCE * rows + _STRING_BYTES * strings

    def add(self, job: JobName, attempt: Attempt) -> None:
        """Make this the latest attempt of its instance."""
        before = self.latest(job, attempt.number)
        if before is not None:
            self._count(job, before, -1)
            if before.attempt != attempt.attempt:
                self.add_earlier(job, before)
            if before.attempt > attempt.attempt:  # It was given up as lost, and has succeeded.
                key = attempt.number, attempt.attempt
                kept = (old for old in self.earlier[job] if (old.number, old.attempt) != key)
                self.earlier[job] = tuple(kept)
        self._count(job, attempt, 1)
        pages = self.pages.setdefault(job, {})
        page, position = divmod(attempt.number, ROWS_PER_PAGE)
        data = pages.get(page, b"")
        begin = position * _ROW.size
        row = self._pack(job, attempt)
        # Instances finish in any order. The padding reads as empty rows.
        pages[page] = data[:begin].ljust(begin, b"\0") + row + data[begin + _ROW.size :]
        replaced_row = data[begin : begin + _ROW.size]
        self._add_warned(job, _count_warned(row) - _count_warned(replaced_row))

    def set_holders(self, job: JobName, latest: Attempt, holders: Holders) -> None:
        """Change who holds the results of the latest attempt of an instance."""
        add_to(self.unstored, job, latest.holders, -1)
        if holders:
            add_to(self.unstored, job, holders, 1)
        places = self.agents[job]
        place = places.setdefault((latest.agent_id, *holders), len(places))
        page, position = divmod(latest.number, ROWS_PER_PAGE)
        data = bytearray(self.pages[job][page])
        _PLACE.pack_into(data, position * _ROW.size + _PLACE_OFFSET, place)
        self.pages[job][page] = bytes(data)

    def has_single_copies(self, job: JobName) -> bool:
        return any(len(holders) == 1 for holders in self.unstored.get(job, ()))

    def list_holders(self, job: JobName) -> set[AgentId]:
        """Return the agents with results of a job that are in no store."""
        return set().union(*self.unstored.get(job, ()))

    def find_held(
        self, job: JobName, holders: Holders, pages: Iterable[int]
    ) -> Iterator[tuple[int, list[tuple[int, int]]]]:
        """Yield each of these pages with the number and attempt of each result of these holders.

        The table may change between two pages.
        """
        places = self.agents.get(job, {}).items()
        wanted = {
            position: place for place, position in places if _split_place(place)[1] == holders
        }
        for page in pages:
            rows = _ROW.iter_unpack(self.pages.get(job, {}).get(page, b""))
            found: list[tuple[int, int]] = []
            for number, row in enumerate(rows, page * ROWS_PER_PAGE):
                if row[2] not in wanted:
                    continue
                reason, attempt, *_, flags, status, _message, _error_line = row
                is_kept = isinstance(wanted[row[2]], tuple) or _is_success(reason, flags, status)
                if is_kept and not flags & (_IS_STORED | _IS_LOST):
                    found.append((number, attempt))
            yield page, found

    def keep_warning(self, job: JobName, warning: str) -> None:
        """Let `add` store this error line of a success, however many messages the job has."""
        texts = self.texts.setdefault(job, {})
        if len(texts) < TEXTS_MAX + WARNINGS_MAX:
            texts.setdefault(warning, len(texts) + 1)

    def add_earlier(self, job: JobName, attempt: Attempt) -> None:
        """Record an attempt that decides nothing and has no output worth reading."""
        self.earlier[job] = (*self.earlier.get(job, ()), attempt)[-EARLIER_MAX:]

    def revise(self, job: JobName, attempt: Attempt) -> None:
        """Record an attempt that decides nothing. If it has a record, that keeps its reason."""
        earlier = list(self.earlier.get(job, ()))
        latest = self.latest(job, attempt.number)
        if latest is not None and latest.attempt == attempt.attempt:
            self.add(job, latest.measured_like(attempt))
            return
        for position, known in enumerate(earlier):
            if (known.number, known.attempt) == (attempt.number, attempt.attempt):
                earlier[position] = known.measured_like(attempt)
                self.earlier[job] = tuple(earlier)
                return
        self.add_earlier(job, attempt)

    def remove(self, job: JobName, number: int, attempt: int) -> None:
        """Delete the record of an attempt that was given up, and still runs."""
        earlier = self.earlier.pop(job, ())
        kept = tuple(old for old in earlier if (old.number, old.attempt) != (number, attempt))
        if kept:
            self.earlier[job] = kept
        latest = self.latest(job, number)
        if latest is not None and latest.attempt == attempt:
            page, position = divmod(number, ROWS_PER_PAGE)
            data = bytearray(self.pages[job][page])
            data[position * _ROW.size : (position + 1) * _ROW.size] = bytes(_ROW.size)
            self.pages[job][page] = bytes(data)

    def compact(self, job: JobName) -> None:
        """Drop the agents and strings that no row refers to, once such agents are the majority."""
        pages = self.pages.get(job, {})
        row_count = sum(map(len, pages.values())) // _ROW.size
        if len(self.agents.get(job, ())) <= 2 * row_count:
            return
        records = self.of(job)
        numbers = range(ROWS_PER_PAGE * (max(pages) + 1))
        self.forget(job)
        for attempt in filter(None, map(records.latest, numbers)):
            self.add(job, attempt)
        if records.earlier:
            self.earlier[job] = records.earlier

    def forget(self, job: JobName) -> None:
        for part in (self.pages, self.agents, self.texts, self.earlier, self.unstored, self.lost):
            part.pop(job, None)
        self.warned.pop(job, None)

    def restore(self, records: JobAttempts) -> None:
        """Add records from a snapshot. Their pages follow separately, since they may be many."""
        job = records.job
        for position, place in enumerate(records.agents):
            self.agents.setdefault(job, {})[place] = position
        for position, text in enumerate(records.texts, 1):
            self.texts.setdefault(job, {})[text] = position
        if records.earlier:
            self.earlier[job] = records.earlier
        for holders, count in records.unstored:
            add_to(self.unstored, job, holders if isinstance(holders, tuple) else (holders,), count)
        for agent_id, count in records.lost:
            add_to(self.lost, job, agent_id, count)

    def restore_page(self, job: JobName, number: int, page: bytes) -> None:
        """Add a page of rows from a snapshot."""
        self.pages.setdefault(job, {})[number] = page
        self._add_warned(job, _count_warned(page))

    def _add_warned(self, job: JobName, change: int) -> None:
        total = self.warned.pop(job, 0) + change
        if total:
            self.warned[job] = total

    def _count(self, job: JobName, attempt: Attempt, by: int) -> None:
        if attempt.is_lost and attempt.holders and attempt.is_success:
            add_to(self.lost, job, attempt.agent_id, by)
        elif attempt.is_only_on_agents:
            add_to(self.unstored, job, attempt.holders, by)

    def _pack(self, job: JobName, attempt: Attempt) -> bytes:
        places = self.agents.setdefault(job, {})
        place: _Place = attempt.agent_id
        if attempt.changed_holders is not None:
            place = (attempt.agent_id, *attempt.changed_holders)
        flags = _START_ERRORS.index(attempt.start_error) << _START_ERROR_SHIFT
        if attempt.is_stored:
            flags |= _IS_STORED
        if attempt.is_lost:
            flags |= _IS_LOST
        if attempt.is_stopped_before_start:
            flags |= _IS_STOPPED_BEFORE_START
        status = 0
        if attempt.signal is not None:
            flags |= _IS_SIGNALLED
            status = attempt.signal
        elif attempt.exit_code is not None:
            flags |= _HAS_EXITED
            status = attempt.exit_code
        if not 0 <= status <= 255:  # The row has one byte for it.
            status = 255
        return _ROW.pack(
            _CODES[attempt.reason],
            attempt.attempt,
            places.setdefault(place, len(places)),
            *divmod(attempt.ended_at_ms, 1000),
            attempt.run_ms,
            attempt.peak_memory_bytes,
            attempt.cpu_ms,
            flags,
            status,
            self._position_of(job, attempt.message),
            self._position_of(job, attempt.last_error_line),
        )

    def _position_of(self, job: JobName, text: str) -> int:
        if not text:
            return 0
        texts = self.texts.setdefault(job, {})
        if len(texts) >= TEXTS_MAX:
            return texts.get(text, 0)
        return texts.setdefault(text, len(texts) + 1)


def _count_warned(rows: bytes) -> int:
    """Return how many rows are successes with an error line, which can only be a warning."""
    low_bytes = rows[_ERROR_LINE_OFFSET :: _ROW.size]
    high_bytes = rows[_ERROR_LINE_OFFSET + 1 :: _ROW.size]
    if not any(low_bytes) and not any(high_bytes):
        return 0
    count = 0
    for reason, *_, flags, status, _message, error_line in _ROW.iter_unpack(rows):
        if error_line and _is_success(reason, flags, status):
            count += 1
    return count


def _is_success(reason: int, flags: int, status: int) -> bool:
    """Return `Attempt.is_success` for the fields of a row."""
    return reason == _EXITED_CODE and bool(flags & _HAS_EXITED) and not status


def _text_at(texts: Sequence[str], position: int) -> str:
    """Return the string that a row refers to. Position 0 stands for the empty string."""
    if not position:
        return ""
    return texts[position - 1]


def _unpack(number: int, row: bytes, places: Sequence[_Place], texts: Sequence[str]) -> Attempt:
    reason, attempt, agent, end_s, end_ms, run_ms, peak, cpu_ms, flags, status, *strings = (
        _ROW.unpack(row)
    )
    message_position, line_position = strings
    agent_id, holders = _split_place(places[agent])
    return Attempt(
        number=number,
        attempt=attempt,
        agent_id=agent_id,
        reason=_REASONS[reason - 1],
        ended_at_ms=end_s * 1000 + end_ms,
        run_ms=round(run_ms),
        exit_code=status if flags & _HAS_EXITED else None,
        signal=status if flags & _IS_SIGNALLED else None,
        peak_memory_bytes=round(peak),
        cpu_ms=round(cpu_ms),
        message=_text_at(texts, message_position),
        last_error_line=_text_at(texts, line_position),
        is_stored=bool(flags & _IS_STORED),
        is_lost=bool(flags & _IS_LOST),
        is_stopped_before_start=bool(flags & _IS_STOPPED_BEFORE_START),
        start_error=_START_ERRORS[flags >> _START_ERROR_SHIFT],
        changed_holders=holders if isinstance(places[agent], tuple) else None,
    )
