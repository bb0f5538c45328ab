import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random

import pytest

from tests.harness.clients.cluster_of_fakes import master
from tests.harness.conditions import until
from trimast.model.backoff import retry_delay_ms
from trimast.model.ids import MasterId
from trimast.net.client import leader_search
from trimast.net.grpc import leader_finder
from trimast.net.grpc.leader_finder import LeaderAddress, LeaderFinder, NoLeader
from trimast.process.clock import monotonic_ms
from trimast.protos.trimast.v1 import cluster_pb2

NOBODY = "127.0.0.1:1"
HOUR_MS = 3_600_000


@pytest.fixture
def _no_query_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a search hang if it waits for a master that does not respond."""
    monkeypatch.setattr(leader_search, "QUERY_TIMEOUT_S", HOUR_MS / 1000)


@asynccontextmanager
async def finder(*addresses: str) -> AsyncIterator[LeaderFinder]:
    finder = LeaderFinder(addresses, random=Random(1))
    try:
        yield finder
    finally:
        await finder.close()


def test_the_leader_is_found_among_followers_and_dead_masters() -> None:
    async def main() -> None:
        async with (
            master(master_id="m-1") as first,
            master(master_id="m-2", leading=True, epoch=4, leader_http="h:1") as second,
            finder(NOBODY, first.address, second.address) as finding,
        ):
            leader = await finding.find(5)
            assert leader == LeaderAddress(MasterId("m-2"), second.address, "h:1", 4)

    asyncio.run(main())


def test_of_two_leaders_the_one_with_the_later_epoch_is_chosen(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # On a busy machine, the second response may take longer than the usual wait for it.
    monkeypatch.setattr(leader_search, "GRPC_SECOND_OPINION_S", 30.0)
    monkeypatch.setattr(leader_search, "QUERY_TIMEOUT_S", 30.0)

    async def main() -> None:
        async with (
            master(master_id="old", leading=True, epoch=4) as old,
            master(master_id="new", leading=True, epoch=5) as new,
            finder(old.address, new.address) as finding,
        ):
            assert (await finding.find(5)).master_id == "new"

    asyncio.run(main())


def test_a_leader_of_an_old_epoch_is_not_accepted() -> None:
    async def main() -> None:
        async with (
            master(master_id="old", leading=True, epoch=4) as old,
            finder(old.address) as finding,
        ):
            assert (await finding.find(30, epoch_min=4)).master_id == "old"
            with pytest.raises(NoLeader, match="is old and claims to lead epoch 4"):
                await finding.find(0.2, epoch_min=5)

    asyncio.run(main())


def test_masters_are_found_through_other_masters() -> None:
    async def main() -> None:
        async with master(master_id="m-2", leading=True, epoch=1) as second:
            others = [cluster_pb2.MasterAddress(id="m-2", grpc=second.address)]
            async with (
                master(master_id="m-1", masters=others) as first,
                finder(first.address) as finding,
            ):
                assert (await finding.find(5)).master_id == "m-2"
                assert finding.addresses == (first.address, second.address)

    asyncio.run(main())


@pytest.mark.parametrize("knows_leader", [True, False])
def test_masters_without_a_connection_are_asked_only_if_the_others_do_not_know(
    knows_leader: bool,
) -> None:
    async def main() -> None:
        async with (
            master(master_id="leads", leading=True, epoch=4) as leading,
            master(master_id="follows") as follower,
            master(master_id="other") as other,
            finder(leading.address, follower.address, other.address) as finding,
        ):
            if knows_leader:
                follower.reply.leader_id = "leads"
                follower.reply.leader_grpc = leading.address
            await finding.stub(follower.address).GetLeader(cluster_pb2.GetLeaderRequest())
            assert (await finding.find(10)).master_id == "leads"
            assert (other.asked == 0) is knows_leader

    asyncio.run(main())


@pytest.mark.usefixtures("_no_query_timeout")
def test_a_leader_elected_later_is_found_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    delays_ms: list[int] = []

    def record_delay(attempt: int, random: Random, *, first_ms: int, max_ms: int) -> int:
        delays_ms.append(retry_delay_ms(attempt, random, first_ms=first_ms, max_ms=max_ms))
        return delays_ms[-1]

    monkeypatch.setattr(leader_finder, "retry_delay_ms", record_delay)

    async def main() -> None:
        async with master(master_id="m-1") as first, finder(first.address) as finding:
            asyncio.get_running_loop().call_later(
                0.5, first.reply.MergeFrom, cluster_pb2.GetLeaderReply(leading=True, epoch=2)
            )
            assert (await finding.find(30)).epoch == 2
            assert all(delay_ms <= 100 for delay_ms in delays_ms)
            assert first.asked < 20

    asyncio.run(main())


@pytest.mark.usefixtures("_no_query_timeout")
def test_a_master_that_does_not_respond_is_not_waited_for() -> None:
    async def main() -> None:
        with socket.create_server(("127.0.0.1", 0)) as unresponsive:
            port = unresponsive.getsockname()[1]
            await find_beside(f"127.0.0.1:{port}")

    async def find_beside(unresponsive: str) -> None:
        async with (
            master(master_id="m-1", leading=True, epoch=1) as first,
            finder(unresponsive, first.address) as finding,
        ):
            leader = await asyncio.wait_for(finding.find(), 30)
            assert leader.master_id == "m-1"

    asyncio.run(main())


@pytest.mark.usefixtures("_no_query_timeout")
def test_a_frozen_master_does_not_hold_up_the_queries_to_the_others() -> None:
    async def main() -> None:
        with socket.create_server(("127.0.0.1", 0)) as frozen:
            async with (
                master(master_id="m-1") as first,
                finder(f"127.0.0.1:{frozen.getsockname()[1]}", first.address) as finding,
            ):
                looking = asyncio.create_task(finding.find())
                await until(lambda: first.asked >= 2)
                first.reply.leading = True
                assert (await looking).master_id == "m-1"

    asyncio.run(main())


@pytest.mark.usefixtures("_no_query_timeout")
def test_an_agent_tells_masters_that_the_leader_they_name_does_not_respond_to_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def told_by(agent: str, after_ms: int) -> set[str]:
        monkeypatch.setattr(leader_finder, "PARTITIONED_AFTER_MS", after_ms)
        async with (
            master(master_id="m-2", leader_id="m-1") as follower,
            finder(NOBODY, follower.address) as finding,
        ):
            finding.agent = agent
            search = asyncio.create_task(finding.find())
            # The delays between six rounds add up to more than 200 ms.
            await until(lambda: follower.asked >= 6)
            assert search.cancel(), "no leader was found"
            await asyncio.wait([search])
            return follower.partitioned

    async def main() -> None:
        assert await told_by("a-1", after_ms=100) == {"", "a-1"}
        assert await told_by("a-1", after_ms=60_000) == {""}, "the leader may only be busy"
        assert await told_by("", after_ms=100) == {""}, "frameworks follow the agents"

    asyncio.run(main())


@pytest.mark.parametrize("ending", ["invitation", "leader found", "another leader named"])
def test_an_earlier_outage_does_not_count_against_the_next_leader(
    ending: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    skipped_ms = 0
    monkeypatch.setattr(leader_finder, "monotonic_ms", lambda: monotonic_ms() + skipped_ms)
    monkeypatch.setattr(leader_finder, "PARTITIONED_AFTER_MS", HOUR_MS)
    for name in ("GRPC_SECOND_OPINION_S", "GRPC_STRAGGLERS_STEP_S", "QUERY_TIMEOUT_S"):
        monkeypatch.setattr(leader_search, name, 30.0)  # Each round hears both masters.

    async def main() -> None:
        nonlocal skipped_ms
        async with (
            master(master_id="m-2", leader_id="m-1") as second,
            master(master_id="m-3", leader_id="m-1") as third,
            finder(second.address, third.address) as finding,
        ):

            async def search_in_vain() -> None:
                asked = second.asked
                search = asyncio.create_task(finding.find())
                await until(lambda: second.asked >= asked + 3)
                search.cancel()
                await asyncio.wait([search])

            finding.agent = "first outage"
            await search_in_vain()
            skipped_ms = HOUR_MS
            if ending == "invitation":
                await finding.learn_from(cluster_pb2.GetLeaderReply(master_id="m-1", leading=True))
            elif ending == "leader found":  # The other follower still names the old one.
                third.reply.leading = True
                await finding.find()
                third.reply.leading = False
            else:
                second.reply.leader_id = third.reply.leader_id = "m-4"
                await search_in_vain()
            finding.agent = "second outage"
            await search_in_vain()
            assert "second outage" not in second.partitioned

    asyncio.run(main())


def test_the_error_after_a_timeout_quotes_each_master() -> None:
    async def main() -> None:
        async with (
            master(master_id="m-1", term=3) as first,
            master(master_id="m-2", leader_id="m-9", term=3) as second,
            finder(NOBODY, first.address, second.address) as finding,
        ):
            with pytest.raises(NoLeader) as error:
                await finding.find(1.0)
            assert error.value.responses == {
                NOBODY: "cannot be reached (UNAVAILABLE)",
                first.address: "is m-1 and knows no leader (term 3)",
                second.address: "is m-2 and knows m-9 to lead (term 3)",
            }

    asyncio.run(main())


def test_a_master_without_time_to_respond_is_quoted_with_its_last_response() -> None:
    async def main() -> None:
        async with master(master_id="m-1", term=3) as slow, finder(slow.address) as finding:
            for slow.is_unresponsive, timeout_s in ((False, 1.0), (True, 0.1)):
                with pytest.raises(NoLeader, match=r"is m-1 and knows no leader \(term 3\)"):
                    await finding.find(timeout_s)

    asyncio.run(main())


def test_a_refused_client_fails_at_once_and_an_agent_keeps_trying() -> None:
    async def main() -> None:
        async with master(leading=True) as refusing, finder(NOBODY, refusing.address) as finding:
            refusing.refuses = "this cluster belongs to alice"
            with pytest.raises(NoLeader) as error:
                await finding.find(60)
            assert str(error.value) == (
                f"no master serves this user: {NOBODY} cannot be reached (UNAVAILABLE); "
                f"{refusing.address} refuses: this cluster belongs to alice"
            )
            finding.agent = "a-1"
            refusing.serves_from = refusing.asked + 5
            assert (await finding.find(60)).grpc == refusing.address

    asyncio.run(main())


def test_a_client_gives_more_and_more_time_to_a_leader_that_the_followers_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def main() -> None:
        async with (
            master(master_id="m-1", leading=True, epoch=1) as overloaded,
            master(master_id="m-2", leader_id="m-1", leader_grpc=overloaded.address) as follower,
            finder(follower.address, overloaded.address) as finding,
        ):
            overloaded.needs_s = 1.0
            # For the finder, each query to the follower takes 1.2 seconds.
            monkeypatch.setattr(leader_finder, "monotonic_ms", lambda: 1200 * follower.asked)
            assert (await finding.find(100)).master_id == "m-1"

    asyncio.run(main())


def test_without_addresses_the_search_fails() -> None:
    with pytest.raises(ValueError, match="specify at least one master"):
        LeaderFinder([], random=Random(1))


def test_a_poll_does_not_wait_for_a_frozen_master() -> None:
    async def main() -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            frozen = f"127.0.0.1:{listener.getsockname()[1]}"
            async with master(master_id="m-2") as second, finder(frozen, second.address) as finding:
                replies = await finding.poll(timeout_s=600, stragglers_s=0)
                assert finding.no_leader().responses.keys() == {second.address}
                assert replies[frozen] is None

    asyncio.run(main())


def test_a_revoked_master_is_ignored_with_the_masters_that_it_names() -> None:
    async def main() -> None:
        stranger = cluster_pb2.MasterAddress(id="m-4", grpc=NOBODY)
        async with master(master_id="m-1", leading=True, key=b"1", masters=[stranger]) as revoked:
            finding = LeaderFinder(
                [revoked.address], random=Random(1), is_revoked=lambda key: key == b"1"
            )
            assert await finding.poll(30) == {revoked.address: None}
            assert "is the revoked master m-1" in str(finding.no_leader())
            await finding.close()

    asyncio.run(main())
