"""Masters are added, removed and replaced, without affecting tasks and clients."""

import asyncio
import contextlib
import dataclasses
import socket
from pathlib import Path

import pytest

from tests.harness.cluster.disasters import lose, recover, trimast
from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.cluster.long_task import TaskHolder, all_started, driver_for
from tests.harness.cluster.membership_changes import (
    change,
    members_by,
    only,
    shape,
    start,
    voters,
    with_more,
    writing,
)
from tests.harness.cluster.registry_client import until_all_have
from trimast.local.cluster_file import Master, save
from trimast.local.failover import leader_of
from trimast.local.lifecycle import bring_down, bring_up, cluster_in, kill_member, revive
from trimast.local.startup import log_of, start_member

pytestmark = pytest.mark.long


def test_one_master_becomes_three_then_five_then_three(start_cluster: StartCluster) -> None:
    started = start_cluster(masters=1, agents=2)
    directory = started.directory

    async def story() -> None:
        holder = TaskHolder(4, directory / "long.ledger")
        async with asyncio.timeout(120), driver_for(holder, started):
            processes = await all_started(holder)
            cluster = with_more(started, "m2", "m3", "m4", "m5")
            async with writing(cluster) as writer:

                async def add(*new: str) -> None:
                    start(directory, *new)
                    shapes = [shape(cluster, name) for name in new]
                    what = f"{', '.join(new)} added"
                    await writer.gap_during(what, lambda: change(directory, "add", *shapes))

                await add("m2", "m3")
                assert voters(directory) == ["m1", "m2", "m3"]
                await add("m4", "m5")
                assert voters(directory) == ["m1", "m2", "m3", "m4", "m5"]
                leader = await leader_of(cluster, 10)
                other = "m1" if leader.id != "m1" else "m2"
                await writer.gap_during(
                    f"{leader.id}, which leads, and {other} removed",
                    lambda: change(directory, "remove", leader.id, other),
                )
                # The removed masters can be switched off now.
                for gone in (leader.id, other):
                    kill_member(cluster_in(directory), gone)
                await writer.next_write()
                left = voters(directory)
                assert sorted({*left, leader.id, other}) == ["m1", "m2", "m3", "m4", "m5"]
                wanted = set(writer.client.acknowledged)
                await until_all_have(writer.client, only(cluster, *left), wanted)
            holder.assert_untouched(processes)

    asyncio.run(story())


def test_a_replaced_master_does_no_harm_when_it_returns(
    start_cluster: StartCluster,
) -> None:
    started = start_cluster(masters=3, agents=1)
    directory = started.directory

    async def story() -> None:
        holder = TaskHolder(2, directory / "long.ledger")
        async with asyncio.timeout(90), driver_for(holder, started):
            processes = await all_started(holder)
            cluster = with_more(started, "m4")
            dead = (await leader_of(started, 10)).id
            async with writing(cluster) as writer:
                await writer.gap_during(
                    f"{dead} killed", lambda: kill_member(cluster_in(directory), dead)
                )
                start(directory, "m4")
                await writer.gap_during(
                    f"{dead} replaced",
                    lambda: change(directory, "replace", dead, shape(cluster, "m4")),
                )
                left = sorted({"m1", "m2", "m3", "m4"} - {dead})
                assert voters(directory) == left
                # The removed master restarts with its old data, and learns that it is no member.
                start(directory, dead)
                while (await members_by(cluster, dead)).configuration < 2:  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
                assert not (await members_by(cluster, dead)).votes
                await writer.next_write()
                wanted = set(writer.client.acknowledged)
                await until_all_have(writer.client, only(cluster, *left), wanted)
            holder.assert_untouched(processes)

    asyncio.run(story())


