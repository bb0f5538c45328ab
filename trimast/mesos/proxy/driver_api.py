"""Implements the protocol of native scheduler drivers, to which this process is a Mesos master."""

import asyncio
import uuid
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import aiohttp
import structlog
from aiohttp import web
from google.protobuf.message import DecodeError
from msgspec import Struct
from yarl import URL

from trimast.auth.local_users import LocalUsers
from trimast.mesos.facts import MASTER, MESOS_VERSION
from trimast.mesos.json_writer import message_to_json
from trimast.mesos.proxy.framework import ClientGone, Framework
from trimast.mesos.proxy.leader_stream import LeaderStream, subscribe
from trimast.mesos.zookeeper.nodes import Nodes, nodes_for
from trimast.mesos.zookeeper.server import ZooKeeperServer
from trimast.model.addresses import join_host_port
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.sessions import create_session
from trimast.process.clock import wall_ms
from trimast.process.event_loop import Throttle
from trimast.process.fatal import start_critical_task
from trimast.protos.mesos import driver_pb2
from trimast.protos.mesos.v1.mesos_pb2 import MasterInfo
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event

EVENT: Final = "mesos.scheduler.Event"


RESPONSE_TIMEOUT_S: Final = 600.0
"""The response timeout, which is long so that a paused driver does not lose its framework."""


class DriverAddress(Struct, frozen=True):
    """The `Libprocess-From` header of a driver, such as scheduler-1@10.0.0.1:41234."""

    name: str
    http: str

    @classmethod
    def parse(cls, text: str) -> DriverAddress:
        """Parse the header. Raises ValueError if it is malformed."""
        name, at, http = text.rpartition("@")
        host, colon, port = http.rpartition(":")
        if not (name and at and host and colon and port.isdigit()):
            raise ValueError(f"Libprocess-From should be like scheduler-1@10.0.0.1:41234: {text!r}")
        return cls(name, http)


class Driver:
    """A scheduler driver that receives events over HTTP.

    Args:
        local: The IP address and port at which the driver reached this process. It accepts events
            only from that address.
    """

    def __init__(
        self, session: aiohttp.ClientSession, address: DriverAddress, local: tuple[str, int]
    ) -> None:
        self._session = session
        self._url = URL(f"http://{address.http}/{address.name}/{EVENT}", encoded=True)
        self._local = local
        self.name = address.name

    async def send_event(self, event: Event) -> None:
        """Send an event to the driver. Raises ClientGone."""
        ip, port = self._local
        for offer in event.offers.offers:
            # The driver sends executor messages to this address, and the proxy forwards them.
            offer.url.address.ip = ip
            offer.url.address.port = port
        try:
            async with self._session.post(
                self._url,
                data=event.SerializeToString(),
                headers={"Libprocess-From": f"master@{join_host_port(ip, port)}"},
                timeout=aiohttp.ClientTimeout(RESPONSE_TIMEOUT_S),
            ) as response:
                await response.read()
        except (aiohttp.ClientError, TimeoutError) as error:
            raise ClientGone(str(error) or "no response") from error
        if response.status == 404:
            raise ClientGone("the driver no longer exists in its process")


log = structlog.get_logger()

CONNECT_MAX_S: Final = 2.0


