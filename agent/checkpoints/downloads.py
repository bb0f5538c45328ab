"""Gets a checkpoint from this agent's disk, from another agent or from a store."""

import asyncio
import errno
import os
import shutil
from collections.abc import Callable, Collection, Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, suppress
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import quote

from msgspec import DecodeError, msgpack
from msgspec.structs import replace

from trimast.agent.checkpoints.archive import (
    OBJECT_NAME,
    CheckpointLost,
    Unpacker,
    read_changes,
    record_baseline,
    verify,
)
from trimast.agent.checkpoints.builder import CheckpointBuilder
from trimast.agent.checkpoints.carried import STAGING, compute_input_checksums, place_carried
from trimast.agent.packs.segments import HeldCheckpoint, Segment
from trimast.agent.packs.transfer import INDEX_TYPE
from trimast.agent.sandbox.contents import delete_directory
from trimast.agent.sandbox.fetcher.job_inputs import AGENT_TIMEOUT_S, validate_mounted
from trimast.agent.sandbox.fetcher.sandbox_tree import Owner, SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed, Unavailable, classify_os_error
from trimast.agent.sandbox.fetcher.start_wait import StartWait
from trimast.agent.sandbox.fetcher.transfer import StopFlag, run_stoppable
from trimast.auth.principal import current_user
from trimast.model.jobs.checkpoints import (
    CheckpointHolder,
    CheckpointId,
    CheckpointPlan,
    CheckpointSource,
)
from trimast.model.strings import pluralize, printable
from trimast.net.client.http_peer import HasContext, HttpPeer
from trimast.output.agent_client import AgentClient, StreamedResponse
from trimast.output.errors import ReadError
from trimast.output.protocol import PEER_CHECKPOINT_PATH
from trimast.process.fair_slots import FairSlots
from trimast.process.user_paths import open_task_file
from trimast.stores.confined_store import open_confined
from trimast.stores.errors import ObjectLost, StoreError
from trimast.stores.mount_cache import allow_for_cache

THREADS_MAX: Final = 16
CONFLICTS_SHOWN: Final = 5
INDEX_BYTES_MAX: Final = 8 << 20
_APPEND: Final = os.O_WRONLY | os.O_APPEND

_Chunks = Generator[bytes]
_Consume = Callable[[Iterator[bytes]], None]


