"""Replicas on real files and real sockets, all on the test's own event loop."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Any

from tests.harness.conditions import until
from tests.simulation.raft.commands import CapturedCommands, RestoredCommands
from trimast.local import lifecycle
from trimast.replication.config import PeerAddress, ReplicationConfig, TlsFiles
from trimast.replication.node.fail_stop import Fatal
from trimast.replication.node.raft_log import RaftLog
from trimast.replication.replicated_log import Committed, ProposalOutcome, ReplicatedLog


class Recorder:
    """A state machine and leadership listener that records its calls.

    Attributes:
        events: What happened, in order: applied commands, gained and lost leadership.
    """

    def __init__(self) -> None:
        self.applied: list[bytes] = []
        self.events: list[object] = []

    def apply(self, index: int, command: bytes) -> object:
        self.applied.append(command)
        self.events.append(("applied", command))
        return len(self.applied)

    def capture(self) -> CapturedCommands:
        return CapturedCommands(self.applied)

    def restore(self, index: int) -> RestoredCommands:
        return RestoredCommands(self._restored)

    def _restored(self, commands: list[bytes]) -> None:
        self.applied = commands
        self.events.append("restored")

    def leadership_gained(self, term: int) -> None:
        self.events.append("gained")

    def leadership_lost(self, term: int) -> None:
        self.events.append("lost")


def free_ports(count: int) -> list[int]:
    """Return ports that no outgoing connection can take before the test listens on them."""
    return lifecycle.free_ports(count, Random())


class RealCluster:
    def __init__(
        self,
        directory: Path,
        names: Sequence[str],
        tls: Mapping[str, TlsFiles] | None = None,
        **settings: Any,
    ) -> None:
        self._directory = directory
        self._tls = tls or {}
        self._ports = dict(zip(names, free_ports(len(names)), strict=True))
        self._settings = settings
        self.logs: dict[str, RaftLog] = {}
        self.recorders: dict[str, Recorder] = {}
        self.fatal: list[Fatal] = []

    def config(self, name: str) -> ReplicationConfig:
        return ReplicationConfig(
            cluster_id="blue",
            replica_id=name,
            data_directory=self._directory / name,
            listen_port=self._ports[name],
            peers={
                other: PeerAddress("127.0.0.1", port)
                for other, port in self._ports.items()
                if other != name
            },
            tls=self._tls.get(name),
            **self._settings,
        )

    async def start(self, name: str, recorder: Recorder | None = None) -> RaftLog:
        recorder = self.recorders[name] = recorder or Recorder()
        self.logs[name] = await RaftLog.start(
            self.config(name), recorder, recorder, on_fatal=self.fatal.append
        )
        return self.logs[name]

    async def kill(self, name: str) -> None:
        """Stop a replica as `kill -9` would: reset its sockets and release its lock."""
        log = self.logs.pop(name)
        log._engine._is_stopped = True
        log._space.stop()
        await log._net.close()
        await log._flusher.stop()
        await log._job_thread.stop()
        log._fail_stop.disarm()
        log._cancel_timer()
        log._wal.close()
        log._directory.release()

    def leader(self) -> RaftLog | None:
        return next((log for log in self.logs.values() if log.status().leading), None)

    async def wait_for_leader(self) -> RaftLog:
        await until(lambda: self.leader() is not None)
        leader = self.leader()
        assert leader is not None
        return leader


async def commit(log: ReplicatedLog, command: bytes) -> ProposalOutcome:
    outcome: asyncio.Future[ProposalOutcome] = asyncio.get_running_loop().create_future()
    log.propose(command, outcome.set_result)
    async with asyncio.timeout(20.0):
        return await outcome


async def surely_commit(cluster: RealCluster, command: bytes) -> None:
    """Propose to the current leader, and again after each change of leader."""
    while True:
        leader = await cluster.wait_for_leader()
        if isinstance(await commit(leader, command), Committed):
            return


@asynccontextmanager
async def real_cluster(
    directory: Path, names: Sequence[str], **settings: Any
) -> AsyncIterator[RealCluster]:
    cluster = RealCluster(directory, names, **settings)
    try:
        for name in names:
            await cluster.start(name)
        yield cluster
        assert cluster.fatal == []
    finally:
        for log in cluster.logs.values():
            await log.stop()
