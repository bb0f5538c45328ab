"""Bootstraps a new cluster's registry with the certificate authority that its masters were
given.
"""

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


async def bootstrap_authority(
    folder: Path, access: Callable[[], AccessState], submit: Callable[[LeaderEvent], None]
) -> None:
    """Propose the initial authority until the registry has one.

    Every master has the file, but only the leader proposes.

    Args:
        submit: Passes an event to the leader. It does nothing while this master is not the leader.
    """
    initial = _read(folder / FOUNDING_FILE)
    if initial is None:
        return
    admin = initial.admin
    command = CreateAuthority(
        initial.authority, initial.identities, admin, initial.tokens, initial.viewers
    )
    while not access().has_authority:
        submit(CommandRequested(0, command, by=admin))
        await asyncio.sleep(RETRY_S)
    with suppress(OSError):  # The directory may be read-only, as in a container.
        (folder / FOUNDING_FILE).unlink()
    log.info("authority_bootstrapped", administrator=admin)


def _read(path: Path) -> InitialAccess | None:
    try:
        return msgpack.decode(path.read_bytes(), type=InitialAccess)
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        log.error("bootstrap_file_unreadable", path=str(path), error=str(error))
        return None
