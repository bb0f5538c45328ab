"""Asks the other masters for their status, as `trimast status` does from a user's machine."""

import asyncio
from collections.abc import Mapping
from typing import Final

import aiohttp
import msgspec

from trimast.master.server.peers import PeerDirectory
from trimast.model.status import MasterStatus
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.master_locator import MASTER_STATUS_PATH
from trimast.net.client.sessions import create_session

TIMEOUT_S: Final = 2.0


async def collect_reports(
    own: MasterStatus, directory: PeerDirectory, headers: Mapping[str, str]
) -> dict[str, MasterStatus]:
    """Return the status of this master, and that of each voter and spare that responds, by id.

    Args:
        headers: The credentials of the user who asks.
    """
    others = [master for master in (*own.members, *own.spares) if master.id != own.id]
    peers = [directory.master_at(master.http) for master in others]
    async with create_session(headers=headers, timeout=aiohttp.ClientTimeout(TIMEOUT_S)) as session:
        reports = await asyncio.gather(*(_ask(session, peer) for peer in peers))
    return {report.id: report for report in (*reports, own) if report is not None}


async def _ask(session: aiohttp.ClientSession, peer: HttpPeer) -> MasterStatus | None:
    try:
        async with session.get(peer.url(MASTER_STATUS_PATH), **peer.options) as response:
            return msgspec.json.decode(await response.read(), type=MasterStatus)
    except aiohttp.ClientError, OSError, msgspec.DecodeError:
        return None
