"""Selects the jobs of one page, without visiting those of the other pages."""

import shlex
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from functools import partial
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from trimast.master.api.access.redaction import may_read_output, redact_job
from trimast.master.api.pages import Listing, PageRequest
from trimast.master.api.router import Call, has_labels
from trimast.master.registry.jobs.records import JobRecord, JobState
from trimast.master.registry.jobs.state import INDEXES_PER_BLOCK
from trimast.master.registry.state import RegistryState
from trimast.master.views.jobs.rows import JobRow, job_row
from trimast.model.ids import JobName
from trimast.model.jobs.choices import BATCH_ENTRY
from trimast.model.jobs.names import name_of

_INDEX_DIGITS: Final = 16
_EXCERPT_CHARS: Final = 200
_ORDER: Final = attrgetter("index", "info.name")
"""The order of `_key_of`."""


def select_jobs(
    call: Call,
    *,
    completed: bool,
    pattern: str,
    labels: Sequence[str],
    state: JobState | None,
    owner: str,
    search: str,
    details: bool = False,
) -> Listing[JobRow]:
    """Return the jobs that pass all filters of `GET /v1/jobs`, in the order of their submission."""
    registry = call.registry
    includes_finished = completed or state is not None
    words = search.lower().split()

    def has_words(job: JobRecord) -> bool:
        text = f"{job.user}/{name_of(job.info.name)} {registry.jobs.state_of(job)}".lower()
        return all(map(text.__contains__, words))

    def has_name(job: JobRecord) -> bool:
        name = name_of(job.info.name)
        return fnmatchcase(f"{job.user}/{name}" if "/" in pattern else name, pattern)

    def is_failed_service(job: JobRecord) -> bool:
        return job.info.policy.is_service and registry.jobs.state_of(job) is JobState.FAILED

    def matches(job: JobRecord) -> bool:
        return (
            (includes_finished or job.ended_at_ms is None or is_failed_service(job))
            and (not owner or owner == job.user)
            and (state is None or state is registry.jobs.state_of(job))
            and (not pattern or has_name(job))
            and (not words or has_words(job))
            and (not labels or has_labels(job.info.run.template.labels, labels))
        )

    def describe(job: JobRecord) -> JobRow:
        row = redact_job(registry, job, job_row(registry, job, call.state))
        return _with_details(row, job) if details else row

    return Listing(_find_candidates(registry, state), key=_key_of, row=describe, matches=matches)


def _with_details(row: JobRow, job: JobRecord) -> JobRow:
    """Add the command and the error. Both may contain secrets, as the output may."""
    may_read = may_read_output(job.owner)
    if row.failed and job.failures:
        failure = job.failures[-1]
        error = str(failure.reason)
        if may_read:
            error = ": ".join(filter(None, (failure.message or error, failure.last_error_line)))
        row = replace(row, error=error[:_EXCERPT_CHARS])
    if not may_read:
        return row
    command = job.info.run.template.command
    line = command.value if command.shell else shlex.join(command.arguments[:_EXCERPT_CHARS])
    line = line.removeprefix(f"{shlex.join(BATCH_ENTRY)} ")
    return replace(row, command=line[:_EXCERPT_CHARS])


def _key_of(job: JobRecord) -> str:
    return f"{job.index:0{_INDEX_DIGITS}d}-{job.info.name}"


def _find_candidates(
    registry: RegistryState, state: JobState | None
) -> Iterator[JobRecord] | Callable[[PageRequest], Iterator[JobRecord]]:
    """Return `Listing.records`. Running and finished jobs are found without the waiting ones."""
    if state in (None, JobState.WAITING):
        return partial(_seek, registry)
    jobs = registry.jobs
    names: Iterable[JobName] = jobs.finished
    if state is JobState.RUNNING:
        names = jobs.instances.keys() | jobs.census.awaiting_copies.keys()
    return filter(None, map(jobs.records.get, list(names)))


def _seek(registry: RegistryState, page: PageRequest) -> Iterator[JobRecord]:
    """Yield the jobs in the order of a page, from the block in which the page starts."""
    blocks = sorted(registry.jobs.blocks)
    index = page.after[:_INDEX_DIGITS]
    if len(index) == _INDEX_DIGITS and index.isascii() and index.isdecimal():
        first_block = int(index) // INDEXES_PER_BLOCK
        if page.reverse:
            del blocks[bisect_right(blocks, first_block) :]
        else:
            del blocks[: bisect_left(blocks, first_block)]
    if page.reverse:
        blocks.reverse()
    for block in blocks:
        jobs = registry.jobs  # Commands and snapshots are applied between two blocks.
        records = map(jobs.records.__getitem__, jobs.blocks.get(block, ()))
        yield from sorted(records, key=_ORDER, reverse=page.reverse)
