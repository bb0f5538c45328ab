"""Performs the leader's orders to hold results: copies them from a peer, or verifies them."""

import asyncio
import errno
import os
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from enum import Enum, auto
from functools import partial
from typing import Final
from urllib.parse import quote

import structlog
from msgspec import Struct, field

from trimast.agent.packs.format import Entry, PackDamaged, PackKind, Row, list_blocks, read_frame
from trimast.agent.packs.reader import Reader
from trimast.agent.packs.sandbox_sealer import write_blob
from trimast.agent.packs.transfer import OFFER, Offer
from trimast.agent.packs.writer import PackWriter, RecordWriter
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.fetcher.job_inputs import AGENT_TIMEOUT_S
from trimast.agent.sandbox.fetcher.transfer import StopFlag, run_stoppable
from trimast.auth.principal import current_user, working_for
from trimast.model.agent_link import CopyResults, LinkId, ResultsCopied, VerifyResults
from trimast.model.ids import JobName
from trimast.net.client.http_peer import HasContext, HttpPeer
from trimast.output.agent_client import AgentClient, ConnectionPool
from trimast.output.errors import ReadError
from trimast.output.protocol import PEER_RECORDS_PATH, STREAMS
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.fair_threads import FairThreads

log = structlog.get_logger()

THREADS_PER_USER: Final = 4
BATCH_S: Final = 30.0
"""After this time an order ends with the current record, so that its progress gets recorded."""
PATIENCE_S: Final = 3.0
"""For this long a source may be unable to serve, as while it looks for a new leader."""
RETRY_PAUSE_S: Final = 0.2
ROOM_CHECK_BYTES: Final = 4 * 1024 * 1024
"""The free space is read again after this many bytes."""
_TOO_LARGE: Final = "a result is too large for the free space of its disk"
_STREAM_PATHS: Final = frozenset(map(os.fsencode, STREAMS))


class CopyState(Enum):
    """The progress of one result of an order."""

    PENDING = auto()
    WRITTEN = auto()
    """It is in a draft."""
    COPIED = auto()
    EMPTY = auto()
    DAMAGED = auto()
    MISSING = auto()
    FAILED = auto()
    """It cannot be copied to this agent now, although others may be."""


_STATE_OF_OFFER: Final[dict[int, CopyState]] = {
    Offer.PENDING: CopyState.PENDING,
    Offer.DAMAGED: CopyState.DAMAGED,
    Offer.MISSING: CopyState.MISSING,
}


class _NothingWritten(Exception):
    """A record has only empty streams, and needs no holder."""


class _Order(Struct):
    """An order to copy, and its progress.

    Attributes:
        attempts, states: By instance.
        error: Why results are pending or have failed.
    """

    order: CopyResults
    attempts: dict[int, int]
    states: dict[int, CopyState]
    stop: StopFlag = field(default_factory=StopFlag)
    error: str = ""

    def select(self, state: CopyState) -> tuple[int, ...]:
        return tuple(number for number, other in self.states.items() if other is state)


