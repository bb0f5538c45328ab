"""Contacts of the Raft link are added, removed and moved while it is in use."""

import asyncio

from tests.harness.conditions import until
from tests.harness.replication.network import GOOD, Dial, User, config, run, running
from tests.harness.replication.real_cluster import free_ports
from trimast.replication.config import PeerAddress
from trimast.replication.transport.network import Network


def test_the_session_of_a_removed_contact_is_closed() -> None:
    async def story(net: Network, user: User, dial: Dial) -> None:
        client = await dial()
        client.say_hello()
        await client.read()
        net.set_contacts({"c": net.contacts["c"]})
        assert await client.is_closed()
        await until(lambda: user.events == [("opened", "a"), ("closed", "a", False)])
        again = await dial()
        again.say_hello(session=2)
        assert "'a' is not a peer" in (await again.read()).refusal.detail

    run(story)


def test_a_new_contact_may_connect() -> None:
    async def story(net: Network, user: User, dial: Dial) -> None:
        stranger = await dial()
        stranger.say_hello(replica_id="aa")
        assert "'aa' is not a peer" in (await stranger.read()).refusal.detail
        net.set_contacts({**net.contacts, "aa": PeerAddress("127.0.0.1", 1)})
        client = await dial()
        client.say_hello(replica_id="aa")
        assert (await client.read()).welcome.replica_id == "b"
        assert user.events == [("opened", "aa")]

    run(story)


def test_unchanged_contacts_keep_their_sessions() -> None:
    async def story(net: Network, user: User, dial: Dial) -> None:
        client = await dial()
        client.say_hello()
        await client.read()
        net.set_contacts(dict(net.contacts))
        client.send(GOOD)
        await until(lambda: len(user.events) == 2)
        assert user.events[1][0] == "received"

    run(story)


def test_a_peer_that_moved_is_dialled_where_it_is_now() -> None:
    async def main() -> None:
        ports = dict(zip("abc", free_ports(3), strict=True))
        here, there = {n: ports[n] for n in "ab"}, {"a": ports["a"], "b": ports["c"]}
        async with running(config("a", here)) as (net, user), running(config("b", here)):
            await until(lambda: user.events == [("opened", "b")])
            async with running(config("b", there)):
                net.set_contacts({"b": PeerAddress("127.0.0.1", there["b"])})
                await until(lambda: len(user.events) == 3)
                assert user.events[1:] == [("closed", "b", False), ("opened", "b")]
                assert net._open["b"].address.endswith(f":{there['b']}")

    asyncio.run(main())


def test_a_peer_that_is_not_at_its_known_address_is_searched_at_that_of_the_settings() -> None:
    async def main() -> None:
        ports = dict(zip("abc", free_ports(3), strict=True))
        by_settings = {n: ports[n] for n in "ab"}
        async with (
            running(config("a", by_settings)) as (net, user),
            # Another replica listens at the old address, and says so.
            running(config("c", {n: ports[n] for n in "ac"})),
        ):
            net.set_contacts({"b": PeerAddress("127.0.0.1", ports["c"])})
            async with running(config("b", by_settings)):
                await until(lambda: user.events == [("opened", "b")])
                assert net._open["b"].address.endswith(f":{ports['b']}")

    asyncio.run(main())
