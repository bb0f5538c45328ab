"""Finds the files that jobs need, and the clients whose jobs these are."""

import asyncio
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from master.registry.jobs.records import JobRecord
from trimast.model.ids import JobName
from trimast.model.uri import STORED_FILE_URI

JOBS_A_TURN: Final = 1_000


@dataclass(frozen=True, slots=True)
class Needs:
    """
    Attributes:
        owners: of the open jobs that need a file, by its SHA-256.
        submitted_ms: when the newest job with this file was submitted, also if it has ended.
    """

    owners: dict[str, set[str]] = field(default_factory=dict)
    submitted_ms: dict[str, int] = field(default_factory=dict)


async def needs_of(jobs: Mapping[JobName, JobRecord]) -> Needs:
    needs = Needs()
    for number, job in enumerate(list(jobs.values())):
        for sha256 in _content_of(job):
            latest_ms = needs.submitted_ms.get(sha256, 0)
            needs.submitted_ms[sha256] = max(latest_ms, job.submitted_at_ms)
            if job.ended_at_ms is None:
                needs.owners.setdefault(sha256, set()).add(job.owner)
        if number % JOBS_A_TURN == 0:
            await asyncio.sleep(0)
    return needs


def _content_of(job: JobRecord) -> Iterator[str]:
    for info in (job.info, *([] if job.good is None else [job.good.info])):
        for uri in info.template.command.uris:
            if uri.source == STORED_FILE_URI and uri.checksum is not None:
                yield uri.checksum[1]
