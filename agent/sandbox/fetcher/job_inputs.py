"""Downloads objects and the results of dependencies. The calls block."""

import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from msgspec import Struct

from trimast.agent.sandbox.fetcher.input_spool import SpoolEntry, SpoolWriter
from trimast.agent.sandbox.fetcher.settings import FetchFailed, Unavailable
from trimast.agent.sandbox.fetcher.transfer import CheckedWriter, StopFlag, check_length
from trimast.model.jobs.results import (
    BUCKET_SCHEMES,
    Holder,
    InputSource,
    JobInput,
    owner_directory,
    owners_in,
)
from trimast.net.client.http_peer import HasContext, HttpPeer
from trimast.output.agent_client import AgentClient, StreamedResponse
from trimast.output.errors import ReadError
from trimast.output.protocol import PEER_PREFIX, Attempts, FileHeader, FileQuery
from trimast.output.reader import OtherHolder, Reader
from trimast.stores.confined_store import open_confined
from trimast.stores.errors import NotVisibleYet, ObjectLost, StoreError
from trimast.stores.mount_cache import allow_for_cache
from trimast.stores.result_store import FILE_SCHEME, StoredFile, read_verified, stream_manifest

_THREADS: Final = 8
_BATCH_SIZE: Final = 256
AGENT_TIMEOUT_S: Final = 30.0
_TOP: Final = StoredFile("", mode=stat.S_IFDIR | 0o755)
"""The directory of an instance, which exists even if that has no results."""


def classify_store_error(error: StoreError) -> FetchFailed:
    """Return the error that fails a start, or that makes it wait."""
    if error.is_permanent:
        return FetchFailed(str(error))
    return Unavailable(str(error))


def validate_mounted(store: str, prefix: str) -> str | None:
    """Return an error if a store has no job of the owner of a prefix, like a bare mount point.

    A file is lost only if this passes before and after the read, since mounts come and go.
    """
    if not store.startswith(FILE_SCHEME):
        return None
    owner_directory = prefix.partition("/")[0]
    path = f"{store.removeprefix(FILE_SCHEME)}/{owner_directory}"
    try:
        with os.scandir(path) as entries:
            # The probe of a store creates the owner's directory, and hidden files in it.
            has_jobs = any(not entry.name.startswith(".") for entry in entries)
    except FileNotFoundError:
        has_jobs = False
    except OSError:
        return None  # The error of the store says more.
    if has_jobs:
        return None
    return f"{path} is missing or empty here; mount it"


def download_object(url: str, key: str, writer: CheckedWriter, stop: StopFlag) -> None:
    """Copy one object. Raises FetchFailed, OSError, Stopped."""
    try:
        for chunk in open_confined(url).read(key):
            stop.check()
            writer.write(chunk)
    except StoreError as observed:
        error = allow_for_cache(observed, url, key)
        if isinstance(error, ObjectLost):
            raise FetchFailed("there is no such file") from None
        raise classify_store_error(error) from None
    writer.check()


def split_input(wanted: JobInput) -> dict[range, str]:
    """Return the instances that are downloaded together, each with a name for their results.

    Raises FetchFailed if the input is incomplete.
    """
    if wanted.is_pending:
        raise Unavailable(wanted.error)
    if wanted.error:
        raise FetchFailed(wanted.error)
    attempts = dict(enumerate(wanted.attempts))
    for source in wanted.sources:
        attempts |= dict.fromkeys(source.numbers, source.attempt)
    job = f"{wanted.job}\n{wanted.index}\n{wanted.store}\n{wanted.prefix}"
    parts: dict[range, str] = {}
    for first in range(0, len(attempts), _BATCH_SIZE):
        numbers = range(first, min(first + _BATCH_SIZE, len(attempts)))
        parts[numbers] = f"{job}\n{first}\n{[attempts[number] for number in numbers]}"
    return parts


