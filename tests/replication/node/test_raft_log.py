"""Real replicas: files, sockets, kills and restarts."""

import asyncio
import time
from pathlib import Path

import pytest

from tests.harness.conditions import until
from tests.harness.replication.real_cluster import Recorder, commit, real_cluster, surely_commit
from trimast.net.errors import CannotListen
from trimast.replication.membership import MembershipChange, NewMember
from trimast.replication.node.fail_stop import FatalCause
from trimast.replication.node.raft_log import RaftLog
from trimast.replication.replicated_log import Committed, ProposalRefused, RefusalCause
from trimast.replication.storage.identity import DataDirectoryRefused


def test_acknowledged_commands_survive_every_leader(tmp_path: Path) -> None:
    async def main() -> None:
        acknowledged: list[bytes] = []
        async with real_cluster(tmp_path, "abc") as cluster:
            for turn in range(4):
                leader = await cluster.wait_for_leader()
                for number in range(20):
                    command = b"%d-%d" % (turn, number)
                    if isinstance(await commit(leader, command), Committed):
                        acknowledged.append(command)
                name = leader.status().replica_id
                await cluster.kill(name)
                await cluster.wait_for_leader()
                await cluster.start(name)
            await until(
                lambda: all(
                    recorder.applied[-20:] == acknowledged[-20:]
                    for recorder in cluster.recorders.values()
                )
            )
            for recorder in cluster.recorders.values():
                assert recorder.applied == acknowledged
        assert len(acknowledged) == 80

    asyncio.run(main())


def test_a_cluster_keeps_everything_after_all_replicas_were_killed(tmp_path: Path) -> None:
    async def main() -> None:
        async with real_cluster(tmp_path, "abc") as cluster:
            leader = await cluster.wait_for_leader()
            for number in range(20):
                assert isinstance(await commit(leader, b"%d" % number), Committed)
            for name in "abc":
                await cluster.kill(name)
            for name in "abc":
                await cluster.start(name)
            leader = await cluster.wait_for_leader()
            recorder = cluster.recorders[leader.status().replica_id]
            assert recorder.applied == [b"%d" % number for number in range(20)]

    asyncio.run(main())


def test_a_single_replica_keeps_everything_after_a_restart(tmp_path: Path) -> None:
    async def main() -> None:
        async with real_cluster(tmp_path, "a") as cluster:
            for turn in range(3):
                leader = await cluster.wait_for_leader()
                assert len(cluster.recorders["a"].applied) == turn
                assert isinstance(await commit(leader, b"%d" % turn), Committed)
                await cluster.kill("a")
                await cluster.start("a")
            await cluster.wait_for_leader()
            assert cluster.recorders["a"].applied == [b"0", b"1", b"2"]

    asyncio.run(main())


def test_a_follower_refuses_and_names_the_leader(tmp_path: Path) -> None:
    async def main() -> None:
        async with real_cluster(tmp_path, "abc") as cluster:
            leader_id = (await cluster.wait_for_leader()).status().replica_id
            follower = next(log for name, log in cluster.logs.items() if name != leader_id)
            await until(lambda: follower.status().leader_id == leader_id)
            outcome = await commit(follower, b"x")
            assert outcome == ProposalRefused(RefusalCause.NOT_LEADING)

    asyncio.run(main())


def test_peers_are_listed_with_their_status(tmp_path: Path) -> None:
    async def main() -> None:
        async with real_cluster(tmp_path, "abc") as cluster:
            leader = await cluster.wait_for_leader()
            await until(lambda: all(peer.connected for peer in leader.peers()))
            assert all(peer.contact_ago_ms is not None for peer in leader.peers())
            await until(lambda: all(peer.lag_entries == 0 for peer in leader.peers()))
            assert all(0 < (peer.round_trip_ms or 0) < 10_000 for peer in leader.peers())
            gone = leader.peers()[0].replica_id
            await cluster.kill(gone)
            await until(lambda: not leader.peers()[0].connected)
            assert leader.peers()[1].connected

    asyncio.run(main())


def test_long_iterations_of_the_event_loop_cost_no_leader(tmp_path: Path) -> None:
    """The replicas share the event loop, so responses and heartbeats wait in the sockets."""

    async def main() -> None:
        async with real_cluster(tmp_path, "abc") as cluster:
            await surely_commit(cluster, b"before")
            leader = await cluster.wait_for_leader()
            term = leader.status().term
            for _ in range(5):
                time.sleep(0.6)  # noqa: ASYNC251 - the fault itself
                assert isinstance(await commit(leader, b"after"), Committed)
            assert leader.status().term == term

    asyncio.run(main())


