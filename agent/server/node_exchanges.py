"""Moves the changed files of a job with `nodes` between its agents. See `node_files.py`."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable
from pathlib import Path
from typing import Final

from aiohttp import ClientError, ClientTimeout, StreamReader
from aiohttp.http_exceptions import HttpProcessingError

from trimast.agent.auth.guard import NODE_SYNC_PATH
from trimast.agent.runtime.node_files import BLOCK_BYTES, ExchangeFailed, NodeFiles, Receiver
from trimast.net.client.http_peer import HttpPeer, detail_in
from trimast.net.client.sessions import create_session

TRANSFERS_MAX: Final = 8
"""The nodes with which the first one exchanges files at a time."""
CONNECT_WAIT_S: Final = 30.0
_ERRORS: Final = (ExchangeFailed, OSError, ClientError, HttpProcessingError, ValueError)
Locate = Callable[[int], tuple[HttpPeer, dict[str, str]]]
"""Returns the agent of a node, and the headers of a request for that node."""


class NodeExchange:
    """The files of one running instance.

    Args:
        is_live: Returns whether the instance still runs. Afterwards, its files must not change.
    """

    def __init__(
        self, sandbox: Path, peers: Iterable[int], own_paths: list[str], is_live: Callable[[], bool]
    ) -> None:
        self.files: Final = NodeFiles(sandbox, peers, own_paths)
        self.is_live: Final = is_live
        self._locks = defaultdict[int, asyncio.Lock](asyncio.Lock)
        self._transfers = asyncio.Semaphore(TRANSFERS_MAX)
        self._error = ""

    async def exchange(self, nodes: Iterable[int], locate: Locate, *, is_sending: bool) -> None:
        """Send the first node's changes to some nodes, or fetch theirs. Raises ExchangeFailed.

        After one failure, all exchanges fail, even if nobody has waited for that one.
        """
        others = set(nodes).intersection(self.files.unsent)
        if others and not self._error:
            if is_sending:
                await asyncio.to_thread(self.files.scan)
            await asyncio.gather(*(self._transfer(node, locate, is_sending) for node in others))
        if self._error:
            raise ExchangeFailed(self._error)

    async def _transfer(self, node: int, locate: Locate, is_sending: bool) -> None:
        async with self._locks[node], self._transfers:
            if is_sending and not self.files.unsent[node]:
                return
            peer, headers = locate(node)
            url = peer.url(f"{NODE_SYNC_PATH}/{'accept' if is_sending else 'offer'}")
            body = self.read_changes(node) if is_sending else None
            try:
                async with (
                    create_session(timeout=ClientTimeout(connect=CONNECT_WAIT_S)) as session,
                    session.post(url, headers=headers, data=body, **peer.options) as response,
                ):
                    if response.status != 200:
                        raise ExchangeFailed(detail_in(await response.read()))
                    if not is_sending:
                        await self.apply_changes(node, response.content)
            except _ERRORS as error:
                reason = str(error) or "it does not respond"
                message = f"cannot exchange the changed files with node {node}: {reason}"
                self._error = self._error or message

    async def read_changes(self, peer: int) -> AsyncIterator[bytes]:
        blocks = self.files.pack(peer)
        while self.is_live() and (block := await asyncio.to_thread(next, blocks, b"")):
            yield block

    async def apply_changes(self, peer: int, content: StreamReader) -> None:
        """Apply the blocks of the peer's `read_changes`. Raises ExchangeFailed or OSError."""
        receiver = Receiver(self.files, peer)
        async for data in content.iter_chunked(BLOCK_BYTES):
            if not self.is_live():
                raise ExchangeFailed("its instance has stopped")
            await asyncio.to_thread(receiver.feed, data)
        await asyncio.to_thread(receiver.finish)
