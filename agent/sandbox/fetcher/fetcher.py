"""Fetches the URIs of a task into its sandbox before the task starts."""

import asyncio
import os
import stat
import time
from collections.abc import AsyncIterator, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, suppress
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

import structlog
from msgspec import Struct, field

from trimast.agent.launcher.cgroups.interface import Bounds
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.fetcher.cache import FetchCache
from trimast.agent.sandbox.fetcher.download import Downloader
from trimast.agent.sandbox.fetcher.input_spool import SpoolWriter, unpack_spool
from trimast.agent.sandbox.fetcher.job_inputs import (
    InputDownload,
    download_object,
    locate_object,
    split_input,
)
from trimast.agent.sandbox.fetcher.metrics import FetchMetrics, FetchResult
from trimast.agent.sandbox.fetcher.sandbox_tree import Owner, SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed, FetchRules, classify_os_error
from trimast.agent.sandbox.fetcher.start_wait import NO_WAIT, StartWait
from trimast.agent.sandbox.fetcher.transfer import (
    CheckedWriter,
    StopFlag,
    copy,
    run_stoppable,
    try_clone,
)
from trimast.agent.sandbox.fetcher.unpacker import RunStep, Unpacker
from trimast.agent.sandbox.file_set import FileSet
from trimast.model.command import Uri, redact_uri
from trimast.model.jobs.names import name_of
from trimast.model.jobs.results import INPUTS_DIRECTORY, JobInput
from trimast.net.client.http_peer import HasContext
from trimast.net.grpc.content import ContentMissing
from trimast.process.fair_slots import FairSlots
from trimast.process.user_paths import open_below_root
from trimast.stores.errors import StoreError

log = structlog.get_logger()

_EXECUTABLE: Final = 0o755
_COPIES_TRIED_MAX: Final = 10


class _Fetch(Struct):
    """The downloads of one task, and what its tries have completed.

    Attributes:
        left_s: The time that remains for its URIs.
        created: The paths that its URIs have created.
        copied: The parts of its inputs that are complete.
    """

    sandbox: Path
    owner: Owner | None
    user: str
    wait: StartWait
    left_s: float
    bounds: Bounds | None
    fetched_uris: int = 0
    created: FileSet = field(default_factory=FileSet)
    copied: set[str] = field(default_factory=set)

    def count_completed(self) -> int:
        return self.fetched_uris + len(self.copied)


