"""Has the registry of a new cluster accept the authority that its masters were created with."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import structlog
from msgspec import msgpack

from master.leader.events import CommandRequested, LeaderEvent
from master.registry.access.authority import CreateAuthority
from master.registry.access.state import AccessState
from trimast.edge.tls.files import FOUNDING_FILE
from trimast.model.access_records import InitialAccess

log = structlog.get_logger()

RETRY_S = 0.1


async def found_once(
    folder: Path, access: Callable[[], AccessState], submit: Callable[[LeaderEvent], None]
) -> None:
    """Runs until the registry has an authority. Every master has the file; only a leader proposes.

    Args:
        submit: does nothing while this master does not lead.
    """
    wanted = _read(folder / FOUNDING_FILE)
    if wanted is None:
        return
    admin = wanted.admin
    command = CreateAuthority(
        wanted.authority, wanted.identities, admin, wanted.tokens, wanted.viewers
    )
    while not access().has_authority:
        submit(CommandRequested(0, command, by=admin))
        await asyncio.sleep(RETRY_S)
    with suppress(OSError):  # The folder may be read-only, as in a container.
        (folder / FOUNDING_FILE).unlink()
    log.info("authority_founded", administrator=admin)


def _read(path: Path) -> InitialAccess | None:
    try:
        return msgpack.decode(path.read_bytes(), type=InitialAccess)
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        log.error("founding_file_unreadable", path=str(path), error=str(error))
        return None
