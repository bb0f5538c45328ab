"""Events reach the driver as from a master of Mesos."""

import asyncio

import aiohttp
import pytest
from aiohttp import web

from protos.mesos.v1.scheduler.scheduler_pb2 import Event
from tests.trimast.cli.libmesos.messages import offers
from trimast.cli.libmesos.driver import Driver, DriverAddress
from trimast.cli.libmesos.framework import ClientGone
from trimast.edge.http_server import HttpServer, new_application


def test_messages_for_executors_come_here_instead_of_to_the_agent() -> None:
    async def story() -> None:
        told: list[tuple[str, str, Event]] = []

        async def hear(request: web.Request) -> web.Response:
            event = Event.FromString(await request.read())
            told.append((request.path, request.headers["Libprocess-From"], event))
            return web.Response(status=202)

        app = new_application()
        app.router.add_post("/scheduler(1)/{path}", hear)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        async with aiohttp.ClientSession() as session:
            address = DriverAddress.parse(f"scheduler(1)@{server.address}")
            driver = Driver(session, address, ("10.0.0.1", 5080))
            await driver.send_event(offers("o1"))
            stopped = DriverAddress("scheduler(2)", server.address)
            with pytest.raises(ClientGone, match="no longer exists"):
                await Driver(session, stopped, ("10.0.0.1", 5080)).send_event(offers("o1"))
            await server.stop()
            with pytest.raises(ClientGone):
                await driver.send_event(offers("o2"))
        [(path, sender, event)] = told
        assert (path, sender) == ("/scheduler(1)/mesos.scheduler.Event", "master@10.0.0.1:5080")
        address_of_agent = event.offers.offers[0].url.address
        assert (address_of_agent.ip, address_of_agent.port) == ("10.0.0.1", 5080)

    asyncio.run(story())


@pytest.mark.parametrize("text", ["", "scheduler", "scheduler@10.0.0.1", "@10.0.0.1:1", "s@h:x"])
def test_other_senders_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match="Libprocess-From should be like"):
        DriverAddress.parse(text)