class InputDownload(Struct, frozen=True):
    """Copies the results of some instances of a job to a spool.

    Attributes:
        bytes_max: The limit for each file.
        scratch: A directory for temporary files.
        identity: The certificate of this agent, if it has one.
        agent_id: The id of this agent, which is asked first for what it holds.
    """

    wanted: JobInput
    numbers: range
    spool: SpoolWriter
    stop: StopFlag
    bytes_max: int
    scratch: Path
    identity: HasContext | None = None
    agent_id: str = ""

    def run(self) -> None:
        """Make one try. Raises FetchFailed, OSError, Stopped."""
        wanted = self.wanted
        pool = ThreadPoolExecutor(_THREADS, thread_name_prefix="input")
        try:
            if wanted.attempts:
                list(pool.map(self._copy_from_store, self.numbers))
            list(pool.map(self._copy_from_agent, wanted.sources))
        finally:
            pool.shutdown(cancel_futures=True)

    @property
    def _remedy(self) -> str:
        return f"run: trimast job retry --lost {self.wanted.job}"

    def _copy_from_store(self, number: int) -> None:
        self.stop.check()
        wanted = self.wanted
        prefix = f"{wanted.prefix}/{number}/{wanted.attempts[number]}"
        # The store may be unmounted during the batch, and be back just after the read has failed.
        earlier_reason = validate_mounted(wanted.store, wanted.prefix)
        try:
            store = open_confined(wanted.store)
            for file in stream_manifest(store, prefix, self.scratch):
                self._write(number, file, read_verified(store, prefix, file))
            self._write(number, _TOP, ())
        except StoreError as observed:
            error = allow_for_cache(observed, wanted.store, prefix)
            reason = earlier_reason or validate_mounted(wanted.store, wanted.prefix)
            if reason and not isinstance(error, NotVisibleYet):
                raise Unavailable(f"{reason}, or {self._remedy}") from None
            if isinstance(error, ObjectLost):
                message = f"instance {number}: in {wanted.store}, {error}; {self._remedy}"
                raise FetchFailed(message) from None
            raise classify_store_error(error).within(f"cannot read {wanted.store}") from None

    def _copy_from_agent(self, source: InputSource) -> None:
        self.stop.check()
        numbers = [number for number in source.numbers if number in self.numbers]
        if not numbers:
            return

        def write(entry: FileHeader, chunks: Iterator[bytes]) -> None:
            mode = entry.mode
            if mode is None:
                mode = 0o755 if entry.is_executable else 0o644
            if entry.is_directory:
                mode |= stat.S_IFDIR
            file = StoredFile(entry.path, entry.size, "", mode, entry.dropped, entry.link)
            self._write(entry.number, file, chunks)

        holders = sorted(source.holders, key=lambda holder: holder.agent_id != self.agent_id)
        first, *others = (OtherHolder(self._connect(holder), holder.agent_id) for holder in holders)
        reader = Reader(
            agent=first.agent,
            agent_id=first.agent_id,
            other_holders=tuple(others),
            is_empty=source.is_empty,
            attempts=Attempts(self.wanted.job, self.wanted.index, numbers, source.attempt),
            has_output=True,
        )
        errors = reader.read_files(FileQuery("*", has_directories=True), write)
        if errors:
            number = min(errors)
            raise self._classify_read_error(source, errors[number]).within(f"instance {number}")
        for number in numbers:
            self._write(number, _TOP, ())

    def _connect(self, holder: Holder) -> AgentClient | None:
        if not holder.address:
            return None  # It was removed, and the results are empty.
        client_type = AgentClient if self.identity is None else PeerClient
        peer = HttpPeer(holder.address, self.identity, key=holder.key)
        return client_type(peer, timeout_s=AGENT_TIMEOUT_S)

    def _classify_read_error(self, source: InputSource, error: ReadError) -> FetchFailed:
        if error.is_transient:
            return Unavailable(f"{error}; if {source.agent_id} is gone for good, {self._remedy}")
        if error.is_lost:
            return FetchFailed(f"{error}; {self._remedy}")
        return FetchFailed(f"cannot read from {source.agent_id}: {error}")

    def _write(self, number: int, file: StoredFile, chunks: Iterable[bytes]) -> None:
        self.stop.check()
        try:
            if file.dropped:
                raise FetchFailed(f"{file.path} was truncated; write long output to another file")
            check_length(file.size, self.bytes_max)
        except FetchFailed as error:
            raise error.within(f"instance {number}") from None
        mode = file.mode | stat.S_IFLNK if file.link else file.mode
        entry = SpoolEntry(number, os.fsencode(file.path), mode, file.size, os.fsencode(file.link))
        self.spool.add(entry, self._check_stop(chunks))

    def _check_stop(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        for chunk in chunks:
            self.stop.check()
            yield chunk


class PeerClient(AgentClient):
    """The client of an agent whose certificate is accepted only by the route for peers."""

    @contextmanager
    def open(self, path: str, /, **query: object) -> Iterator[StreamedResponse]:
        with super().open(PEER_PREFIX + path, **query) as response:
            yield response


def find_listed(url: str, stores: Sequence[str]) -> str | None:
    """Return the innermost of the stores that contains the URL, or None."""
    containing = (store for store in stores if f"{url}/".startswith(f"{store}/"))
    return max(containing, key=len, default=None)


def locate_object(source: str, owner: str, stores: Sequence[str]) -> tuple[str, str] | None:
    """Return the store and key of a URI that is in a bucket or among the owner's results.

    Raises:
        StoreError: The owner must not read it.
    """
    if source.startswith("/"):
        scheme = "file"
    else:
        scheme = source.partition(":")[0].lower()
    if scheme == "file":
        if source.startswith("/"):
            path = source
        else:
            path = unquote(urlsplit(source).path)
        parts = [part for part in path.split("/") if part not in ("", ".")]
    elif scheme in BUCKET_SCHEMES:
        parts = source.partition("://")[2].split("/")
    else:
        return None
    owners = owners_in(parts)
    own_directory = owner_directory(owner)
    if scheme == "file" and not owners:
        return None
    if not parts[1:] or any(map(_is_ambiguous, parts)):
        message = "a part of its path is empty, ends with a dot or has a backslash"
        raise StoreError(message, is_permanent=True)
    if owners - {own_directory}:
        raise StoreError("it is a result of another user", is_permanent=True)
    if scheme != "file":
        check_listed(f"{scheme}://{'/'.join(parts)}", stores)
        return f"{scheme}://{parts[0]}", "/".join(parts[1:])
    at = next(n for n in range(len(parts)) if owners_in(parts[n : n + 2]))
    return f"{FILE_SCHEME}/{'/'.join(parts[:at])}", "/".join(parts[at:])


def _is_ambiguous(part: str) -> bool:
    # Azure ignores a final dot, and takes a backslash for a slash.
    return not part or part.endswith(".") or "\\" in part or "\0" in part


def check_listed(url: str, stores: Sequence[str]) -> None:
    """Raise StoreError if the operator has listed stores, and none of them contains the URL."""
    if stores and find_listed(url, stores) is None:
        message = f"this agent uses only the stores in its --result-stores: {', '.join(stores)}"
        raise StoreError(message, is_permanent=True)
