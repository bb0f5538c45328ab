"""Finds the files that jobs refer to, and the users who own those jobs."""

import asyncio
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from master.registry.jobs.records import JobRecord
from trimast.model.ids import JobName
from trimast.model.uri import STORED_FILE_URI

JOBS_PER_BATCH: Final = 1_000


@dataclass(frozen=True, slots=True)
class ContentReferences:
    """The references from jobs to stored files, keyed by SHA-256.

    Attributes:
        owners: The owners of the unfinished jobs that need each file.
        submitted_ms: The submission time of the latest job with each file, finished or not.
    """

    owners: dict[str, set[str]] = field(default_factory=dict)
    submitted_ms: dict[str, int] = field(default_factory=dict)


async def find_references(jobs: Mapping[JobName, JobRecord]) -> ContentReferences:
    needs = ContentReferences()
    for number, job in enumerate(list(jobs.values())):
        for sha256 in _content_of(job):
            latest_ms = needs.submitted_ms.get(sha256, 0)
            needs.submitted_ms[sha256] = max(latest_ms, job.submitted_at_ms)
            if job.ended_at_ms is None:
                needs.owners.setdefault(sha256, set()).add(job.owner)
        if number % JOBS_PER_BATCH == 0:
            await asyncio.sleep(0)
    return needs


def _content_of(job: JobRecord) -> Iterator[str]:
    for info in (job.info, *([] if job.good is None else [job.good.info])):
        for uri in info.template.command.uris:
            if uri.source == STORED_FILE_URI and uri.checksum is not None:
                yield uri.checksum[1]