class Holder:
    """Performs `CopyResults` and `VerifyResults`.

    Args:
        find_room: Returns the space that copies may take now. It blocks.
        explain_deletion: Returns why results of the job with a log index were deleted, or "".
        identity: The certificate of this agent, if it has one.
    """

    def __init__(
        self,
        reader: Reader,
        find_room: Callable[[], Size],
        explain_deletion: Callable[[JobName, int], str],
        identity: HasContext | None = None,
    ) -> None:
        self._reader = reader
        self._find_room = find_room
        self._explain_deletion = explain_deletion
        self._identity = identity
        self._pool = ConnectionPool()
        self._threads = FairThreads("copy", THREADS_PER_USER, current_user=current_user)
        self._tasks = BackgroundTasks()
        self._verifier: asyncio.Task[None] | None = None

    def copy_soon(
        self, link_id: LinkId, order: CopyResults, send: Callable[[ResultsCopied], None]
    ) -> None:
        async def copy_and_respond() -> None:
            send(await self.copy(link_id, order))

        with working_for(order.owner):
            self._tasks.start(copy_and_respond())

    async def copy(self, link_id: LinkId, order: CopyResults) -> ResultsCopied:
        """Make this agent a holder of some results, and return the response to the leader."""
        attempts = {result.number: result.attempt for result in order.results}
        progress = _Order(order, attempts, dict.fromkeys(attempts, CopyState.PENDING))
        await self._reader.sandboxes.is_complete.wait()
        try:
            async with self._reader.store.lock(order.job):
                await run_stoppable(self._threads, progress.stop, partial(self._copy, progress))
        except OSError as error:
            progress.error = f"its disk has failed: {error.strerror}"
        if progress.error:
            source = order.source.agent_id
            log.warning("results_not_copied", job=order.job, source=source, error=progress.error)
        return ResultsCopied(
            link_id,
            order.number,
            copied=progress.select(CopyState.COPIED),
            empty=progress.select(CopyState.EMPTY),
            damaged=progress.select(CopyState.DAMAGED),
            missing=progress.select(CopyState.MISSING),
            error=progress.error,
            is_job_at_fault=CopyState.FAILED in progress.states.values(),
            failed=progress.select(CopyState.FAILED),
        )

    def verify_soon(
        self, question: VerifyResults, respond: Callable[[tuple[int, ...]], None]
    ) -> None:
        """Pass the numbers of the lost results to `respond`, unless a new question comes first."""

        async def verify() -> None:
            await self._reader.sandboxes.is_complete.wait()
            respond(await self._threads.run(self.find_lost, question))

        if self._verifier is not None:
            self._verifier.cancel()
        self._verifier = self._tasks.start(verify())

    async def close(self) -> None:
        """Abandon all work without a response. The leader orders it again."""
        await self._tasks.close()
        self._pool.close()

    def find_lost(self, question: VerifyResults) -> tuple[int, ...]:
        """Return the instances whose results are damaged or missing. This blocks."""
        attempts = {result.number: result.attempt for result in question.results}
        try:
            intact = self._check(question.job, question.job_index, attempts, reads_blobs=False)
        except OSError as error:  # A lack of descriptors says nothing about the results.
            log.warning("results_not_verified", job=question.job, error=error.strerror)
            return ()
        # Computing what the garbage collector has deleted would only fill the disk again.
        is_excused = bool(self._explain_deletion(question.job, question.job_index))
        return tuple(number for number in attempts if not intact.get(number, is_excused))

    def _check(
        self, job: JobName, since: int, attempts: dict[int, int], *, reads_blobs: bool
    ) -> dict[int, bool]:
        """Return whether each result that this agent has is intact. Raises OSError."""
        intact: dict[int, bool] = {}
        for attempt in set(attempts.values()):
            numbers = [number for number, other in attempts.items() if other == attempt]
            for number, run in self._reader.find_attempts(job, since, numbers, attempt).items():
                intact[number] = self._reader.is_intact(run, reads_blobs=reads_blobs)
        return intact

    def _copy(self, progress: _Order) -> None:
        """Receive the results that are not here yet. Raises OSError."""
        order = progress.order
        # The last other holder may leave after this, so an earlier copy is not taken on trust.
        intact = self._check(order.job, order.job_index, progress.attempts, reads_blobs=True)
        progress.states |= {number: CopyState.COPIED for number in intact if intact[number]}
        if not progress.select(CopyState.PENDING):
            return
        if not all(self._find_room()):
            progress.error = "its disk is nearly full"
            return
        peer = HttpPeer(order.source.address, self._identity, key=order.source.key)
        source = AgentClient(peer, self._pool, AGENT_TIMEOUT_S)
        with ExitStack() as drafts:
            receiver = _Receiver(progress, self._reader, self._find_room, drafts)
            receiver.receive_all(source)
            receiver.publish()