def test_a_local_cluster_restarts_after_one_of_its_masters_was_removed(
    start_cluster: StartCluster,
) -> None:
    cluster = start_cluster(masters=3, agents=1)
    directory = cluster.directory
    gone = asyncio.run(leader_of(cluster, 10)).id
    left = change(directory, "remove", gone)
    assert gone not in left
    assert len(left) == 2
    kill_member(cluster_in(directory), gone)
    assert [member.id for member in asyncio.run(revive(directory))] == [gone]
    bring_down(directory)
    asyncio.run(bring_up(directory))
    trimast("run", "--dir", str(directory), "--", "true")
    assert voters(directory) == left
    # With the data on its disk it can become a member again.
    assert change(directory, "add", shape(cluster_in(directory), gone)) == ["m1", "m2", "m3"]


def test_masters_can_be_added_to_a_recovered_survivor(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    started = start_cluster(masters=3, agents=1)
    directory = started.directory

    async def story() -> None:
        holder = TaskHolder(2, directory / "long.ledger")
        async with asyncio.timeout(120), driver_for(holder, started):
            processes = await all_started(holder)
            lose(started, ["m2", "m3"])
            lose(started, ["m1"], data=False)
            await asyncio.to_thread(recover, directory / "m1", tmp_path / "recovery.plan")
            save(only(cluster_in(directory), "m1"))
            holder.again.clear()
            await revive(directory)
            await holder.again.wait()
            cluster = with_more(cluster_in(directory), "m2", "m3")
            async with writing(cluster) as writer:
                start(directory, "m2", "m3")
                shapes = [shape(cluster, name) for name in ("m2", "m3")]
                await writer.gap_during(
                    "m2, m3 added to the survivor", lambda: change(directory, "add", *shapes)
                )
                await writer.gap_during(
                    "the survivor killed", lambda: kill_member(cluster_in(directory), "m1")
                )
                wanted = set(writer.client.acknowledged)
                await until_all_have(writer.client, only(cluster, "m2", "m3"), wanted)
            holder.assert_untouched(processes)
        assert (await members_by(cluster, "m2")).configuration > 1000

    asyncio.run(story())


def test_a_master_of_another_cluster_is_refused_with_the_reason(
    start_cluster: StartCluster,
) -> None:
    started = start_cluster(masters=3, agents=0)
    # Its name sorts first, so it connects to all others.
    cluster = with_more(started, "a0")
    foreign = cluster.member("a0")
    assert isinstance(foreign, Master)
    began = start_member(dataclasses.replace(cluster, name="elsewhere"), foreign)
    save(dataclasses.replace(began, name=cluster.name))

    async def until_said(master_id: str, words: str) -> None:
        master = cluster.member(master_id)
        assert master is not None
        while words not in log_of(cluster, master).read_text(encoding="utf-8"):  # noqa: ASYNC110
            await asyncio.sleep(0.05)

    async def story() -> None:
        async with asyncio.timeout(30):
            await until_said("m1", f"it belongs to cluster 'elsewhere', not '{cluster.name}'")
            await until_said("a0", "OTHER_CLUSTER")
            reply = await members_by(cluster, "a0")
            assert (reply.configuration, reply.votes) == (0, False)
            assert await asyncio.to_thread(voters, cluster.directory) == ["m1", "m2", "m3"]

    asyncio.run(story())


def test_a_local_cluster_moves_to_other_ports_while_it_is_down(
    start_cluster: StartCluster,
) -> None:
    """Some addresses in the configuration are used by other processes by now."""
    cluster = start_cluster(masters=3, agents=1)
    bring_down(cluster.directory)
    with contextlib.ExitStack() as stack:
        for master in cluster.masters:
            other = stack.enter_context(socket.socket())
            other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            other.bind(("127.0.0.1", int(master.raft.rpartition(":")[2])))
            other.listen()
        again = asyncio.run(bring_up(cluster.directory, timeout_s=20))
        assert not {m.raft for m in again.masters} & {m.raft for m in cluster.masters}
        trimast("run", "--dir", str(cluster.directory), "--", "true")
        # The masters can be moved one by one, so that the configuration has the new addresses.
        for master in again.masters:
            change(cluster.directory, "replace", master.id, shape(again, master.id))
        leader = asyncio.run(leader_of(again, 10))
        reply = asyncio.run(members_by(again, leader.id))
        assert reply.raft == [m.raft for m in again.masters]
        assert reply.configuration == 4
