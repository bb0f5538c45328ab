"""Reads HTTP request bodies, with a common memory limit for all unfinished ones."""

import asyncio
from typing import Final

import structlog
from aiohttp import web

log = structlog.get_logger()

ALL_BODIES_BYTES_MAX: Final = 64 * 1024 * 1024
UNFINISHED_BODIES_MAX: Final = 1_000
"""Half of the smallest connection limit of any server."""
BODY_MAX_S: Final = 30.0


class BodyRefused(Exception):
    """The body could not be read completely. The message is returned to the client."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


class _Body:
    def __init__(self, deadline: asyncio.Timeout) -> None:
        self.deadline = deadline
        self.data = bytearray()
        self.is_evicted = False


class BodyBudget:
    """When the budget is exceeded, the request without new data for the longest time is refused.

    Bodies that never end therefore make room for new ones. Refusing the newest request instead
    would let a few clients lock out all others.

    Args:
        bytes_max: of all unfinished bodies together.
        bodies_max: number of unfinished bodies.
        body_max_s: timeout for one body.
    """

    def __init__(
        self,
        *,
        bytes_max: int = ALL_BODIES_BYTES_MAX,
        bodies_max: int = UNFINISHED_BODIES_MAX,
        body_max_s: float = BODY_MAX_S,
    ) -> None:
        self._bytes_max = bytes_max
        self._bodies_max = bodies_max
        self._body_max_s = body_max_s
        self._unfinished: dict[_Body, None] = {}
        """Ordered by the time of their last data."""
        self._bytes_held = 0

    @property
    def bytes_held(self) -> int:
        return self._bytes_held

    async def read(self, request: web.Request) -> bytes:
        """Read a whole body.

        Raises:
            BodyRefused: it took too long (408), or the budget was exceeded (503).
            HTTPRequestEntityTooLarge
        """
        body = _Body(asyncio.timeout(self._body_max_s))
        try:
            async with body.deadline:
                self._unfinished[body] = None
                if len(self._unfinished) > self._bodies_max:
                    self._evict_oldest()
                while (data := await request.content.readany()) and not body.is_evicted:
                    self._add(body, data, request.client_max_size)
        except TimeoutError:
            if not body.is_evicted:
                text = f"The body was not received within {self._body_max_s:.0f} s"
                raise BodyRefused(408, text) from None
        finally:
            self._forget(body)
        if body.is_evicted:
            log.debug("http_body_given_up", peer=request.remote, path=request.path)
            raise BodyRefused(
                503,
                f"Too many unfinished requests (more than {self._bodies_max}, or {self._bytes_max}"
                " bytes), and this one had received no data for the longest time: send it again",
            )
        return bytes(body.data)

    def _add(self, body: _Body, data: bytes, one_bytes_max: int) -> None:
        body.data += data
        self._bytes_held += len(data)
        self._unfinished[body] = self._unfinished.pop(body)  # Move it to the end.
        if len(body.data) > one_bytes_max:
            raise web.HTTPRequestEntityTooLarge(one_bytes_max, len(body.data))
        while self._bytes_held > self._bytes_max:
            self._evict_oldest()

    def _evict_oldest(self) -> None:
        body = next(iter(self._unfinished))
        self._forget(body)
        body.is_evicted = True
        body.data.clear()  # Its reader only resumes in a later event loop iteration.
        if not body.deadline.expired():
            body.deadline.reschedule(asyncio.get_running_loop().time())

    def _forget(self, body: _Body) -> None:
        if body in self._unfinished:
            del self._unfinished[body]
            self._bytes_held -= len(body.data)


BODIES: Final = web.AppKey("bodies", BodyBudget)
"""The budget of an application, shared by all its handlers."""
