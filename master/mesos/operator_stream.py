"""Serves SUBSCRIBE of the operator API: the state of the cluster, then events."""

from collections.abc import Iterator
from typing import Final

import structlog
from aiohttp import web

from trimast.auth.principal import current_user
from trimast.master.mesos.live_stream import LiveStream
from trimast.master.mesos.operator_events import HEARTBEAT, ClusterWatch, Watcher
from trimast.master.mesos.operator_queries import fill_state
from trimast.master.mesos.redirects import NO_LEADER
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.streams import SlowReader
from trimast.master.views.registry_view import take_view
from trimast.mesos.calls import Refusal, in_slices
from trimast.mesos.recordio import to_record
from trimast.mesos.renderer import Renderer
from trimast.process.event_loop import Throttle
from trimast.process.fair_slots import FairSlots
from trimast.protos.mesos.v1.master import master_pb2

log = structlog.get_logger()

STATES_WRITTEN_MAX: Final = 16
"""How many clients of one user may receive the state at once, each from a copy in memory."""
STATE_READ_TIMEOUT_S: Final = 30.0


class OperatorStream:
    def __init__(
        self, leader_check: LeaderCheck, renderer: Renderer, watch: ClusterWatch, throttle: Throttle
    ) -> None:
        self._leader_check = leader_check
        self._throttle = throttle
        self._renderer = renderer
        self._watch = watch
        self._writing_states = FairSlots("states being sent", 2 * STATES_WRITTEN_MAX)

    async def serve(
        self, request: web.Request, leader: ActiveLeader, content_type: str
    ) -> web.StreamResponse:
        """Serve the stream until either side closes it.

        Raises:
            Refusal: The stream cannot start now.
        """
        number, watcher = self._watch.join(content_type)
        stream = LiveStream(request, content_type, self._throttle, watcher.outbox.close)
        try:
            state = await self._renderer.render(
                ("SUBSCRIBED", content_type), lambda: self._state(leader, content_type)
            )
            async with self._writing_states.hold(current_user()):
                # Many clients may wait for the same state; other work runs between them.
                await self._throttle.acquire()
                await stream.begin()
                await stream.send_record(to_record(state), timeout_s=STATE_READ_TIMEOUT_S)
            await self._send_events(stream, watcher)
        except ConnectionError:
            pass  # The client has disconnected.
        except SlowReader:
            log.warning("slow_watcher_cut_off", peer=request.remote)
            self._watch.count_slow()
            stream.break_off()
        finally:
            stream.end()
            self._watch.leave(number)
        return stream.response

    def _state(self, leader: ActiveLeader, content_type: str) -> Iterator[bytes]:
        """Yield the state for all waiting watchers, which receive later changes as events."""
        if self._leader_check.leadership.leader is not leader:
            raise Refusal(503, NO_LEADER)
        self._watch.begin_sync(content_type)
        heartbeat_s = leader.state.settings.heartbeat_ms / 1000
        self._watch.start_heartbeats(heartbeat_s)
        event = master_pb2.Event(type=master_pb2.Event.SUBSCRIBED)
        event.subscribed.heartbeat_interval_seconds = heartbeat_s
        event.subscribed.get_state.SetInParent()
        steps = fill_state(event.subscribed.get_state, take_view(leader.state))
        return in_slices(event, steps, content_type)

    async def _send_events(self, stream: LiveStream, watcher: Watcher) -> None:
        await stream.send_record(HEARTBEAT.record(watcher.content_type))
        async for batch in watcher.outbox.batches():
            for event in batch:
                await stream.send_record(event.record(watcher.content_type))
        if watcher.outbox.overflowed:
            raise SlowReader
