"""Decides which stored files are needed, for copies, eviction, membership changes and backups."""

import asyncio
from collections.abc import Iterator
from typing import Final

from msgspec import Struct, field

from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.results.needs import awaits_retry
from trimast.model.ids import JobName
from trimast.model.jobs.info import JobInfo

ITEMS_PER_BATCH: Final = 1_000


class ContentReferences(Struct, frozen=True):
    """The references from jobs to stored files, keyed by the name of the file.

    Attributes:
        owners: Every needed file, with the users who are charged for it.
        required: The files that an unfinished job cannot run without. A needed file is absent if it
            belongs only to finished jobs: it may have expired before their readers were submitted.
        earlier: The files in the histories of unfinished services. They are charged to nobody and
            evicted last, so that a history never keeps its service from being updated.
        retryable: The files of finished jobs. A retry can use them until they expire.
        failed: The files of jobs that await a retry, each with the last of these jobs to finish.
    """

    owners: dict[str, set[str]] = field(default_factory=dict)
    required: set[str] = field(default_factory=set)
    earlier: set[str] = field(default_factory=set)
    retryable: set[str] = field(default_factory=set)
    failed: dict[str, JobRecord] = field(default_factory=dict)

    @property
    def optional(self) -> set[str]:
        """The files for rollbacks and retries. Masters keep them only while they have room."""
        return self.earlier | self.retryable

    def list_jobs(self, jobs: JobsState, name: str) -> list[JobName]:
        """Return the unfinished jobs that cannot run without a needed file."""
        found: list[JobName] = []
        for owner in sorted(self.owners[name]):
            found += jobs.census.file_users.get((name, owner), ())
        return found


def _scan(
    jobs: JobsState, references: ContentReferences, at_ms: ClusterMs | None = None
) -> Iterator[int]:
    """Fill in the references, and yield the number of items that each step has visited.

    The files of a job are needed while it is unfinished, and while such a job reads its results,
    directly or through other jobs: results that are lost have to be computed again.
    """
    # Copies of one moment cannot miss a job that finishes or is retried between the steps.
    uses = list(jobs.census.file_users)
    services = list(map(jobs.records.__getitem__, jobs.census.services))
    finished = list(map(jobs.records.__getitem__, jobs.finished))
    for name, owner in uses:
        references.owners.setdefault(name, set()).add(owner)
        references.required.add(name)
        yield 1
    for service in services:
        uris = service.earlier_uris
        references.earlier.update(uri.content_name for uri in uris)
        yield 1 + len(uris)
    pending: list[JobRecord] = []
    for job in finished:
        uris = job.stored_uris
        references.retryable.update(uri.content_name for uri in uris)
        if at_ms is not None and awaits_retry(job, at_ms):
            for uri in uris:
                if (
                    references.failed.get(uri.content_name, job).ended_clock_ms
                    <= job.ended_clock_ms
                ):
                    references.failed[uri.content_name] = job
        readers = jobs.readers.get(job.info.name, ())
        if any(jobs.records[reader].owner == job.owner for reader in readers):
            pending.append(job)
        yield 1 + len(uris)
    sources = {job.info.name for job in pending}
    while pending:
        job = pending.pop()
        uris = job.stored_uris
        for uri in uris:
            references.owners.setdefault(uri.content_name, set()).add(job.owner)
        for source_name in job.info.policy.input_from:
            source = jobs.records.get(source_name)
            if source is None or source.ended_at_ms is None or source.owner != job.owner:
                continue
            if source_name not in sources:
                sources.add(source_name)
                pending.append(source)
        yield 1 + len(uris)


async def find_references(jobs: JobsState, at_ms: ClusterMs | None = None) -> ContentReferences:
    """Return the references of these jobs, without blocking the event loop.

    Args:
        at_ms: The current time, without which `failed` stays empty.
    """
    references = ContentReferences()
    visited = 0
    for count in _scan(jobs, references, at_ms):
        visited += count
        if visited >= ITEMS_PER_BATCH:
            visited = 0
            await asyncio.sleep(0)
    return references


def find_references_blocking(jobs: JobsState) -> ContentReferences:
    references = ContentReferences()
    for _ in _scan(jobs, references):
        pass
    return references


def files_of(job: JobInfo) -> Iterator[str]:
    """Yield the name of each stored file of a job."""
    return (uri.content_name for uri in job.run.template.command.uris if uri.is_stored)
