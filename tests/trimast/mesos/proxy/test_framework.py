"""A framework keeps its id and its driver over failovers, and terminates with them."""

import asyncio

import pytest

from tests.harness.mesos.proxy_fakes import FakeDriver, FakeStream, as_any
from tests.harness.mesos.proxy_messages import launch, offers, subscribed
from trimast.mesos.proxy import framework as subject
from trimast.mesos.proxy.framework import Framework
from trimast.mesos.proxy.leader_stream import CallRefused
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event


class Cluster:
    """Each subscription gets a stream of its own."""

    def __init__(self) -> None:
        self.subscriptions: asyncio.Queue[tuple[str, FakeStream]] = asyncio.Queue()
        self.driver = FakeDriver()
        subscribe = Call(type=Call.SUBSCRIBE)
        subscribe.subscribe.framework_info.name = "n"
        subscribe.subscribe.framework_info.user = "u"
        self.framework = Framework(subscribe, as_any(self.driver), as_any(self.connect))

    async def connect(self, call: Call) -> FakeStream:
        stream, self.last = FakeStream(), call.subscribe
        assert call.framework_id == call.subscribe.framework_info.id
        self.subscriptions.put_nowait((call.framework_id.value, stream))
        stream.put(subscribed())
        return stream

    async def next(self) -> tuple[str, FakeStream]:
        return await self.subscriptions.get()

    async def told(self) -> int:
        return (await self.driver.told.get()).type


@pytest.fixture(autouse=True)
def _at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subject, "RETRY_S", 0.0)


def test_the_driver_hears_of_a_failover_only_that_its_offers_are_void() -> None:
    async def story() -> None:
        cluster = Cluster()
        running = asyncio.create_task(cluster.framework.run())
        known_as, stream = await cluster.next()
        assert known_as == ""
        stream.put(offers("o1", "o2"))
        assert [await cluster.told(), await cluster.told()] == [Event.SUBSCRIBED, Event.OFFERS]
        cluster.framework.submit(launch("t1"))  # It uses o1.
        stream.close()
        known_as, stream = await cluster.next()
        assert known_as == "f1"
        rescind = await cluster.driver.told.get()
        assert (rescind.type, rescind.rescind.offer_id.value) == (Event.RESCIND, "o2")
        cluster.framework.submit(Call(type=Call.TEARDOWN))
        while (await stream.received.get()).type != Call.TEARDOWN:
            pass
        stream.close()
        await running

    asyncio.run(story())


def test_a_driver_that_looks_for_its_master_again_is_registered_again() -> None:
    async def story() -> None:
        cluster = Cluster()
        running = asyncio.create_task(cluster.framework.run())
        await cluster.next()
        assert await cluster.told() == Event.SUBSCRIBED
        repeated = Call(type=Call.SUBSCRIBE)
        cluster.framework.register_again(repeated)
        repeated.framework_id.value = "f1"
        cluster.framework.register_again(repeated)
        assert (await cluster.next())[0] == "f1"
        assert await cluster.told() == Event.SUBSCRIBED
        assert cluster.subscriptions.empty()
        running.cancel()

    asyncio.run(story())


def test_the_next_leader_gets_what_the_last_one_has_accepted() -> None:
    async def story() -> None:
        cluster = Cluster()
        running = asyncio.create_task(cluster.framework.run())
        _, stream = await cluster.next()
        stream.refuses = Call.UPDATE_FRAMEWORK
        refused = Call(type=Call.UPDATE_FRAMEWORK)
        refused.update_framework.framework_info.name = "invalid"
        await cluster.framework.submit(Call(type=Call.SUPPRESS))
        assert (await cluster.framework.submit(refused)).status == 400
        stream.close()
        await cluster.next()
        assert (cluster.last.framework_info.name, *cluster.last.suppressed_roles) == ("n", "*")
        running.cancel()

    asyncio.run(story())


def test_a_framework_terminates_with_its_driver() -> None:
    async def story() -> None:
        cluster = Cluster()
        cluster.driver.is_gone = True
        await cluster.framework.run()

    asyncio.run(story())


def test_a_refusal_reaches_the_framework() -> None:
    async def story() -> None:
        cluster = Cluster()

        async def refuse(_call: Call) -> FakeStream:
            raise CallRefused(403, "not you")

        framework = Framework(Call(), as_any(cluster.driver), as_any(refuse))
        await framework.run()
        assert (await cluster.driver.told.get()).error.message == "not you"

    asyncio.run(story())


def test_a_teardown_succeeds_if_the_stream_closes_before_its_response() -> None:
    async def story() -> None:
        cluster, stream = Cluster(), FakeStream(loses=Call.TEARDOWN)

        async def refuse(_call: Call) -> FakeStream:
            raise CallRefused(400, "Framework has been removed")

        framework = Framework(Call(type=Call.SUBSCRIBE), as_any(cluster.driver), as_any(refuse))
        stream.put(subscribed())
        response = framework.submit(Call(type=Call.TEARDOWN))
        await framework.run(as_any(stream))
        assert response.result().status == 202
        assert await cluster.told() == Event.SUBSCRIBED
        assert cluster.driver.told.empty()

    asyncio.run(story())


def test_a_teardown_fails_if_the_next_leader_refuses_the_framework_for_another_reason() -> None:
    async def story() -> None:
        cluster, stream = Cluster(), FakeStream(loses=Call.TEARDOWN)

        async def refuse(_call: Call) -> FakeStream:
            raise CallRefused(401, "The token has been revoked")

        framework = Framework(Call(type=Call.SUBSCRIBE), as_any(cluster.driver), as_any(refuse))
        stream.put(subscribed())
        response = framework.submit(Call(type=Call.TEARDOWN))
        await framework.run(as_any(stream))
        assert response.result().status == 403
        assert await cluster.told() == Event.SUBSCRIBED
        assert cluster.driver.told.get_nowait().error.message == "The token has been revoked"

    asyncio.run(story())
