"""The route on which an agent serves records and checkpoints to its peers.

The receiver verifies both. In a cluster with certificates, `PeerRoute` guards the handlers.

For each attempt that a request names, the response has an `OFFER`. If that says `SENT`, the record
follows unchanged, and after each frame the blocks of the blobs that it is the first to name.
"""

import asyncio
import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from enum import IntEnum
from typing import Final

from aiohttp import web
from msgspec import msgpack

from trimast.agent.packs.file_routes import BadQuery
from trimast.agent.packs.format import PREFIX, PackDamaged, PackKind, Row, list_blocks
from trimast.agent.packs.output_routes import OF_ANOTHER_USER, parse_attempts, query_number, respond
from trimast.agent.packs.reader import Reader, Run
from trimast.agent.packs.records import Record
from trimast.agent.packs.sealer import Sealer
from trimast.agent.packs.store import Sealed
from trimast.agent.sandbox.sandboxes import SandboxRecord, Stage
from trimast.model.ids import JobName
from trimast.model.jobs.checkpoints import CheckpointId
from trimast.net.server.http_server import json_error
from trimast.output.protocol import Attempts

INDEX_TYPE: Final = "application/vnd.trimast.segments"
SEAL_WAIT_S: Final = 5.0
OFFER: Final = struct.Struct("<IB?QQ")
"""The instance, an `Offer`, whether the attempt has failed, its fence, and the space it takes."""


class Offer(IntEnum):
    SENT = 1
    PENDING = 2
    """It is being sealed, so the receiver asks again."""
    TOO_LARGE = 3
    UNSEALED = 4
    """Its files cannot be sealed for now."""
    DAMAGED = 5
    MISSING = 6


class TransferRoutes:
    def __init__(self, reader: Reader, sealer: Sealer) -> None:
        self._reader = reader
        self._store = reader.store
        self._sealer = sealer

    async def send_records(self, request: web.Request, owner: str | None) -> web.StreamResponse:
        """Serve records that take at most `room` bytes each.

        Args:
            owner: The user whose results the caller may read, or None if there are no users.
        """
        try:
            wanted = parse_attempts(request)
            room_bytes = query_number(request, "room") or 0
        except BadQuery as error:
            return json_error(400, str(error))
        runs = await asyncio.to_thread(self._find, wanted)
        if any(owner not in (None, self._reader.owner_of(run)) for run in runs.values()):
            return json_error(403, OF_ANOTHER_USER)
        for run in runs.values():
            if run.sandbox is not None and run.sandbox.stage is Stage.LOG:
                run.sealed = await asyncio.to_thread(self._find_tails, run.sandbox)
        is_flushed = True
        if unsealed := [run.sandbox for run in runs.values() if run.sandbox and not run.sealed]:
            for sandbox in unsealed:
                self._sealer.seal_soon(sandbox)
            is_flushed = await self._sealer.flush(JobName(wanted.job), SEAL_WAIT_S)
        return await respond(request, self._encode(wanted, runs, room_bytes, is_flushed), {})

    def _find(self, wanted: Attempts) -> dict[int, Run]:
        job = JobName(wanted.job)
        return self._reader.find_attempts(job, wanted.since, wanted.numbers, wanted.attempt or 0)

    def _find_tails(self, sandbox: SandboxRecord) -> Sealed | None:
        """Return the end of a service's output, which is sealed only for a copy."""
        if self._reader.find_sealed(sandbox) is None:
            with suppress(OSError):  # The response says that it cannot be read.
                self._sealer.seal_tails(sandbox)
        return self._reader.find_sealed(sandbox)

    def _encode(
        self, wanted: Attempts, runs: dict[int, Run], room_bytes: int, is_flushed: bool
    ) -> Iterator[bytes]:
        for number in wanted.numbers:
            run = runs.get(number)
            if run is not None:
                self._reader.refresh(run)
            if run is None or run.sealed is None:
                yield OFFER.pack(number, self._explain(wanted, run, is_flushed), False, 0, 0)
                continue
            pack, entry = run.sealed
            size_bytes = entry.length + entry.blob_bytes
            offer = Offer.TOO_LARGE if size_bytes > room_bytes else Offer.SENT
            yield OFFER.pack(number, offer, pack.kind is PackKind.FAILED, entry.fence, size_bytes)
            if offer is Offer.SENT:
                try:
                    yield from self._encode_record(run.sealed)
                except PackDamaged:
                    # The receiver finds that this is neither a frame nor a block, and asks anew.
                    yield b"\xff" * PREFIX.size
                    return

    def _explain(self, wanted: Attempts, run: Run | None, is_flushed: bool) -> Offer:
        """Return why an attempt has no record."""
        if run is None:
            has_damage = self._store.find_damaged(JobName(wanted.job), wanted.since) is not None
            return Offer.DAMAGED if has_damage else Offer.MISSING
        if not run.can_serve():
            return Offer.MISSING
        return Offer.UNSEALED if is_flushed else Offer.PENDING

    def _encode_record(self, sealed: Sealed) -> Iterator[bytes]:
        blob_count = 0
        with Record(self._store, sealed) as record:
            for frame, read_data in record.read_frames():
                yield frame.encoded + read_data()
                for row in frame.head.rows:
                    if row.blob > blob_count:
                        blob_count = row.blob
                        yield from _read_blocks(record, row)

    async def send_checkpoint(self, request: web.Request, _owner: str | None) -> web.StreamResponse:
        """Serve the archive of a checkpoint.

        With `index`, the response is the list of its segments. `first` and `end` select some.
        """
        try:
            held = self._store.find_checkpoint(parse_checkpoint_id(request))
            first = query_number(request, "first") or 0
            end = query_number(request, "end")
        except BadQuery as error:
            return json_error(400, str(error))
        if held is None:
            return json_error(404, "this agent does not have the checkpoint")
        if "index" in request.query:
            return web.Response(body=msgpack.encode(held.segments), content_type=INDEX_TYPE)
        numbers = None if end is None else range(first, end)
        if end is not None and end > len(held.segments):
            return json_error(400, f"end: the checkpoint has {len(held.segments)} named segments")
        response = web.StreamResponse()
        response.content_type = "application/octet-stream"
        response.content_length = held.size_bytes if numbers is None else held.measure(numbers)
        chunks = self._store.read_checkpoint(held, numbers)
        try:
            await response.prepare(request)
            while chunk := await asyncio.to_thread(next, chunks, b""):
                await response.write(chunk)
        except OSError:
            response.force_close()  # The receiver sees that the body is short, and tries again.
        return response


def _read_blocks(record: Record, row: Row) -> Iterator[bytes]:
    """Yield the blocks of a blob, each with its full length. Only the receiver verifies them."""
    try:
        file = record.open_blob(row)
    except PackDamaged:
        yield from (b"\xff" * length for _, length, _ in list_blocks(row))
        raise
    try:
        for offset, length, _checksum in list_blocks(row):
            yield os.pread(file, length, offset).ljust(length, b"\xff")
    finally:
        os.close(file)


def parse_checkpoint_id(request: web.Request) -> CheckpointId:
    """Return the checkpoint that a request names. Raises BadQuery."""
    return CheckpointId(
        job=JobName(request.match_info["name"]),
        job_index=query_number(request, "since") or 0,
        number=query_number(request, "number", 2**32 - 1) or 0,
        attempt=query_number(request, "attempt") or 0,
        fence=query_number(request, "fence") or 0,
    )