class CheckpointDownloader:
    """Runs downloads in threads, of which each user has a share. The methods raise FetchFailed.

    That is a `CheckpointLost` only if every source has said that it has no intact copy.

    Args:
        identity: The certificate of this agent, if it has one.
    """

    def __init__(self, builder: CheckpointBuilder, identity: HasContext | None = None) -> None:
        self._builder = builder
        self._store = builder.store
        self._identity = identity
        self._pool = ThreadPoolExecutor(THREADS_MAX, thread_name_prefix="checkpoint-download")
        self._slots = FairSlots("checkpoint downloads", THREADS_MAX)

    async def restore(
        self, plan: CheckpointPlan, sandbox: Path, owner: Owner | None, wait: StartWait
    ) -> None:
        """Give a task its checkpoint and earlier results. After an error, it must not start."""
        unpacker = Unpacker(sandbox, owner, plan.directory)
        read_input = partial(compute_input_checksums, sandbox, plan.directory)
        inputs = await run_stoppable(None, StopFlag(), read_input)
        source = plan.resume
        if source is None:
            create = partial(_create_directory, sandbox, owner, plan.directory)
            await run_stoppable(None, StopFlag(), create)
        else:
            changes = {member.id: member for member in plan.changes}
            own_changes = changes.pop(source.id, None)

            def replace_directory(chunks: Iterator[bytes]) -> None:
                delete_directory(sandbox, plan.directory)
                delete_directory(sandbox, STAGING)
                if shutil.disk_usage(sandbox).free < source.size_bytes:
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
                _create_directory(sandbox, owner, plan.directory)
                unpacker.unpack(chunks, 0 if own_changes is None else own_changes.size_bytes)

            with wait.report_if_slow(f"{_name_of(source)} is being copied"):
                await wait.retry(partial(self._download, source, replace_directory))
                for member in changes.values():
                    await wait.retry(partial(self._download, member, unpacker.merge, is_part=True))

        def finish() -> None:
            place_carried(sandbox, owner, unpacker.replaced_inputs, inputs)
            record_baseline(sandbox, plan.directory, inputs, had_conflicts=bool(unpacker.conflicts))
            _report_conflicts(sandbox, unpacker.conflicts)

        await run_stoppable(None, StopFlag(), finish)

    async def copy(self, source: CheckpointSource, owner: str, wait: StartWait) -> None:
        """Make this agent a holder of a checkpoint."""
        # The last other holder may leave after this, so an earlier copy is not taken on trust.
        await self._delete_if_damaged(source)
        if self._store.find_checkpoint(source.id) is None:
            stop = StopFlag()
            async with self._slots.hold(current_user()):
                work = partial(self._try_new_segments, source, owner, stop)
                await run_stoppable(self._pool, stop, work)
        if self._store.find_checkpoint(source.id) is None:
            keep = partial(self._builder.add_copy, source, owner)
            await wait.retry(partial(self._download, source, keep))

    def _try_new_segments(self, source: CheckpointSource, owner: str, stop: StopFlag) -> None:
        """Copy only what has changed. Any error is left to the download of the whole archive."""
        if not source.holders:
            return
        holder = source.holders[0]

        def fetch(numbers: range) -> _Chunks:
            selection = {"first": numbers.start, "end": numbers.stop}
            with closing(self._read_holder(holder, source.id, **selection)) as chunks:
                for chunk in chunks:
                    stop.check()
                    yield chunk

        with suppress(FetchFailed, OSError, ReadError, DecodeError):
            segments = self._read_index(holder, source.id)
            sizes = [segment.size_bytes for segment in segments]
            if sizes and min(sizes) > 0 and sum(sizes) == source.size_bytes:
                self._builder.add_segments(source, owner, segments, fetch, stop)

    def _read_index(self, holder: CheckpointHolder, wanted: CheckpointId) -> list[Segment]:
        """Return the segments of a checkpoint, or [] if the holder does not name them."""
        with self._request(holder, wanted, index=1) as response:
            if response.headers.get("content-type") != INDEX_TYPE:
                return []
            body = b"".join(read_changes(response.chunks, INDEX_BYTES_MAX))
        return msgpack.decode(body, type=list[Segment])

    async def _delete_if_damaged(self, source: CheckpointSource) -> None:
        held = self._store.find_checkpoint(source.id)
        if held is None:
            return
        try:
            await self._download(replace(source, holders=(), store=""), _read_to_end)
        except CheckpointLost:
            try:
                await asyncio.to_thread(self._store.delete_checkpoint, held)
            except OSError as error:
                raise classify_os_error(error).within(_name_of(source)) from None

    async def _download(
        self, source: CheckpointSource, consume: _Consume, *, is_part: bool = False
    ) -> None:
        """Pass an archive to `consume`, or with `is_part` only its changes."""
        stop = StopFlag()
        work = partial(self._try_sources, source, consume, stop, is_part=is_part)
        try:
            async with self._slots.hold(current_user()):
                await run_stoppable(self._pool, stop, work)
        except FetchFailed as error:
            raise error.within(_name_of(source)) from None
        except OSError as error:
            raise classify_os_error(error).within(_name_of(source)) from None

    def _try_sources(
        self, source: CheckpointSource, consume: _Consume, stop: StopFlag, *, is_part: bool
    ) -> None:
        errors: list[FetchFailed] = []
        for place, chunks in self._list_sources(source):
            try:
                with closing(chunks):
                    wanted = read_changes(chunks, source.size_bytes) if is_part else chunks
                    consume(verify(wanted, source, stop))
            except (CheckpointLost, Unavailable) as error:
                errors.append(error.within(place))
            else:
                return
            stop.check()
        reasons = "; ".join(map(str, errors))
        if any(isinstance(error, Unavailable) for error in errors):
            raise Unavailable(reasons)
        raise CheckpointLost(reasons or "no agent or store has it")

    def _list_sources(self, source: CheckpointSource) -> Iterator[tuple[str, _Chunks]]:
        if held := self._store.find_checkpoint(source.id):
            yield "on this agent", self._read_disk(held)
        for holder in source.holders:
            yield f"on {holder.agent_id}", self._read_holder(holder, source.id)
        if source.store:
            yield f"in {source.store}", _read_store(source)

    def _read_disk(self, held: HeldCheckpoint) -> _Chunks:
        try:
            yield from self._store.read_checkpoint(held)
        except OSError as error:
            raise Unavailable(error.strerror) from None  # If it was damaged, it is now deleted.

    def _request(
        self, holder: CheckpointHolder, wanted: CheckpointId, **selection: int
    ) -> AbstractContextManager[StreamedResponse]:
        peer = HttpPeer(holder.address, self._identity, key=holder.key)
        return AgentClient(peer, timeout_s=AGENT_TIMEOUT_S).open(
            PEER_CHECKPOINT_PATH.format(name=quote(wanted.job, safe="")),
            since=wanted.job_index,
            number=wanted.number,
            attempt=wanted.attempt,
            fence=wanted.fence,
            **selection,
        )

    def _read_holder(
        self, holder: CheckpointHolder, wanted: CheckpointId, **selection: int
    ) -> _Chunks:
        try:
            with self._request(holder, wanted, **selection) as response:
                yield from response.chunks
        except ReadError as error:
            if error.status == 404:
                raise CheckpointLost("it is missing") from None
            raise Unavailable(str(error)) from None


def _read_to_end(chunks: Iterator[bytes]) -> None:
    for _chunk in chunks:
        pass


def _read_store(source: CheckpointSource) -> _Chunks:
    earlier_reason = validate_mounted(source.store, source.prefix)
    try:
        yield from open_confined(source.store).read(f"{source.prefix}/{OBJECT_NAME}")
    except StoreError as observed:
        error = allow_for_cache(observed, source.store, source.prefix)
        # Even after a permanent error, such as denied access, another agent may get it.
        if not isinstance(error, ObjectLost):
            raise Unavailable(str(error)) from None
        if reason := earlier_reason or validate_mounted(source.store, source.prefix):
            raise Unavailable(reason) from None
        raise CheckpointLost("it is missing") from None


def _create_directory(sandbox: Path, owner: Owner | None, directory: str) -> None:
    with closing(SandboxTree(sandbox, owner)) as tree:
        try:
            descriptor = tree.open_or_create_directory(directory)
        except FetchFailed as error:
            raise error.within("choose another directory with --checkpoint") from None
        try:
            tree.set_task_mode(descriptor, 0o755)
        finally:
            os.close(descriptor)


def _report_conflicts(sandbox: Path, conflicts: Collection[str]) -> None:
    """Tell a task about conflicts, in its stderr."""
    if not conflicts:
        return
    paths = printable(", ".join(sorted(conflicts)[:CONFLICTS_SHOWN]))
    note = (
        f"trimast: instances of the gang have changed {pluralize(len(conflicts), 'file')}"
        f" in different ways, so each keeps its own: {paths}\n"
    )
    with suppress(OSError), open(open_task_file(sandbox / "stderr", _APPEND), "wb") as stderr:
        stderr.write(note.encode())


def _name_of(source: CheckpointSource) -> str:
    return f"the checkpoint of attempt {source.id.attempt}"
