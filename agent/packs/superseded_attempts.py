"""Replaces the pack of an attempt that another one has continued. All calls block."""

import os
from typing import Final

from msgspec.structs import replace

from trimast.agent.packs.format import Entry, PackKind
from trimast.agent.packs.records import Record
from trimast.agent.packs.store import Pack, PackStore, Sealed
from trimast.agent.packs.writer import RecordWriter
from trimast.model.jobs.checkpoints import CheckpointId
from trimast.output.protocol import STREAMS

_STREAM_PATHS: Final = frozenset(map(os.fsencode, STREAMS))


def keep_only_streams(store: PackStore, attempt: CheckpointId) -> Pack | None:
    """Delete the files of an attempt, apart from its output. Return the pack that had them.

    Otherwise each restart of an instance would leave another copy of its checkpoint.
    Raises OSError.
    """
    for sealed in store.find(attempt.job, [attempt.number]):
        pack, entry = sealed
        if entry.fence != attempt.fence or len(store.read_entries(pack)) > 1:
            continue
        with store.write(pack.owner, PackKind.FAILED) as writer:
            with writer.add_record(Entry(entry.number, entry.attempt, entry.fence)) as rows:
                _copy_streams(store, sealed, rows)
            store.publish(pack.job, writer)
        store.delete(pack.job, [pack.name])
        return pack
    return None


def _copy_streams(store: PackStore, sealed: Sealed, rows: RecordWriter) -> None:
    with Record(store, sealed) as record:
        for row, data in record.read_rows(lambda row: row.path in _STREAM_PATHS):
            if row.blob:
                source = f"{store.path_of(sealed.pack)}/{sealed.entry.name_blob(row.blob)}"
                row.blob, path = rows.reserve_blob()
                os.link(source, path)
                rows.count_blob_bytes(row.size)
            rows.add(row, data)
        assert record.summary is not None
        rows.end_frame(replace(record.summary, has_scratch=True, outputs=STREAMS))
