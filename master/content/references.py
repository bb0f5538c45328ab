"""Decides which stored files are needed, for copies, eviction, membership changes and backups."""

import asyncio
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from trimast.master.registry.jobs.records import JobRecord
from trimast.model.ids import JobName
from trimast.model.jobs.info import JobInfo

ITEMS_PER_BATCH: Final = 1_000


@dataclass(frozen=True, slots=True)
class ContentReferences:
    """The references from jobs to stored files, keyed by the name of the file.

    Attributes:
        owners: Every needed file, with the users who are charged for it.
        jobs: The unfinished jobs that cannot run without each file. A needed file is absent if it
            belongs only to finished jobs: it may have expired before their readers were submitted.
        earlier: The files in the histories of unfinished services. They are charged to nobody and
            evicted last, so that a history never keeps its service from being updated.
        retryable: The files of finished jobs. A retry can use them until they expire.
    """

    owners: dict[str, set[str]] = field(default_factory=dict)
    jobs: dict[str, list[JobName]] = field(default_factory=dict)
    earlier: set[str] = field(default_factory=set)
    retryable: set[str] = field(default_factory=set)


def _scan(jobs: Mapping[JobName, JobRecord], references: ContentReferences) -> Iterator[int]:
    """Fill in the references, and yield the number of items that each step has visited.

    The files of a job are needed while it is unfinished, and while such a job reads its results,
    directly or through other jobs: results that are lost have to be computed again.
    """
    pending: list[JobRecord] = []
    for job in list(jobs.values()):
        if job.ended_at_ms is None:
            pending.append(job)
            yield 1
        else:
            uris = job.stored_uris
            references.retryable.update(uri.content_name for uri in uris)
            yield 1 + len(uris)
    sources: set[JobName] = set()
    while pending:
        job = pending.pop()
        names = {uri.content_name for uri in job.stored_uris}
        for name in names:
            references.owners.setdefault(name, set()).add(job.owner)
            if job.ended_at_ms is None:
                references.jobs.setdefault(name, []).append(job.info.name)
        earlier_uris = job.earlier_uris
        references.earlier.update(uri.content_name for uri in earlier_uris)
        for source_name in job.info.policy.input_from:
            source = jobs.get(source_name)
            if source is None or source.ended_at_ms is None or source.owner != job.owner:
                continue
            if source_name not in sources:
                sources.add(source_name)
                pending.append(source)
        yield 1 + len(names) + len(earlier_uris)


async def find_references(jobs: Mapping[JobName, JobRecord]) -> ContentReferences:
    """Return the references of these jobs, without blocking the event loop."""
    references = ContentReferences()
    visited = 0
    for count in _scan(jobs, references):
        visited += count
        if visited >= ITEMS_PER_BATCH:
            visited = 0
            await asyncio.sleep(0)
    return references


def find_references_blocking(jobs: Mapping[JobName, JobRecord]) -> ContentReferences:
    references = ContentReferences()
    for _ in _scan(jobs, references):
        pass
    return references


def files_of(job: JobInfo) -> Iterator[str]:
    """Yield the name of each stored file of a job."""
    return (uri.content_name for uri in job.run.template.command.uris if uri.is_stored)