class Fetcher:
    """Fetches URIs, with a cache and a limit on concurrency.

    Args:
        directory: The directory for the cache, which `open` empties.
        content: Reads a file that the masters store; see `ContentReader.read`.
        run_step: Runs the process that unpacks a large archive.
        identity: The certificate with which this agent reads from others, if it has one.
        find_agent_id: Returns the id of this agent.
    """

    def __init__(
        self,
        directory: Path,
        rules: FetchRules,
        metrics: FetchMetrics,
        content: Callable[[str, set[str]], AsyncIterator[bytes]],
        *,
        run_step: RunStep,
        identity: HasContext | None = None,
        find_agent_id: Callable[[], str] = lambda: "",
    ) -> None:
        self._find_agent_id = find_agent_id
        self._identity = identity
        self._content = content
        self._rules = rules
        self._metrics = metrics
        self._cache = FetchCache(directory / "cache", rules.cache_bytes_max, metrics)
        # Each slot has a thread, so that no user waits for the archives of another.
        self._pool = ThreadPoolExecutor(rules.parallel_max, thread_name_prefix="fetch")
        self._downloader = Downloader(rules, self._pool)
        self._unpacker = Unpacker(self._cache.directory, rules, self._pool, run_step)
        self._slots = FairSlots("downloads", rules.parallel_max)

    def open(self) -> None:
        """Create the cache directory. Raises OSError."""
        self._cache.open()

    def list_cached(self) -> dict[str, Size]:
        """Return the size of each user's files in the cache."""
        return self._cache.list_sizes()

    def shrink_cache(self, amount_bytes: int) -> bool:
        """Free disk space; see `FetchCache.shrink`."""
        return self._cache.shrink(amount_bytes)

    async def close(self) -> None:
        """Release the threads. No `fetch` may be running."""
        self._pool.shutdown()

    async def fetch(
        self,
        uris: tuple[Uri, ...],
        sandbox: Path,
        owner: Owner | None,
        user: str = "",
        inputs: tuple[JobInput, ...] = (),
        *,
        wait: StartWait = NO_WAIT,
        bounds: Bounds | None = None,
    ) -> None:
        """Fetch the URIs in sequence. If the call is cancelled, files remain in the sandbox.

        Args:
            user: The cluster user of the task, who may fetch their own results but no others.
            inputs: The results of jobs to fetch, too.
            bounds: The limits of the task's cgroup, or None if it has none.

        Raises:
            FetchFailed: The message names the URI and the reason.
            NoSpace: The same, if the disk is full.
            Unavailable: The same, for a condition that has outlasted the patience of `wait`.
        """
        start_s = time.monotonic()
        result = FetchResult.GIVEN_UP
        fetch = _Fetch(
            sandbox, owner, user, wait, left_s=self._rules.timeout_ms / 1000, bounds=bounds
        )
        self._metrics.under_way.inc()
        try:
            await wait.retry(partial(self._fetch_rest, fetch, uris, inputs), fetch.count_completed)
            result = FetchResult.FETCHED
            self._metrics.seconds.observe(time.monotonic() - start_s)
        except FetchFailed:
            result = FetchResult.FAILED
            raise
        finally:
            self._metrics.under_way.dec()
            self._metrics.results.labels(result).inc()

    async def _fetch_rest(
        self, fetch: _Fetch, uris: tuple[Uri, ...], inputs: tuple[JobInput, ...]
    ) -> None:
        """Make one try. Between its tries, a task holds no slot that others could use."""
        async with self._slots.hold(fetch.user):
            for uri in uris[fetch.fetched_uris :]:
                await self._fetch_uri(fetch, uri)
                fetch.fetched_uris += 1
            for wanted in inputs:
                with fetch.wait.report_if_slow(f"the results of {wanted.job} are being copied"):
                    await self._fetch_input(fetch, wanted)

    async def _fetch_input(self, fetch: _Fetch, wanted: JobInput) -> None:
        """Copy the results of a job to `inputs/JOB/NUMBER/`, through the cache."""
        tree = SandboxTree(fetch.sandbox, fetch.owner)
        directory = f"{INPUTS_DIRECTORY}/{name_of(wanted.job)}"
        context = f"cannot fetch the results of {wanted.job}"
        try:
            async with asyncio.timeout(self._rules.timeout_ms / 1000):
                parts = split_input(wanted)
                tree.directory(directory)
                for numbers, key in parts.items():
                    if key not in fetch.copied:
                        fill = partial(self._download_input, wanted, numbers)
                        spool = await self._cache.get(fetch.user, key, fill)
                        await self._unpack_input(spool, tree, directory)
                        fetch.copied.add(key)
        except FetchFailed as error:
            raise error.within(context) from None
        except TimeoutError:
            reason = f"it took longer than {self._rules.timeout_ms} ms"
            raise FetchFailed(f"{context}: {reason}") from None
        except OSError as error:
            raise classify_os_error(error).within(context) from None
        finally:
            tree.close()

    async def _download_input(self, wanted: JobInput, numbers: range, target: int) -> None:
        download = InputDownload(
            wanted=wanted,
            numbers=numbers,
            spool=SpoolWriter(target),
            stop=StopFlag(),
            bytes_max=self._rules.bytes_max,
            scratch=self._cache.directory,
            identity=self._identity,
            agent_id=self._find_agent_id(),
        )
        await run_stoppable(self._pool, download.stop, download.run)
        self._metrics.bytes.inc(download.spool.size_bytes)

    async def _unpack_input(self, spool: int, tree: SandboxTree, directory: str) -> None:
        stop = StopFlag()
        try:
            await run_stoppable(
                self._pool, stop, partial(unpack_spool, spool, tree, directory, stop)
            )
        finally:
            os.close(spool)

    async def _fetch_uri(self, fetch: _Fetch, uri: Uri) -> None:
        tree = SandboxTree(fetch.sandbox, fetch.owner)
        tree.is_bundle = uri.is_stored
        tree.created_earlier = fetch.created
        context = f"cannot fetch {redact_uri(uri.value)}"
        try:
            if uri.is_stored:
                # The task is not to blame while the masters are away, so it has no timeout.
                await self._fetch(uri, tree, fetch)
            else:
                began_s = time.monotonic()
                async with asyncio.timeout(fetch.left_s):
                    await self._fetch(uri, tree, fetch)
                fetch.left_s -= time.monotonic() - began_s
            fetch.created.update(tree.created)
        except FetchFailed as error:
            raise error.within(context) from None
        except StoreError as error:
            raise FetchFailed(f"{context}: {error}") from None
        except TimeoutError:
            reason = f"fetching all URIs took longer than {self._rules.timeout_ms} ms"
            raise FetchFailed(f"{context}: {reason}") from None
        except OSError as error:
            raise classify_os_error(error).within(context) from None
        finally:
            tree.close()

    async def _fetch(self, uri: Uri, tree: SandboxTree, fetch: _Fetch) -> None:
        """Fetch one URI, and unpack it if it is an archive.

        Raises FetchFailed, StoreError, OSError.
        """
        stored = locate_object(uri.source, fetch.user, self._rules.stores)
        kind = uri.archive_kind
        if not uri.cache:
            target = tree.file(uri.path, _mode_of(uri))
            try:
                with _report_slow_download(uri, fetch.wait):
                    await self._download(uri, stored, target, tree.uid)
            finally:
                os.close(target)
            if kind is not None:
                await self._unpack(uri, tree.read(uri.path), tree, fetch)
            return
        key = f"{uri.source}\n{uri.checksum}"
        with _report_slow_download(uri, fetch.wait):
            cached = await self._cache.get(
                fetch.user, key, lambda file: self._download(uri, stored, file, tree.uid)
            )
        if kind is not None:
            await self._unpack(uri, cached, tree, fetch)
        else:
            await self._copy_from_cache(uri, cached, tree)

    async def _download(
        self, uri: Uri, stored: tuple[str, str] | None, target: int, uid: int
    ) -> None:
        bytes_max = self._rules.bytes_max
        writer = CheckedWriter(target, bytes_max=bytes_max, checksum=uri.checksum)
        if uri.is_stored:
            await self._receive(uri, writer)
        elif stored is not None:
            stop = StopFlag()
            work = partial(download_object, *stored, writer, stop)
            await run_stoppable(self._pool, stop, work)
        elif uri.source.partition(":")[0].lower() in {"http", "https"}:
            await self._downloader.download(uri.source, writer, uid)
        else:
            stop = StopFlag()
            source = open_local(uri.source, self._rules.file_roots)
            try:
                await run_stoppable(self._pool, stop, lambda: copy(source, writer, stop))
            finally:
                os.close(source)
        self._metrics.bytes.inc(writer.written)

    async def _receive(self, uri: Uri, writer: CheckedWriter) -> None:
        """Copy a file from the masters, and try another master if a copy is damaged."""
        stop = StopFlag()
        tried: set[str] = set()
        for _ in range(_COPIES_TRIED_MAX):
            try:
                async for chunk in self._content(uri.content_name, tried):
                    await run_stoppable(self._pool, stop, partial(writer.write, chunk))
            except ContentMissing as error:
                raise FetchFailed(
                    f"{error}; submit the job again with its files, since a job can use only the"
                    " files that its own user has uploaded"
                ) from None
            # The error has the hash, which would confirm a guess of the bytes.
            with suppress(FetchFailed):
                writer.check()
                return
            log.warning("content_download_corrupt", masters=sorted(tried))
            await run_stoppable(self._pool, stop, writer.restart)
        raise FetchFailed("every download was corrupt; check the disks of the masters")

    async def _copy_from_cache(self, uri: Uri, source: int, tree: SandboxTree) -> None:
        """Copy a cached file into the sandbox. A hard link would let the task change the cache."""
        stop = StopFlag()

        def work() -> None:
            target = tree.file(uri.path, _mode_of(uri))
            try:
                if not try_clone(source, target):
                    copy(source, CheckedWriter(target, bytes_max=2**63, checksum=None), stop)
            finally:
                os.close(target)

        try:
            await run_stoppable(self._pool, stop, work)
        finally:
            os.close(source)

    async def _unpack(self, uri: Uri, source: int, tree: SandboxTree, fetch: _Fetch) -> None:
        try:
            await self._unpacker.unpack(uri, source, tree, user=fetch.user, bounds=fetch.bounds)
        finally:
            os.close(source)


