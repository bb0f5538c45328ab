"""Stores the cluster's members next to the certificate, for recovery after a disk loss.

The settings that `trimast init` writes name only the first master. If that master's data directory
were wiped, it would start a new cluster instead of fetching the data from the other masters.
"""

import asyncio
import json
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Final

from master.edge.directory import Directory, MasterAddress
from trimast.edge.tls.identity_folder import write_private
from trimast.model.ids import MasterId

MEMBERS_FILE: Final = "members.json"
_CHECK_EVERY_S: Final = 1.0


async def persist_members(identity_dir: Path, directory: Directory) -> None:
    """Keep the members file up to date. Run until cancelled.

    Args:
        identity_dir: The directory that holds the certificate.
    """
    written = read_last_members(identity_dir)
    while True:
        now = dict(directory.masters)
        if now != written:
            text = json.dumps({name: asdict(address) for name, address in now.items()}, indent=2)
            with suppress(OSError):  # The directory may be read-only, as in a container, or full.
                write_private(identity_dir / MEMBERS_FILE, text.encode())
                written = now
        await asyncio.sleep(_CHECK_EVERY_S)


def read_last_members(identity_dir: Path) -> dict[MasterId, MasterAddress]:
    """Return the stored members, or {} if they are unknown."""
    try:
        found = json.loads((identity_dir / MEMBERS_FILE).read_bytes())
        return {MasterId(name): MasterAddress(**address) for name, address in found.items()}
    except (OSError, ValueError, TypeError, AttributeError):
        return {}