class DriverApi:
    """The libprocess endpoints that scheduler drivers call.

    Args:
        masters: Returns the masters to try, in order.
    """

    def __init__(self, masters: Callable[[], Iterable[HttpPeer]]) -> None:
        self._masters = masters
        self._frameworks: dict[DriverAddress, Framework] = {}
        self._running: set[asyncio.Task[None]] = set()
        self._session: aiohttp.ClientSession | None = None

    def mount(self, app: web.Application) -> None:
        app.router.add_post("/master/mesos.scheduler.Call", self._on_call)
        app.router.add_post("/{agent}/mesos.internal.FrameworkToExecutorMessage", self._on_message)
        app.router.add_post("/master/mesos.internal.DeactivateFrameworkMessage", self._on_abort)
        app.router.add_post("/master/mesos.internal.AuthenticateMessage", self._on_authenticate)
        app.on_startup.append(self._open)
        app.on_cleanup.append(self._close)

    async def _open(self, _app: web.Application) -> None:
        self._session = create_session(
            timeout=aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_MAX_S),
            cookie_jar=aiohttp.DummyCookieJar(),
        )

    async def _close(self, _app: web.Application) -> None:
        for task in self._running:
            task.cancel()
        if self._session is not None:
            await self._session.close()

    async def _on_call(self, request: web.Request) -> web.Response:
        address = _sender(request)
        call = _read_call(await request.read())
        framework = self._frameworks.get(address)
        if framework is not None and call.type == Call.SUBSCRIBE:
            framework.register_again(call)
        elif framework is not None:
            framework.submit(call)
        elif call.type == Call.SUBSCRIBE:
            self._start_framework(request, address, call)
        else:
            # This driver registered with a previous proxy process on this port.
            log.warning("driver_unknown", driver=address.name, remedy="restart its framework")
        return web.Response(status=202)

    async def _on_message(self, request: web.Request) -> web.Response:
        """Forward an executor message. Drivers address it to the proxy; see `Driver.send_event`."""
        message = driver_pb2.FrameworkToExecutorMessage.FromString(await request.read())
        call = Call(type=Call.MESSAGE, framework_id=message.framework_id)
        call.message.agent_id.CopyFrom(message.agent_id)
        call.message.executor_id.CopyFrom(message.executor_id)
        call.message.data = message.data
        framework = self._frameworks.get(_sender(request))
        if framework is not None:
            framework.submit(call)
        return web.Response(status=202)

    async def _on_abort(self, request: web.Request) -> web.Response:
        """Suppress offers for a deactivated framework, whose driver may still be running."""
        framework = self._frameworks.get(_sender(request))
        if framework is not None:
            framework.suppress()
        return web.Response(status=202)

    async def _on_authenticate(self, request: web.Request) -> web.Response:
        remedy = "remove the credential (principal and secret) from the framework's settings"
        log.warning("driver_authenticates", driver=_sender(request).name, remedy=remedy)
        return web.Response(status=202)

    def _start_framework(self, request: web.Request, address: DriverAddress, call: Call) -> None:
        assert self._session is not None
        assert request.transport is not None
        session = self._session
        local = request.transport.get_extra_info("sockname")[:2]

        def connect(call: Call) -> Awaitable[LeaderStream]:
            return subscribe(session, self._masters(), call)

        framework = Framework(call, Driver(session, address, local), connect)
        self._frameworks[address] = framework
        log.info(
            "driver_connected", driver=address.name, framework=call.subscribe.framework_info.name
        )
        task = start_critical_task(framework.run())
        self._running.add(task)

        def ended(_task: asyncio.Task[None]) -> None:
            del self._frameworks[address]
            self._running.discard(task)
            log.info("framework_ended", driver=address.name)

        task.add_done_callback(ended)


def _sender(request: web.Request) -> DriverAddress:
    try:
        return DriverAddress.parse(request.headers.get("Libprocess-From", ""))
    except ValueError as error:
        raise web.HTTPBadRequest(reason=str(error)) from None


def _read_call(body: bytes) -> Call:
    try:
        sent = driver_pb2.Call.FromString(body)
        if sent.type != Call.SUBSCRIBE:
            return Call.FromString(body)
    except DecodeError:
        raise web.HTTPBadRequest(reason="not a call of a scheduler driver") from None
    call = Call(type=Call.SUBSCRIBE)
    call.subscribe.framework_info.CopyFrom(sent.subscribe.framework_info)
    call.subscribe.suppressed_roles.extend(sent.subscribe.suppressed_roles)
    if sent.HasField("framework_id"):
        call.framework_id.CopyFrom(sent.framework_id)
    if sent.subscribe.HasField("offer_constraints"):
        call.subscribe.offer_constraints.CopyFrom(sent.subscribe.offer_constraints)
    return call


# A driver with a fixed address does not reconnect after losing its connection. The proxy therefore
# publishes itself through ZooKeeper, so that drivers reregister after it restarts.


async def serve_zookeeper(ip: str, port: int, zookeeper_port: int) -> ZooKeeperServer:
    """Start a ZooKeeper server that names this process as the leader.

    Args:
        ip, port: The IPv4 address and port at which drivers reach this process.

    Raises:
        CannotListen: The ZooKeeper port is unavailable.
    """
    server = ZooKeeperServer(LocalUsers(), Throttle())
    await server.start(ip, zookeeper_port)
    await server.publish(own_nodes(ip, port, wall_ms()))
    return server


def own_nodes(ip: str, port: int, started_ms: int) -> Nodes:
    """Return the nodes to publish. Clients see each restart as a newer leader."""
    info = MasterInfo(
        id=str(uuid.uuid4()),
        ip=int.from_bytes(bytes(map(int, ip.split("."))), "little"),
        port=port,
        pid=f"{MASTER}@{join_host_port(ip, port)}",
        hostname=ip,
        version=MESOS_VERSION,
    )
    info.address.hostname = info.address.ip = ip
    info.address.port = port
    return nodes_for(started_ms // 1000, message_to_json(info))
