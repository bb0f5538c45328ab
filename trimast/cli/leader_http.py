"""Sends requests to the HTTP API of the leader."""

import asyncio
import json
import time
from random import Random
from typing import Any, Final

from trimast.cli.connection import Masters
from trimast.cli.errors import Failed, LeaderMissing
from trimast.net.http_peer import detail_in
from trimast.net.leader_finder import LeaderFinder
from trimast.net.short_http import HttpResponse

RETRY_S: Final = 0.1
_RETRIED: Final = frozenset({307, 503})


async def request_from_leader(masters: Masters, method: str, path: str) -> Any:
    """Send an idempotent request, repeat it after a failover, and return the JSON response.

    Raises:
        NoLeader, Failed
    """

    def send(http: str) -> HttpResponse:
        with masters.master_at(http).connect(masters.timeout_s or 1) as connection:
            return connection.ask(method, path, timeout_s=masters.timeout_s or 1)

    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    deadline_s = time.monotonic() + masters.timeout_s
    try:
        while True:
            leader = await finder.find(max(0, deadline_s - time.monotonic()))
            try:
                response = await asyncio.to_thread(send, leader.http)
            except (OSError, ValueError) as error:
                reason = str(error)
            else:
                if response.status == 200:
                    return json.loads(response.body)
                reason = detail_in(response.body) or "it is no longer the leader"
                if response.status not in _RETRIED:
                    raise Failed(reason)
            if time.monotonic() >= deadline_s:
                raise LeaderMissing(f"{leader.master_id} at {leader.http}: {reason}")
            await asyncio.sleep(RETRY_S)
    finally:
        await finder.close()
