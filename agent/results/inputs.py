"""Downloads objects and the results of dependencies into a sandbox. The calls block."""

import os
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Final

from trimast.agent.sandbox.fetcher.sandbox_tree import SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed, Unavailable
from trimast.agent.sandbox.fetcher.transfer import CheckedWriter, StopFlag
from trimast.model.jobs.results import INPUTS_DIRECTORY, JobInput
from trimast.stores.confined_store import open_confined
from trimast.stores.errors import ObjectLost, StoreError
from trimast.stores.result_store import FILE_SCHEME, StoredFile, read_manifest, read_verified

_THREADS: Final = 8


def classify_store_error(error: StoreError) -> FetchFailed:
    """Return the error that fails a start, or that makes it wait."""
    if error.is_permanent:
        return FetchFailed(str(error))
    return Unavailable(str(error))


def download_object(url: str, key: str, writer: CheckedWriter, stop: StopFlag) -> None:
    """Copy one object. Raises FetchFailed, OSError, Stopped."""
    try:
        for chunk in open_confined(url).read(key):
            stop.check()
            writer.write(chunk)
    except ObjectLost:
        raise FetchFailed("there is no such file") from None
    except StoreError as error:
        raise classify_store_error(error) from None
    writer.check()


@dataclass(frozen=True, slots=True)
class InputDownload:
    """Copies all results of a job to `inputs/JOB/NUMBER/`.

    Attributes:
        bytes_max: The limit for each file.
        copied: The size of each instance that is complete. A later try skips these instances.
    """

    wanted: JobInput
    tree: SandboxTree
    stop: StopFlag
    bytes_max: int
    copied: dict[int, int] = field(default_factory=dict)

    def run(self) -> None:
        """Make one try. Raises FetchFailed, OSError, Stopped."""
        wanted = self.wanted
        if wanted.error:
            raise FetchFailed(wanted.error)
        self.tree.directory(f"{INPUTS_DIRECTORY}/{wanted.job}")
        pool = ThreadPoolExecutor(_THREADS, thread_name_prefix="input")
        try:
            list(pool.map(self._copy_from_store, self._select_missing(range(len(wanted.attempts)))))
        finally:
            pool.shutdown(cancel_futures=True)

    @property
    def _remedy(self) -> str:
        return f"run: trimast job retry --lost {self.wanted.job}"

    def _select_missing(self, numbers: Iterable[int]) -> list[int]:
        return [number for number in numbers if number not in self.copied]

    def _directory_of(self, number: int) -> str:
        return f"{INPUTS_DIRECTORY}/{self.wanted.job}/{number}"

    def _copy_from_store(self, number: int) -> None:
        self.stop.check()
        wanted = self.wanted
        prefix = f"{wanted.prefix}/{number}/{wanted.attempts[number]}"
        try:
            store = open_confined(wanted.store)
            files = read_manifest(store, prefix).files
            self.tree.directory(self._directory_of(number))
            for file in files:
                self._write(number, file, read_verified(store, prefix, file))
        except StoreError as error:
            self._check_mounted()
            if isinstance(error, ObjectLost):
                message = f"instance {number}: in {wanted.store}, {error}; {self._remedy}"
                raise FetchFailed(message) from None
            raise classify_store_error(error).within(f"cannot read {wanted.store}") from None
        self.copied[number] = sum(file.size for file in files)

    def _check_mounted(self) -> None:
        """Raise Unavailable if a store lacks the owner's directory, like a bare mount point."""
        store = self.wanted.store
        if not store.startswith(FILE_SCHEME):
            return
        owner_directory = self.wanted.prefix.partition("/")[0]
        path = f"{store.removeprefix(FILE_SCHEME)}/{owner_directory}"
        try:
            os.lstat(path)
        except FileNotFoundError:
            message = f"{path} does not exist on this machine; mount it, or {self._remedy}"
            raise Unavailable(message) from None
        except OSError:
            pass  # The error of the store says more.

    def _write(self, number: int, file: StoredFile, chunks: Iterable[bytes]) -> None:
        self.stop.check()
        path = f"{self._directory_of(number)}/{file.path}"
        try:
            if file.link:
                self.tree.symlink(path, file.link)
            elif file.dropped:
                raise FetchFailed(f"{file.path} was truncated; write long output to another file")
            else:
                self._write_regular(path, file.mode, chunks)
        except FetchFailed as error:
            raise error.within(f"instance {number}") from None

    def _write_regular(self, path: str, mode: int, chunks: Iterable[bytes]) -> None:
        descriptor = self.tree.file(path, mode)
        try:
            writer = CheckedWriter(descriptor, bytes_max=self.bytes_max, checksum=None)
            for chunk in chunks:
                self.stop.check()
                writer.write(chunk)
        finally:
            os.close(descriptor)
