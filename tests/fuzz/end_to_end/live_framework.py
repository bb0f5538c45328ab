"""A framework that stays subscribed, so that malformed ACCEPT calls have offers to use."""

import asyncio
import contextlib
from collections import deque
from collections.abc import Iterable
from dataclasses import replace

from aiohttp import ClientError, ClientSession, ClientTimeout

from tests.fuzz.end_to_end.requests import KnownIds
from tests.fuzz.end_to_end.scheduler_calls import Call, launch, of_framework, subscribe
from trimast.mesos.codecs.statuses import task_state_from_number
from trimast.mesos.recordio import RecordReader
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

_PROTOBUF = "application/x-protobuf"
_Event = scheduler_pb2.Event


class LiveFramework:
    """A subscribed framework that supplies offers.

    Args:
        address: HTTP port of the leader.
        known: the ids of this framework are added.
    """

    def __init__(self, address: str, known: KnownIds) -> None:
        self.known = known
        self._url = f"http://{address}/api/v1/scheduler"
        self._session = ClientSession(timeout=ClientTimeout(total=None))
        self._open_offers: set[str] = set()
        self._has_task = self._is_paused = False
        self._following = asyncio.create_task(self._follow())

    async def close(self) -> None:
        self._following.cancel()
        await asyncio.gather(self._following, return_exceptions=True)
        await self._session.close()

    async def pause(self) -> None:
        """Decline all offers, and get no more, so that jobs get the resources."""
        if self._following.done():
            self._following.result()  # It has failed.
        self._is_paused = True
        await self._say(self._call(Call.SUPPRESS))
        await self._decline(self._open_offers)
        self._forget_offers()

    async def resume(self) -> None:
        self._is_paused = False
        await self._say(self._call(Call.REVIVE))

    async def _follow(self) -> None:
        """Subscribe again when the stream ends: malformed requests may tear the framework down."""
        while True:
            with contextlib.suppress(ClientError):
                await self._subscribe()
            await asyncio.sleep(0.1)

    async def _subscribe(self) -> None:
        self._forget_offers()
        self._has_task = False
        reader = RecordReader()
        headers = {"Content-Type": _PROTOBUF, "Accept": _PROTOBUF}
        data = subscribe("live").SerializeToString()
        async with self._session.post(self._url, data=data, headers=headers) as stream:
            stream_id = stream.headers.get("Mesos-Stream-Id", "")
            self.known = replace(self.known, stream_id=stream_id)
            async for part in stream.content.iter_any():
                for record in reader.feed(part):
                    await self._receive(_Event.FromString(record))

    async def _receive(self, event: scheduler_pb2.Event) -> None:
        match event.type:
            case _Event.SUBSCRIBED:
                framework_id = event.subscribed.framework_id.value
                self.known = replace(self.known, framework_id=framework_id)
            case _Event.OFFERS:
                await self._receive_offers([offer.id.value for offer in event.offers.offers])
            case _Event.RESCIND:
                gone = event.rescind.offer_id.value
                self._open_offers.discard(gone)
                with contextlib.suppress(ValueError):
                    self.known.offers.remove(gone)
            case _Event.UPDATE:
                status = event.update.status
                if status.task_id.value == self.known.task_id and has_ended(status):
                    self._has_task = False
                await self._acknowledge(status)
            case _:
                pass

    async def _receive_offers(self, offers: list[str]) -> None:
        if self._is_paused:  # They were sent before the leader had received SUPPRESS.
            await self._decline(offers)
            return
        self._open_offers.update(offers)
        self.known.offers.extend(offers)
        if not self._has_task:
            self._has_task = True
            await self._say(launch(self.known, self.known.task_id, "sleep 100000"))

    async def _decline(self, offers: Iterable[str]) -> None:
        call = self._call(Call.DECLINE)
        for offer_id in offers:
            call.decline.offer_ids.add(value=offer_id)
        await self._say(call)

    async def _acknowledge(self, status: mesos_pb2.TaskStatus) -> None:
        if status.uuid:
            call = self._call(Call.ACKNOWLEDGE)
            call.acknowledge.agent_id.CopyFrom(status.agent_id)
            call.acknowledge.task_id.CopyFrom(status.task_id)
            call.acknowledge.uuid = status.uuid
            await self._say(call)

    def _forget_offers(self) -> None:
        self._open_offers.clear()
        self.known = replace(self.known, offers=deque())

    def _call(self, kind: Call.Type.ValueType) -> Call:
        return of_framework(kind, self.known.framework_id)

    async def _say(self, call: Call) -> None:
        headers = {"Content-Type": _PROTOBUF, "Mesos-Stream-Id": self.known.stream_id}
        async with self._session.post(self._url, data=call.SerializeToString(), headers=headers):
            pass


def has_ended(status: mesos_pb2.TaskStatus) -> bool:
    return task_state_from_number(status.state).is_terminal