class _Receiver:
    """Writes the records that a source sends to new packs. The source may be compromised."""

    def __init__(
        self, progress: _Order, reader: Reader, find_room: Callable[[], Size], drafts: ExitStack
    ) -> None:
        self._progress = progress
        self._order = progress.order
        self._store = reader.store
        self._find_room = find_room
        self._drafts = drafts
        self._writers: dict[PackKind, PackWriter] = {}
        self._began_s = time.monotonic()
        self._chunks: Iterator[bytes] = iter(())
        self._rest = memoryview(b"")
        self._unchecked_bytes = 0

    def receive_all(self, source: AgentClient) -> None:
        """Receive what is pending, or set the order's error. Raises OSError."""
        progress = self._progress
        while (pending := progress.select(CopyState.PENDING)) and not self._is_overdue():
            progress.stop.check()
            attempt = progress.attempts[pending[0]]
            numbers = sorted(n for n in pending if progress.attempts[n] == attempt)
            try:
                self._request(source, attempt, numbers)
            except ReadError as error:
                if not error.is_transient or time.monotonic() > self._began_s + PATIENCE_S:
                    progress.error = str(error)
                    return
                time.sleep(RETRY_PAUSE_S)

    def publish(self) -> None:
        """Make the received records durable. Raises OSError."""
        for writer in self._writers.values():
            if writer.entries:
                self._store.publish(self._order.job, writer)
                numbers = (entry.number for entry in writer.entries)
                self._progress.states |= dict.fromkeys(numbers, CopyState.COPIED)

    def _is_overdue(self) -> bool:
        has_progress = any(writer.entries for writer in self._writers.values())
        return has_progress and time.monotonic() > self._began_s + BATCH_S

    def _request(self, source: AgentClient, attempt: int, numbers: list[int]) -> None:
        """Ask for records, and receive them up to the first that breaks off. Raises ReadError."""
        with source.open(
            PEER_RECORDS_PATH.format(name=quote(self._order.job, safe="")),
            since=self._order.job_index,
            attempt=attempt,
            numbers=",".join(map(str, numbers)),
            room=self._find_room().bytes,
        ) as response:
            self._chunks = response.chunks
            self._rest = memoryview(b"")
            for number in numbers:
                if not self._receive_offer(number, attempt) or self._is_overdue():
                    return

    def _receive_offer(self, number: int, attempt: int) -> bool:
        """Set the state of a result, and return whether the response can be read further."""
        states = self._progress.states
        offered, offer, has_failed, fence, _size_bytes = OFFER.unpack(self._read(OFFER.size))
        if offered != number or (offer == Offer.SENT and fence <= self._order.job_index):
            raise ReadError("the source has sent an attempt that was not requested")
        if offer != Offer.SENT:
            states[number] = _STATE_OF_OFFER.get(offer, CopyState.FAILED)
            if states[number] is CopyState.FAILED:
                unsealed = f"the results of instance {number} cannot be read completely"
                self._progress.error = _TOO_LARGE if offer == Offer.TOO_LARGE else unsealed
            return True
        writer = self._find_writer(PackKind.FAILED if has_failed else PackKind.RESULTS)
        try:
            with writer.add_record(Entry(number, attempt, fence)) as record:
                self._receive_record(record)
        except _NothingWritten:
            states[number] = CopyState.EMPTY
        except PackDamaged:
            states[number] = CopyState.DAMAGED
            return False
        except OSError as error:
            states[number] = CopyState.FAILED
            self._progress.error = f"a result cannot be written: {error.strerror}"
            return False
        else:
            states[number] = CopyState.WRITTEN
        return True

    def _find_writer(self, kind: PackKind) -> PackWriter:
        if kind not in self._writers:
            draft = self._store.write(self._order.owner, kind, is_copy=True)
            self._writers[kind] = self._drafts.enter_context(draft)
        return self._writers[kind]

    def _receive_record(self, record: RecordWriter) -> None:
        is_first = True
        while True:
            frame = read_frame(self._read)
            head = frame.head
            if is_first and head.summary is not None and _are_empty_streams(head.rows):
                raise _NothingWritten
            is_first = False
            data = frame.check_data(self._read(frame.data_bytes))
            self._require_room(len(frame.encoded) + len(data))
            record.pack.append(frame.encoded + data)
            for row in head.rows:
                if row.blob > record.entry.blob_count:
                    self._receive_blob(record, row)
            if head.summary is not None:
                return

    def _receive_blob(self, record: RecordWriter, row: Row) -> None:
        def read_blocks() -> Iterator[tuple[int, bytes]]:
            for offset, length, _checksum in list_blocks(row):
                self._require_room(length)
                record.count_blob_bytes(length)
                yield offset, self._read(length)

        self._require_room(ROOM_CHECK_BYTES // 16)  # It takes an inode.
        number, path = record.reserve_blob()
        if (number, write_blob(path, row.size, read_blocks())) != (row.blob, row.blocks):
            raise PackDamaged
        record.pack.sync_soon(path)

    def _require_room(self, size_bytes: int) -> None:
        self._progress.stop.check()
        self._unchecked_bytes += size_bytes
        if self._unchecked_bytes >= ROOM_CHECK_BYTES:
            self._unchecked_bytes = 0
            room = self._find_room()
            if room.bytes < size_bytes or not room.files:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _read(self, length: int) -> bytes:
        """Return exactly so many bytes of the response. Raises ReadError."""
        parts: list[memoryview] = []
        while length:
            if not self._rest:
                self._rest = memoryview(next(self._chunks, b""))
                if not self._rest:
                    raise ReadError("the response was truncated", 503, is_transient=True)
            parts.append(self._rest[:length])
            self._rest = self._rest[length:]
            length -= len(parts[-1])
        return b"".join(parts)


def _are_empty_streams(rows: list[Row]) -> bool:
    has_output = any(row.size or row.dropped or row.link for row in rows)
    return not has_output and {row.path for row in rows} == _STREAM_PATHS