def test_an_exception_in_the_state_machine_stops_the_replica(tmp_path: Path) -> None:
    class Faulty(Recorder):
        def apply(self, index: int, command: bytes) -> object:
            raise ZeroDivisionError

    async def main() -> None:
        async with real_cluster(tmp_path, "a") as cluster:
            await cluster.wait_for_leader()
            await cluster.kill("a")
            faulty = Faulty()
            log = await RaftLog.start(
                cluster.config("a"), faulty, faulty, on_fatal=cluster.fatal.append
            )
            await until(lambda: log.status().leading)
            log.propose(b"x", lambda _: None)
            await until(lambda: bool(cluster.fatal))
            assert cluster.fatal.pop().cause is FatalCause.STATE_MACHINE_RAISED
            assert not log.status().leading
            await log.stop()

    asyncio.run(main())


@pytest.mark.parametrize(
    ("error", "cause"),
    [(OSError(28, "full"), FatalCause.DISK_FULL), (OSError(5, "bad"), FatalCause.DISK_FAILED)],
)
def test_a_failed_sync_stops_the_replica_and_is_not_tried_again(
    tmp_path: Path, error: OSError, cause: FatalCause
) -> None:
    async def main() -> None:
        async with real_cluster(tmp_path, "a") as cluster:
            leader = await cluster.wait_for_leader()
            tries: list[None] = []

            def fail() -> None:
                tries.append(None)
                raise error

            leader._wal._file.sync_file = fail  # type: ignore[method-assign]
            outcomes: list[object] = []
            leader.propose(b"x", outcomes.append)
            await until(lambda: bool(cluster.fatal))
            assert cluster.fatal.pop().cause is cause
            leader.propose(b"y", outcomes.append)
            await asyncio.sleep(0.05)
            assert len(tries) == 1
            assert outcomes == []

    asyncio.run(main())


def test_two_processes_cannot_use_one_directory(tmp_path: Path) -> None:
    async def main() -> None:
        async with real_cluster(tmp_path, "a") as cluster:
            recorder = Recorder()
            with pytest.raises(DataDirectoryRefused, match="in use"):
                await RaftLog.start(
                    cluster.config("a"), recorder, recorder, on_fatal=cluster.fatal.append
                )

    asyncio.run(main())


def test_an_address_in_use_is_an_error_and_frees_the_directory(tmp_path: Path) -> None:
    async def main() -> None:
        async with real_cluster(tmp_path, "abc") as cluster:
            config = cluster.config("a")
            await cluster.kill("a")
            taken = await asyncio.start_server(lambda _r, _w: None, "127.0.0.1", config.listen_port)
            recorder = Recorder()
            with pytest.raises(CannotListen, match="address already in use"):
                await RaftLog.start(config, recorder, recorder, on_fatal=cluster.fatal.append)
            taken.close()
            await taken.wait_closed()
            await cluster.start("a")

    asyncio.run(main())


def test_the_commands_that_a_member_knows_are_remembered_while_it_is_away(tmp_path: Path) -> None:
    async def story() -> None:
        async with real_cluster(tmp_path, "abc", command_version=7) as cluster:
            leader = await cluster.wait_for_leader()
            everybody = dict.fromkeys("abc", 7)
            await until(lambda: leader.membership().command_versions == everybody)
            name = leader.status().replica_id
            away, stays = (other for other in "abc" if other != name)
            await cluster.kill(away)
            await until(lambda: not [p for p in leader.peers() if p.connected][1:])
            assert leader.membership().command_versions == everybody
            await cluster.kill(stays)
            restarted = await cluster.start(stays)
            await until(lambda: restarted.membership().command_versions[name] == 7)
            assert restarted.membership().command_versions[away] is None

    asyncio.run(story())


def test_new_commands_also_wait_for_a_voter_that_has_become_a_spare(tmp_path: Path) -> None:
    async def story() -> None:
        async with real_cluster(tmp_path, "abc", command_version=7) as cluster:
            leader = await cluster.wait_for_leader()
            members = leader.membership().configuration.members
            roster = {name: NewMember(member.address) for name, member in members.items()}
            spare = max(members.keys() - {leader.status().replica_id})
            rest = [log for name, log in cluster.logs.items() if name != spare]
            await until(lambda: all(log.membership().command_versions.get(spare) for log in rest))
            for log in rest:
                log.set_roster(roster)
            await cluster.kill(spare)
            leader.change_members(MembershipChange(remove=frozenset({spare})), lambda _: None)
            await until(lambda: all(spare in log.membership().spares for log in rest))
            assert [log.membership().command_versions[spare] for log in rest] == [7, 7]

    asyncio.run(story())
