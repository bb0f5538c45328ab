"""Reads the results of a job from its store, verified against their manifests."""

import logging
import math
import stat
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import copy_context
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any, Final

from trimast.model.backoff import exponential_delay_ms
from trimast.model.jobs.patterns import is_within_outputs, unescape_pattern
from trimast.output.errors import HiddenByCache, ReadError
from trimast.output.protocol import STREAMS, WHOLE, File, FileHeader, FileQuery, FileRange
from trimast.stores.errors import NotStored, NotVisibleYet, ObjectLost, StoreError
from trimast.stores.mount_cache import allow_for_cache
from trimast.stores.result_store import (
    FILE_SCHEME,
    Manifest,
    StoredFile,
    StoreReader,
    find_file,
    list_stored,
    open_store,
    read_manifest,
    read_verified,
)

REQUESTS_MAX: Final = 32
_POOL: Final = ThreadPoolExecutor(REQUESTS_MAX, thread_name_prefix="store")
"""One pool for all readers, so that the number of requests does not grow with the agents."""
_BATCH: Final = 1_000
_FIRST_POLL_MS: Final = 100
_LONGEST_POLL_MS: Final = 10_000
_log: Final = logging.getLogger("trimast")


@dataclass(frozen=True)
class StoredJob:
    """The directory of a job in a store. Methods and contents raise ReadError.

    Attributes:
        url: The URL of the store.
        prefix: The directory of the job, relative to the store.
        known_since_s: The monotonic time at which this process knew that the attempts are stored.
    """

    url: str
    prefix: str
    known_since_s: float = field(default=math.inf, kw_only=True)

    def read_files(
        self,
        numbers: Sequence[int],
        attempt: int,
        query: FileQuery,
        consume: Callable[[FileHeader, Iterator[bytes]], None],
    ) -> dict[int, ReadError]:
        """Pass the matching files to `consume`, and return the errors by instance."""
        errors = dict[int, ReadError]()
        outages = list[ReadError]()

        def read(number: int) -> None:
            if outages:  # Otherwise each instance would wait for the same timeout.
                errors[number] = outages[0]
                return
            try:
                for entry, contents in self._open_matching(number, attempt, query):
                    consume(entry, contents)
                    # The checksum is verified at the end, so read whatever `consume` has left.
                    for _ in contents:
                        pass
            except ReadError as error:
                errors[number] = error
                if not error.is_lost:
                    outages.append(error)

        context = copy_context()  # On a master, it names the user for whom the pool reads.

        def read_in_context(number: int) -> None:
            context.copy().run(read, number)

        map_instances = map if self.url.startswith(FILE_SCHEME) else _POOL.map
        for begin in range(0, len(numbers), _BATCH):
            list(map_instances(read_in_context, numbers[begin : begin + _BATCH]))
        return errors

    def open_file(self, number: int, attempt: int, path: str, part: FileRange) -> File:
        """Return the regular file at a path."""
        with self._store_errors(self._prefix_of(number, attempt)):
            store, prefix, manifest = self._open_attempt(number, attempt)
            file = find_file(manifest, path)
        if path not in STREAMS and part != WHOLE and part.offset is not None:
            # An offset in `./stdout` counts only the bytes that exist.
            part = part._replace(offset=part.offset + file.dropped)
        return _entry_of(number, attempt, file), self._read(store, prefix, file, part)

    def list_directory(self, number: int, attempt: int, path: str) -> list[dict[str, Any]]:
        """Return entries like those of an agent. A store keeps neither owners nor times."""
        with self._store_errors(self._prefix_of(number, attempt)):
            _, _, manifest = self._open_attempt(number, attempt)
            return [_describe(name, file) for name, file in list_stored(manifest, path).items()]

    def _open_store(self) -> StoreReader:
        """Open the store with the rights of this process. Raises StoreError."""
        return open_store(self.url)

    def _prefix_of(self, number: int, attempt: int) -> str:
        return f"{self.prefix}/{number}/{attempt}"

    def _open_attempt(self, number: int, attempt: int) -> tuple[StoreReader, str, Manifest]:
        store = self._open_store()
        prefix = self._prefix_of(number, attempt)
        return store, prefix, self._read_manifest(store, prefix)

    def _read_manifest(self, store: StoreReader, prefix: str) -> Manifest:
        return read_manifest(store, prefix)

    def _open_matching(self, number: int, attempt: int, query: FileQuery) -> Iterator[File]:
        with self._store_errors(self._prefix_of(number, attempt)):
            store, prefix, manifest = self._open_attempt(number, attempt)
            if not query.is_result:
                _check_covered(query.pattern, manifest)
        is_written = query.is_result and (manifest.is_result_file_checked or not manifest.outputs)
        directories = manifest.directories if query.has_directories else ()
        for file in (*manifest.files, *directories):
            if fnmatchcase(file.path, query.pattern):
                contents: Iterator[bytes] = iter(())
                if not query.is_listing:
                    contents = self._read(store, prefix, file, query.part)
                yield _entry_of(number, attempt, file)._replace(is_written=is_written), contents

    def _read(
        self, store: StoreReader, prefix: str, file: StoredFile, part: FileRange
    ) -> Iterator[bytes]:
        with self._store_errors(prefix):
            if part == WHOLE:
                yield from read_verified(store, prefix, file)
            elif part.length:
                yield self._read_range(store, prefix, file, part)

    def _read_range(
        self, store: StoreReader, prefix: str, file: StoredFile, part: FileRange
    ) -> bytes:
        return read_verified_range(store, prefix, file, part)

    @contextmanager
    def _store_errors(self, prefix: str) -> Iterator[None]:
        try:
            yield
        except StoreError as observed:
            error = allow_for_cache(observed, self.url, prefix, self.known_since_s)
            if isinstance(error, NotVisibleYet):
                raise HiddenByCache(f"in {self.url}, {error}") from None
            if isinstance(error, NotStored | ObjectLost):
                is_lost = isinstance(error, ObjectLost)
                raise ReadError(f"in {self.url}, {error}", is_lost=is_lost) from None
            message = f"cannot read the result store {self.url}: {error}"
            raise ReadError(message, 503, is_transient=not error.is_permanent) from None


