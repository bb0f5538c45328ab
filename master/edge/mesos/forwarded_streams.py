"""Relays a scheduler's event stream from the leader to a client of this follower."""

from typing import Final

import aiohttp
import structlog
from aiohttp import web
from prometheus_client import CollectorRegistry, Gauge

from master.edge.mesos.live_stream import LiveStream
from master.edge.streams import SlowReader
from trimast.edge.http_chunks import whole_chunks
from trimast.edge.slicing import rest
from trimast.edge.turns import Throttle

log = structlog.get_logger()

STREAM_ID: Final = "Mesos-Stream-Id"
KNOWN_MAX: Final = 10_000
CLOSE_BATCH_SIZE: Final = 50
"""The number of streams that are closed in one event loop iteration."""


class ForwardedStreams:
    """The scheduler streams that this follower relays. `throttle` is shared with other streams."""

    def __init__(self, throttle: Throttle, registry: CollectorRegistry) -> None:
        self._throttle = throttle
        self._leaders: dict[aiohttp.ClientResponse, str] = {}
        self._known: dict[str, None] = {}
        """The ids of recent streams, oldest first."""
        gauge = Gauge(
            "trimast_master_streams_forwarded",
            "Schedulers that are subscribed at the leader through this follower.",
            registry=registry,
        )
        gauge.set_function(self.__len__)

    def __len__(self) -> int:
        return len(self._leaders)

    def knows(self, stream_id: str) -> bool:
        """Return whether a stream was recently forwarded here, or was served here as leader."""
        return stream_id in self._known

    def remember(self, stream_id: str) -> None:
        self._known[stream_id] = None
        if len(self._known) > KNOWN_MAX:
            del self._known[next(iter(self._known))]

    async def forward(
        self, request: web.Request, answer: aiohttp.ClientResponse, leader: str
    ) -> web.StreamResponse:
        """Relay a stream until the leader closes it or either side disconnects.

        If the leader fails, the client's connection is cut in the middle of the response, as if the
        client had been connected to the leader itself.

        Args:
            leader: The leader's HTTP address.
        """
        headers = {STREAM_ID: answer.headers[STREAM_ID]}
        self.remember(answer.headers[STREAM_ID])
        stream = LiveStream(request, answer.content_type, self._throttle, answer.close, headers)
        self._leaders[answer] = leader
        try:
            await stream.begin()
            async for record in whole_chunks(answer):
                await stream.send_record(record)
        except aiohttp.ClientError:
            stream.end_early()
        except ConnectionError:
            pass  # The client has disconnected.
        except SlowReader:
            log.warning("slow_reader_disconnected", peer=request.remote)
            stream.break_off()
        finally:
            del self._leaders[answer]
            stream.end()
            answer.close()
        return stream.response

    async def close_other_leaders(self, leader: str) -> None:
        """Close all streams of earlier leaders, whose connections may stay open after a crash."""
        outdated = [answer for answer, address in self._leaders.items() if address != leader]
        for number, answer in enumerate(outdated, 1):
            answer.close()
            if number % CLOSE_BATCH_SIZE == 0:
                await rest()
