"""Checks the outputs of one attempt, and copies its results to a store. The calls block."""

import hashlib
import json
import os
import posixpath
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from functools import cache
from pathlib import Path
from typing import Any, Final

from trimast.agent.results.access import find_destination
from trimast.agent.results.directory import Destination, DirectoryWriter
from trimast.agent.sandbox.contents import is_result_file_checked
from trimast.agent.sandbox.fetcher.job_inputs import check_listed
from trimast.agent.sandbox.file_set import FileSet
from trimast.agent.sandbox.output_files import ResultFile, read_results
from trimast.model.jobs.patterns import matches_output
from trimast.model.jobs.results import ResultPlan
from trimast.output.protocol import STREAMS
from trimast.stores.errors import StoreError
from trimast.stores.result_store import (
    FILE_SCHEME,
    MANIFEST_SUFFIX,
    Bucket,
    ManifestBuilder,
    StoredFile,
    open_bucket,
)

FILES_MAX: Final = 100_000
PATH_BYTES_MAX: Final = 16 * 1024 * 1024
"""The total length of the paths and link targets in a manifest, which is built in memory."""
SMALL_ENTRIES_MAX: Final = 32
SMALL_BYTES_MAX: Final = 256 * 1024
"""With more files or bytes than these, an attempt would delay the others in a batch."""


class Transfer:
    """The results of one attempt on their way to a store.

    Args:
        stores: The agent's `result_stores`.
        rotation: The lock of the log rotation.
        account: The Unix account to which the job's owner is mapped, or "".
        bytes_max: The disk limit of the task, or None.
        files: The results of a member of a range, which are no longer in the sandbox.

    Attributes:
        missing: The patterns of `outputs` that match no file, once that is known.
        progress_s: The monotonic time at which a try last got further than all before it.
        is_abandoned: Set by the event loop, to stop the thread.
    """

    def __init__(
        self,
        plan: ResultPlan,
        sandbox: Path,
        stores: Sequence[str],
        rotation: threading.Lock,
        *,
        account: str = "",
        bytes_max: int | None = None,
        files: Sequence[ResultFile] | None = None,
    ) -> None:
        self.missing: tuple[str, ...] = ()
        self.progress_s = 0.0
        self.is_abandoned = False
        self._plan = plan
        self._account = account
        self._bytes_max = bytes_max
        self._files = files
        self._sandbox = sandbox
        self._stores = stores
        self._rotation = rotation
        self._stored = FileSet()
        self._manifest = ManifestBuilder(plan.prefix, plan.outputs)
        self._position = self._furthest = 0
        self._read_error: StoreError | None = None

    @property
    def stored_bytes(self) -> int:
        return self._manifest.file_bytes

    def run(self) -> None:
        """Make one try. Raises StoreError."""
        plan = self._plan
        if plan.outputs:
            self._check_outputs(self._read)
        if not plan.store:
            return
        if not plan.is_default_store:
            check_listed(plan.store, self._stores)
        with closing(self._read()) as files:
            if not plan.store.startswith(FILE_SCHEME):
                self._copy(files, open_bucket(plan.store))
                return
            # After a failed fsync, nothing is certain.
            self._stored = FileSet()
            self._manifest = ManifestBuilder(plan.prefix, plan.outputs)
            with closing(DirectoryWriter(self._find_destination())) as directory:
                self._copy(files, directory)
                directory.sync()

    def write_if_small(
        self, open_directory: Callable[[Destination], DirectoryWriter]
    ) -> DirectoryWriter | None:
        """Write small results to a local directory, and return it unsynced. Raises StoreError."""
        if not self._plan.is_default_store:
            check_listed(self._plan.store, self._stores)
        directory = open_directory(self._find_destination())
        if not directory.syncs_whole:
            return None  # Each file needs an fsync, and those are faster in parallel.
        with closing(self._read(SMALL_ENTRIES_MAX)) as files:
            small: list[ResultFile] = []
            size = 0
            for fields, contents in files:
                size += fields.get("size", 0)
                if size > SMALL_BYTES_MAX:
                    return None
                try:
                    small.append((fields, [*contents]))
                except OSError as error:
                    raise _unreadable(error) from None
        self._check_outputs(lambda: small)
        self._copy(small, directory)
        return directory

    def _check_outputs(self, read: Callable[[], Iterable[ResultFile]]) -> None:
        outputs = self._plan.outputs

        def list_files() -> Iterator[tuple[str, str]]:
            for fields, _ in read():
                yield fields["path"], fields.get("link", "")

        try:
            self.missing = find_missing(outputs, list_files)
        except OSError as error:
            raise _unreadable(error) from None

    def _find_destination(self) -> Destination:
        try:
            task_uid = os.lstat(self._sandbox).st_uid
        except OSError as error:
            raise _unreadable(error) from None
        return find_destination(self._plan, self._stores, account=self._account, task_uid=task_uid)

    def _check_size(self, total_bytes: int) -> None:
        """Raise StoreError above the limit. Holes and hard links are free only in the sandbox."""
        if self._plan.store and self._bytes_max is not None and total_bytes > self._bytes_max:
            raise StoreError(
                f"they exceed the task's disk limit of {self._bytes_max} bytes; request more with "
                "--resources disk:MIB, or name fewer files with --outputs",
                is_permanent=True,
            )

    def _copy(self, files: Iterable[ResultFile], store: Bucket | DirectoryWriter) -> None:
        prefix = self._plan.prefix
        self._position = 0
        self._read_error = None
        for fields, contents in files:
            path = fields["path"]
            size = fields.get("size", 0)
            if "is_directory" in fields:
                self._manifest.add_directory(path, fields["mode"])
                continue
            if path in self._stored:
                self._position += size + 1
                continue
            digest = hashlib.sha256()
            if "link" not in fields and (size or path not in STREAMS):
                try:
                    store.write(f"{prefix}/{path}", size, self._track(contents, digest))
                except Exception as error:  # obstore wraps the exceptions of an iterator.
                    raise self._read_error or error from None
            self._advance(1)
            mode = fields.get("mode", 0o644)
            dropped = fields.get("dropped", 0)
            link = fields.get("link", "")
            file = StoredFile(
                path=path,
                size=size,
                sha256=digest.hexdigest(),
                mode=mode,
                dropped=dropped,
                link=link,
            )
            self._manifest.add(file)
            self._stored.add(path)
        try:
            is_checked = bool(self._plan.outputs) and is_result_file_checked(self._sandbox)
        except OSError as error:
            raise _unreadable(error) from None
        manifest_bytes, chunks = self._manifest.encode(is_result_file_checked=is_checked)
        store.write(prefix + MANIFEST_SUFFIX, manifest_bytes, chunks)

    def _list_files(self, entries_max: int | None) -> Generator[ResultFile]:
        if self._files is not None:
            yield from self._files
            return
        outputs = self._plan.outputs
        yield from read_results(
            self._sandbox, "*", self._rotation, outputs, entries_max, has_directories=True
        )

    def _read(self, entries_max: int | None = None) -> Generator[ResultFile]:
        """Yield the results. A directory that its contents imply is left out."""
        files = self._list_files(entries_max)
        previous = ""
        count = 0
        total_bytes = 0
        path_bytes = 0
        try:
            for file in files:
                fields: Mapping[str, Any] = file[0]
                # A directory directly follows its contents.
                is_implied = (
                    previous.startswith(f"{fields['path']}/") and fields.get("mode") == 0o755
                )
                previous = fields["path"]
                if is_implied:
                    continue
                count += 1
                total_bytes += fields.get("size", 0)
                self._check_size(total_bytes)
                self._check_abandoned()
                if count > FILES_MAX and self._plan.store:
                    raise StoreError(
                        f"the task has written more than {FILES_MAX:,} files; name fewer with "
                        "--outputs, or put them into an archive",
                        is_permanent=True,
                    )
                path_bytes += len(json.dumps(fields["path"] + fields.get("link", "")))
                if path_bytes > PATH_BYTES_MAX and self._plan.store:
                    raise StoreError(
                        f"the paths of the task's files have more than {PATH_BYTES_MAX:,} bytes in "
                        "total; name fewer with --outputs, or put them into an archive",
                        is_permanent=True,
                    )
                yield file
        except OSError as error:
            raise _unreadable(error) from None
        finally:
            files.close()

    def _track(self, contents: Iterable[bytes], digest: hashlib._Hash) -> Iterator[bytes]:
        try:
            for chunk in contents:
                self._check_abandoned()
                digest.update(chunk)
                self._advance(len(chunk))
                yield chunk
        except OSError as error:
            self._read_error = _unreadable(error)
            raise self._read_error from None

    def _advance(self, steps: int) -> None:
        """Count bytes and files. Repeating what an earlier try has sent is no progress."""
        self._position += steps
        if self._position > self._furthest:
            self._furthest = self._position
            self.progress_s = time.monotonic()

    def _check_abandoned(self) -> None:
        if self.is_abandoned:
            raise StoreError("the upload was abandoned")