def wait_for_cache(error: HiddenByCache, waits: int) -> None:
    """Sleep before the next try, after `waits` earlier ones. The first tells the user why."""
    if not waits:
        _log.warning("trimast: waiting: %s", error)
    delay_ms = exponential_delay_ms(waits, first_ms=_FIRST_POLL_MS, max_ms=_LONGEST_POLL_MS)
    time.sleep(delay_ms / 1000)


def read_verified_range(
    store: StoreReader, prefix: str, file: StoredFile, part: FileRange
) -> bytes:
    """Return a range of a file, whose checksum requires reading all of it. Raises StoreError."""
    begin, end = part.clip(file.size, file.dropped)
    data = bytearray()
    position = 0
    for chunk in read_verified(store, prefix, file):
        data += chunk[max(0, begin - position) : max(0, end - position)]
        position += len(chunk)
    return bytes(data)


def _check_covered(pattern: str, manifest: Manifest) -> None:
    """Raise StoreError if the task may have written matching files that were not stored."""
    name = unescape_pattern(pattern)
    if any(file.path == name for file in manifest.files):
        return
    if manifest.outputs and not is_within_outputs(pattern, [*manifest.outputs, *STREAMS]):
        reason = f"{pattern} is not among the job's outputs ({', '.join(manifest.outputs):.200})"
        raise StoreError(f"{reason}, and only those are stored", is_permanent=True)


def _entry_of(number: int, attempt: int, file: StoredFile) -> FileHeader:
    return FileHeader(
        number=number,
        attempt=attempt,
        fence=0,
        path=file.path,
        size=file.size,
        dropped=file.dropped,
        is_executable=bool(file.mode & stat.S_IXUSR),
        link=file.link,
        is_stored=True,
        mode=None if file.path in STREAMS else stat.S_IMODE(file.mode),
        is_directory=stat.S_ISDIR(file.mode),
    )


def _describe(name: str, file: StoredFile | None) -> dict[str, Any]:
    if file is None:
        mode = stat.S_IFDIR | 0o755
        size = 0
    else:
        file_type = stat.S_IFLNK if file.link else stat.S_IFREG
        mode = file_type | (file.mode & 0o777)
        size = file.size
    unknown = dict.fromkeys(("uid", "gid", "mtime"))
    return {"path": name, "mode": stat.filemode(mode), "size": size, **unknown}