def _report_slow_download(uri: Uri, wait: StartWait) -> AbstractContextManager[None]:
    if not uri.is_stored:
        return wait.report_if_slow("its files are being downloaded")
    return wait.report_if_slow("its files have not yet arrived from the masters")


def _mode_of(uri: Uri) -> int:
    if uri.executable:
        return _EXECUTABLE
    return 0o644


def open_local(source: str, roots: Iterable[Path]) -> int:
    """Open a local file, and return its descriptor.

    Args:
        source: An absolute path, or a file URL.

    Raises:
        FetchFailed: The file is not below one of `roots`, is not a regular file, or does not exist.
    """
    if source.startswith("/"):
        path = Path(source)
    else:
        path = Path(unquote(urlsplit(source).path))
    if "\0" in str(path):
        raise FetchFailed("the path contains a zero byte")
    roots = tuple(roots)
    root = next((root for root in roots if path.is_relative_to(root)), None)
    if root is None:
        allowed = ", ".join(map(str, roots)) or "none"
        raise FetchFailed(
            "files of the agent's machine can be fetched only from the directories in its"
            f" --fetcher-file-roots: {allowed}"
        )
    try:
        return _open_regular(root, path)
    except OSError as error:
        reason = os.strerror(error.errno or 0).lower()
        raise FetchFailed(f"{reason}; symlinks are not followed") from None


def _open_regular(root: Path, path: Path) -> int:
    file = open_below_root(root, str(path.relative_to(root)), os.O_RDONLY)
    if not stat.S_ISREG(os.fstat(file).st_mode):
        os.close(file)
        raise FetchFailed("it is not a regular file")
    return file