def store_batch(transfers: Iterable[Transfer]) -> set[Transfer]:
    """Store small results in a local directory with one sync, and return those that are durable.

    The others need `Transfer.run`, which also reports their errors.
    """
    written: dict[DirectoryWriter, list[Transfer]] = {}
    stored: set[Transfer] = set()
    with ExitStack() as stack:

        @cache
        def open_directory(destination: Destination) -> DirectoryWriter:
            return stack.enter_context(closing(DirectoryWriter(destination)))

        for transfer in transfers:
            with suppress(StoreError):
                if directory := transfer.write_if_small(open_directory):
                    written.setdefault(directory, []).append(transfer)
        for directory, its_transfers in written.items():
            with suppress(StoreError):
                directory.sync()
                stored.update(its_transfers)
    return stored


def _unreadable(error: OSError) -> StoreError:
    reason = str(error.strerror or error).lower()
    return StoreError(f"a file in the sandbox cannot be read: {reason}", is_permanent=True)


def find_missing(
    outputs: Iterable[str], list_results: Callable[[], Iterable[tuple[str, str]]]
) -> tuple[str, ...]:
    """Return the patterns that match no file. A link counts only if it leads to a result.

    Args:
        list_results: Yields the path of each result, with the target of a link or "".

    Raises OSError.
    """
    missing = list(outputs)
    targets = FileSet()
    for path, link in list_results():
        for pattern in [pattern for pattern in missing if matches_output(path, pattern)]:
            if link:
                target = posixpath.normpath(posixpath.join(posixpath.dirname(path), link))
                targets.add(f"{pattern}\0{target}")
            else:
                missing.remove(pattern)
    if missing and targets.count:
        for path, link in list_results():
            ancestor = path
            while ancestor and not link:
                missing = [
                    pattern for pattern in missing if f"{pattern}\0{ancestor}" not in targets
                ]
                ancestor = posixpath.dirname(ancestor)
    return tuple(missing)
