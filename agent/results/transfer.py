"""Checks the outputs of one attempt, and copies its results to a store. The calls block."""

import hashlib
import os
import posixpath
import threading
import time
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from agent.results.access import check_listed, is_listed
from agent.results.directory import DirectoryWriter
from agent.sandbox.job_files import read_results
from agent.sandbox.log_rotation import NAMES
from trimast.model.jobs.patterns import matches_output
from trimast.model.jobs.results import ResultPlan
from trimast.net.result_store import (
    FILE_SCHEME,
    MANIFEST_SUFFIX,
    Bucket,
    Manifest,
    StoredFile,
    StoreError,
    encode_manifest,
    open_bucket,
)

FILES_MAX: Final = 100_000
_NO_UID: Final = -1


class Transfer:
    """The results of one attempt on their way to a store.

    Args:
        stores: The agent's `result_stores`.
        rotation: The lock of the log rotation.

    Attributes:
        missing: The patterns of `outputs` that match no file, once that is known.
        progress_s: The monotonic time at which a try last got further than all before it.
        is_abandoned: Set by the event loop, to stop the thread.
    """

    def __init__(
        self, plan: ResultPlan, sandbox: Path, stores: Sequence[str], rotation: threading.Lock
    ) -> None:
        self.missing: tuple[str, ...] = ()
        self.progress_s = 0.0
        self.is_abandoned = False
        self._plan = plan
        self._sandbox = sandbox
        self._stores = stores
        self._rotation = rotation
        self._stored: dict[str, StoredFile] = {}
        self._position = self._furthest = 0
        self._read_error: StoreError | None = None

    @property
    def stored_bytes(self) -> int:
        return sum(each.size for each in self._stored.values())

    def run(self) -> None:
        """Make one try. Raises StoreError."""
        plan = self._plan
        if plan.outputs:
            with closing(self._read()) as files:
                links = {fields["path"]: fields.get("link", "") for fields, _ in files}
            self.missing = find_missing(plan.outputs, links)
        if not plan.store:
            return
        if not plan.is_default_store:
            check_listed(plan.store, self._stores)
        if not plan.store.startswith(FILE_SCHEME):
            self._copy(open_bucket(plan.store))
            return
        self._stored.clear()  # After a failed fsync, nothing is certain.
        root, owner = plan.store.removeprefix(FILE_SCHEME), plan.prefix.partition("/")[0]
        with closing(DirectoryWriter(root, owner, self._find_task_uid())) as directory:
            self._copy(directory)
            directory.sync()

    def _find_task_uid(self) -> int | None:
        """Return the uid whose rights limit the upload, or None if those of the agent apply."""
        if self._plan.is_default_store or is_listed(self._plan.store, self._stores):
            return None
        if self._plan.has_image:
            return _NO_UID  # A container has no rights to the files of its host.
        try:
            uid = os.lstat(self._sandbox).st_uid
        except OSError as error:
            raise _unreadable(error) from None
        return None if uid == os.geteuid() else uid

    def _copy(self, store: Bucket | DirectoryWriter) -> None:
        prefix, self._position, self._read_error = self._plan.prefix, 0, None
        with closing(self._read()) as files:
            for fields, contents in files:
                path, size = fields["path"], fields.get("size", 0)
                if path in self._stored:
                    self._position += size + 1
                    continue
                digest = hashlib.sha256()
                if "link" not in fields and (size or path not in NAMES):
                    try:
                        store.write(f"{prefix}/{path}", size, self._track(contents, digest))
                    except Exception as error:  # obstore wraps the exceptions of an iterator.
                        raise self._read_error or error from None
                self._advance(1)
                mode = 0o755 if fields.get("is_executable") else 0o644
                dropped, link = fields.get("dropped", 0), fields.get("link", "")
                self._stored[path] = StoredFile(path, size, digest.hexdigest(), mode, dropped, link)
        manifest = encode_manifest(prefix, Manifest([*self._stored.values()], self._plan.outputs))
        store.write(prefix + MANIFEST_SUFFIX, len(manifest), [manifest])

    def _read(self) -> Generator[tuple[Mapping[str, Any], Iterable[bytes]], None, None]:
        files = read_results(self._sandbox, "*", self._rotation, self._plan.outputs)
        try:
            for count, file in enumerate(files):
                self._check_abandoned()
                if count == FILES_MAX and self._plan.store:
                    raise StoreError(
                        f"the task has written more than {FILES_MAX:,} files; name fewer with "
                        "--outputs, or put them into an archive",
                        is_permanent=True,
                    )
                yield file
        except OSError as error:
            raise _unreadable(error) from None
        finally:
            files.close()

    def _track(self, contents: Iterable[bytes], digest: "hashlib._Hash") -> Iterator[bytes]:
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
            self._furthest, self.progress_s = self._position, time.monotonic()

    def _check_abandoned(self) -> None:
        if self.is_abandoned:
            raise StoreError("the upload was abandoned")


def _unreadable(error: OSError) -> StoreError:
    reason = str(error.strerror or error).lower()
    return StoreError(f"a file in the sandbox cannot be read: {reason}", is_permanent=True)


def find_missing(outputs: Iterable[str], links: dict[str, str]) -> tuple[str, ...]:
    """Return the patterns that match no file. A link counts only if it leads to a result.

    Args:
        links: The path of each result, with the target of a link, or "" for a regular file.
    """
    regular = {path for path, link in links.items() if not link}

    def has_contents(path: str) -> bool:
        target = posixpath.normpath(posixpath.join(posixpath.dirname(path), links[path]))
        return bool(regular & {path, target}) or any(e.startswith(f"{target}/") for e in regular)

    def is_written(pattern: str) -> bool:
        return any(matches_output(path, pattern) and has_contents(path) for path in links)

    return tuple(pattern for pattern in outputs if not is_written(pattern))
