"""Replicates the files that unfinished jobs need to this master, and eventually removes the
rest.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

import grpc.aio
import structlog

from master.edge.content.needs import find_references
from master.edge.content.store import ContentStore, NoSpace
from master.edge.directory import Directory
from master.registry.jobs.records import JobRecord
from trimast.edge.content import ContentMissing, read_content
from trimast.edge.grpc_channel import open_channel
from trimast.model.ids import JobName

log = structlog.get_logger()

SYNC_INTERVAL_S: Final = 60.0


async def sync_content_periodically(
    store: ContentStore, jobs: Callable[[], Mapping[JobName, JobRecord]], directory: Directory
) -> None:
    """Synchronize the content store periodically until cancelled."""
    while True:
        await asyncio.sleep(SYNC_INTERVAL_S)
        try:
            await sync_content(store, jobs(), directory)
        except OSError as error:
            log.warning("content_sync_failed", error=str(error))


async def sync_content(
    store: ContentStore, jobs: Mapping[JobName, JobRecord], directory: Directory
) -> None:
    """Copy missing files from other masters, and remove unused files.

    A file is missing if this master is new, or was down during the upload.
    """
    needed = (await find_references(jobs)).owners
    for sha256 in await asyncio.to_thread(store.missing, needed):
        await _copy(store, sha256, directory)
    await asyncio.to_thread(store.collect, needed)


async def _copy(store: ContentStore, sha256: str, directory: Directory) -> None:
    others: dict[str, grpc.aio.Channel] = {
        master_id: open_channel(master.grpc, directory.identity)
        for master_id, master in directory.masters.items()
        if master_id != directory.own_id
    }
    try:
        await store.put(read_content(others, sha256, rounds=1))
    except (ContentMissing, NoSpace, OSError) as error:
        log.warning("content_copy_failed", sha256=sha256, error=str(error))
    finally:
        for channel in others.values():
            await channel.close()
