"""Reads the files of a job's instances from its result store, with the rights of this process."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatchcase
from typing import Final

from trimast.jobs.agent_files import JobFile
from trimast.jobs.locations import TRUNCATED, Gaps, JobLocations, Location
from trimast.model.jobs.patterns import is_within_outputs
from trimast.net.responses import JobRow
from trimast.stores.result_store import (
    FILE_SCHEME,
    Manifest,
    ObjectLost,
    StoreError,
    StoreReader,
    open_store,
    read_manifest,
    read_verified,
)

Consumer = Callable[[Location, JobFile, Iterator[bytes]], None]
"""Receives a file and its contents, from several threads. A file may come again from a store."""
REQUESTS_MAX: Final = 32
_POOL: Final = ThreadPoolExecutor(REQUESTS_MAX, thread_name_prefix="store")
"""One pool for all locations, so that the number of requests does not grow with the agents."""
_BATCH: Final = 1_000


def open_attempt(job: JobRow, number: int, attempt: int) -> tuple[StoreReader, str]:
    """Return the store of a job, and the prefix of an attempt in it. Raises StoreError."""
    url, owner, directory = job["results"].rsplit("/", 2)
    return open_store(url), f"{owner}/{directory}/{number}/{attempt}"


def read_from_store(
    job: JobRow, location: Location, pattern: str, consume: Consumer, *, is_listing: bool
) -> Gaps:
    """Pass the matching files of stored attempts to `consume`, verified against their manifests."""
    if location.refusal:
        return Gaps({location.refusal: list(location.numbers)}, is_refused=True)
    url = job["results"].rsplit("/", 2)[0]
    attempt = location.attempt or 0
    failures = list[StoreError]()

    def read(number: int) -> StoreError | bool:
        """Return the error, or whether a file is truncated."""
        if failures:
            return failures[0]  # Otherwise each instance would wait for the same timeout.
        is_truncated = False
        try:
            store, prefix = open_attempt(job, number, attempt)
            manifest = read_manifest(store, prefix)
            _check_covered(pattern, manifest)
            for stored in manifest.files:
                if not fnmatchcase(stored.path, pattern):
                    continue
                is_truncated |= stored.dropped > 0
                file = JobFile(
                    number=number,
                    attempt=attempt,
                    fence=0,
                    path=stored.path,
                    size=stored.size,
                    dropped=stored.dropped,
                    is_executable=bool(stored.mode & 0o100),
                    link=stored.link,
                )
                contents: Iterator[bytes] = iter(())
                if not is_listing:
                    contents = read_verified(store, prefix, stored)
                consume(location, file, contents)
                # The checksum is verified at the end, so read whatever `consume` has left.
                for _ in contents:
                    pass
        except StoreError as error:
            if not isinstance(error, ObjectLost):
                failures.append(error)
            return error
        return is_truncated

    gaps = Gaps()
    map_instances = map if url.startswith(FILE_SCHEME) else _POOL.map
    for begin in range(0, len(location.numbers), _BATCH):
        numbers = location.numbers[begin : begin + _BATCH]
        for number, outcome in zip(numbers, map_instances(read, numbers), strict=True):
            if isinstance(outcome, ObjectLost):
                gaps.add([number], f"in {url}, {outcome}", is_lost=location.is_decided)
            elif isinstance(outcome, StoreError):
                gaps.add([number], f"cannot read the result store {url}: {outcome}")
                gaps.is_transient |= not outcome.is_permanent
            elif outcome:
                gaps.add_truncated(number)
    return gaps


def _check_covered(pattern: str, manifest: Manifest) -> None:
    """Raise StoreError if the task may have written matching files that were not stored."""
    if manifest.outputs and not is_within_outputs(pattern, [*manifest.outputs, "stdout", "stderr"]):
        reason = f"{pattern} is not among the job's outputs ({', '.join(manifest.outputs):.200})"
        raise StoreError(f"{reason}, and only those are stored", is_permanent=True)


def copy_rest(
    job: JobRow, location: Location, path: str, position: int, write: Callable[[bytes], object]
) -> str | None:
    """Write the stored stdout or stderr of one instance from a position on. Return any error."""
    errors: list[str] = []

    def consume(_location: Location, file: JobFile, contents: Iterator[bytes]) -> None:
        # `position` counts from the start of the output, of which the store may lack a prefix.
        skip = position - file.dropped
        if skip < 0:
            errors.append(TRUNCATED)
        for chunk in contents:
            write(chunk[max(0, skip) :])
            skip -= len(chunk)

    gaps = read_from_store(job, location, path, consume, is_listing=False)
    # Truncation matters only if it reaches beyond `position`, which `consume` has checked.
    gaps.by_reason.pop(TRUNCATED, None)
    return next(iter([*gaps.by_reason, *errors]), None)


def find_lost(found: JobLocations) -> set[int]:
    """Return the instances with a missing or corrupt object. This reads all stored results."""
    stored = (location for location in found.locations if location.is_stored)
    gaps = (
        read_from_store(found.job, location, "*", lambda *_: None, is_listing=False)
        for location in stored
    )
    return {number for location_gaps in gaps for number in location_gaps.lost}
