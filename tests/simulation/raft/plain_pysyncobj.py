"""Runs pysyncobj without our engine in the same simulation, with its own timers, messages and
journal.

Where there are several ways to model it, the more favourable one is used: a damaged record ends the
log instead of being loaded, and an exception crashes the process, which is restarted.
"""

import json
import struct
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from random import Random
from typing import Any, cast

import pysyncobj
from pysyncobj import FAIL_REASON, SyncObjConf, replicated, syncobj
from pysyncobj.journal import Journal
from pysyncobj.transport import Transport

from tests.simulation.raft.disk import SimDisk
from tests.simulation.raft.ledger import Violation
from tests.simulation.raft.replica import Replica
from tests.simulation.raft.world import World, simulated
from trimast.replication.raft.core import Voter
from trimast.replication.replicated_log import (
    Committed,
    LogStatus,
    OutcomeUnknown,
    ProposalOutcome,
    ReadListener,
    ReadReady,
    TransferListener,
)
from trimast.replication.transport.messages import ReplicaInfo

TICK_S = 0.05
"""The default of pysyncobj. Messages are handled at once."""

_META = "journal.meta"
_LOG = "journal"
_HEAD = struct.Struct("<IIQQ")
"""Size of the command, checksum, index and term. Index 0 means: truncate the log to this length."""


class PlainJournal(Journal):  # type: ignore[misc]
    """Writes at the same moments as `pysyncobj.journal.FileJournal`, and never syncs, either."""

    def __init__(self, disk: SimDisk) -> None:
        self._disk = disk
        self._entries: list[tuple[bytes, int, int]] = []
        self._meta: dict[str, Any] = {}
        self._is_meta_saved = True
        if _META in disk.names():
            try:
                self._meta = json.loads(disk.read(_META))
            except ValueError:
                self._meta = {}
        if _LOG in disk.names():
            self._file = disk.open(_LOG, self._read(disk.read(_LOG)))
        else:
            self._file = disk.create(_LOG)

    def add(self, command: bytes, idx: int, term: int) -> None:
        self._entries.append((command, idx, term))
        self._write(command, idx, term)

    def clear(self) -> None:
        self.deleteEntriesFrom(0)

    def deleteEntriesFrom(self, entry_from: int) -> None:  # noqa: N802 - pysyncobj's names
        del self._entries[entry_from:]
        self._write(b"", 0, entry_from)

    def deleteEntriesTo(self, entry_to: int) -> None:  # noqa: N802
        raise AssertionError("logs are too short to be compacted here")

    def __getitem__(self, item: Any) -> Any:
        return self._entries[item]

    def __len__(self) -> int:
        return len(self._entries)

    def _destroy(self) -> None: ...

    def setRaftCommitIndex(self, index: int) -> None:  # noqa: N802
        self._meta["raftCommitIndex"] = index
        self._is_meta_saved = False

    def getRaftCommitIndex(self) -> int:  # noqa: N802
        return int(self._meta.get("raftCommitIndex", 1))

    def setCurrentTerm(self, term: int, voted_for: str | None) -> None:  # noqa: N802
        self._meta["currentTerm"] = term
        self._meta["votedForNodeId"] = voted_for
        self._save_meta()

    def getCurrentTerm(self) -> int:  # noqa: N802
        return int(self._meta.get("currentTerm", 0))

    def getVotedForNodeId(self) -> str | None:  # noqa: N802
        voted_for = self._meta.get("votedForNodeId")
        return None if voted_for is None else str(voted_for)

    def onOneSecondTimer(self) -> None:  # noqa: N802
        if not self._is_meta_saved:
            self._save_meta()

    def _save_meta(self) -> None:
        """Written to a new file, which then replaces the old one."""
        if f"{_META}.tmp" in self._disk.names():
            self._disk.remove(f"{_META}.tmp")
        file = self._disk.create(f"{_META}.tmp")
        file.append(json.dumps(self._meta).encode())
        self._disk.rename(f"{_META}.tmp", _META)
        self._is_meta_saved = True

    def _write(self, command: bytes, idx: int, term: int) -> None:
        self._file.append(_HEAD.pack(len(command), zlib.crc32(command), idx, term) + command)

    def _read(self, data: bytes) -> int:
        """Returns the length of the valid part."""
        position = 0
        while position + _HEAD.size <= len(data):
            size, checksum, idx, term = _HEAD.unpack_from(data, position)
            command = data[position + _HEAD.size : position + _HEAD.size + size]
            if len(command) < size or zlib.crc32(command) != checksum:
                break
            if idx == 0:
                del self._entries[term:]
            elif idx != len(self._entries) + 1:
                break
            else:
                self._entries.append((command, idx, term))
            position += _HEAD.size + size
        return position


class _PlainTransport(Transport):  # type: ignore[misc]
    def __init__(self, replica: PlainReplica, voters: dict[str, Voter]) -> None:
        super().__init__(None, None, [])
        self.voters = voters
        self._replica = replica

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        # A copy of the message, as the network would deliver it.
        self._replica.send(node.id, cast("bytes", deepcopy(message)))
        return True

    def connected(self, peer: str) -> None:
        self._onNodeConnected(self.voters[peer])

    def disconnected(self, peer: str) -> None:
        self._onNodeDisconnected(self.voters[peer])

    def hear(self, peer: str, message: object) -> None:
        self._onMessageReceived(self.voters[peer], deepcopy(message))


class _Commands(pysyncobj.SyncObj):  # type: ignore[misc]
    def __init__(self, replica: PlainReplica, *args: Any, **words: Any) -> None:
        super().__init__(*args, **words)
        self.replica = replica

    @replicated  # type: ignore[untyped-decorator]
    def put(self, command: bytes) -> int:
        index = int(self.raftLastApplied) + 1
        self.replica.apply(index, command)
        self.replica._check_entry()
        return index


class _FixedMembership:
    """A configuration that never changes."""

    is_voter = True


class _Seen:
    """The interface that the simulated world expects of an engine."""

    open_sessions: frozenset[str] = frozenset()

    def space_changed(self, *, is_short: bool) -> None:
        """pysyncobj does not check the disk space."""

    def membership(self) -> _FixedMembership:
        return _FixedMembership()

    def __init__(self, replica: PlainReplica) -> None:
        self._replica = replica
        self._is_stopped = False

    @property
    def is_leading(self) -> bool:
        return self._replica.is_raft_leader

    def status(self) -> LogStatus:
        raft = self._replica.raft
        return LogStatus(
            replica_id=self._replica.name,
            leader_id=None,
            leading=self.is_leading,
            term=raft.raftCurrentTerm,
            commit_index=raft.raftCommitIndex,
            applied_index=raft.raftLastApplied,
            last_index=len(self._replica.journal),
            entries_committed=0,
            commands_committed=0,
        )


class PlainReplica(Replica):
    """A process that runs only pysyncobj."""

    raft: Any

    def start(self) -> None:
        assert not self.is_up
        self._begin_life()
        self.contacts = {}
        peers = {name: Voter(name) for name in sorted(self.config.peers)}
        self.journal = PlainJournal(self.disk)
        self._transport = _PlainTransport(self, peers)
        self.raft = _Commands(
            self,
            Voter(self.name),
            list(peers.values()),
            SyncObjConf(
                autoTick=False,
                journalFile=self.journal,
                fullDumpFile=None,
                logCompactionMinEntries=10**9,
                logCompactionMinTime=10**9,
            ),
            nodeClass=Voter,
            transport=self._transport,
        )
        self.engine = cast("Any", _Seen(self))
        self.set_contacts(self.config.peers)
        self._tick()

    @property
    def info(self) -> ReplicaInfo:
        """pysyncobj has no handshake."""
        return ReplicaInfo(1, self.name, self.starts, self.starts)

    @property
    def is_member(self) -> bool:
        return True

    @property
    def is_raft_leader(self) -> bool:
        return self.is_up and bool(self.raft._isLeader())

    def propose(
        self, command: bytes, on_outcome: Callable[[ProposalOutcome], None], weight: int = 1
    ) -> None:
        starts = self.starts

        def told(index: int | None, error: int) -> None:
            if self.starts != starts:
                return
            if error == FAIL_REASON.SUCCESS and index is not None:
                on_outcome(Committed(index, None))
            else:
                on_outcome(OutcomeUnknown())

        self._try(lambda: self.raft.put(command, callback=told))

    def read(self, on_outcome: ReadListener) -> None:
        """pysyncobj has only local reads, which are not checked here."""
        on_outcome(ReadReady(self.raft.raftLastApplied))

    def transfer_leadership(self, to: str | None, on_outcome: TransferListener) -> None:
        """Not used in these runs."""

    def session_opened(self, peer: str, info: ReplicaInfo) -> None:
        self._try(lambda: self._transport.connected(peer))

    def session_closed(self, peer: str, *, by_peer: bool) -> None:
        self._try(lambda: self._transport.disconnected(peer))

    def received(self, peer: str, frame: bytes) -> None:
        self._try(lambda: self._transport.hear(peer, frame))

    def _tick(self) -> None:
        self._try(lambda: self.raft.doTick(0.0))
        self._later(TICK_S, self._tick)

    def _try(self, call: Callable[[], object]) -> None:
        if not self.is_up:
            return
        try:
            call()
        except Violation:
            raise
        except Exception:
            starts = self.starts
            self.world.at(0.0, lambda: self.crash(power=False) if self.starts == starts else None)
            return
        if self.is_raft_leader:
            term = self.raft.raftCurrentTerm
            leader = self.world.ledger.leaders.setdefault((1, term), self.name)
            if leader != self.name:
                raise Violation(f"{leader} and {self.name} both lead in term {term}")


@contextmanager
def plain_world(seed: int) -> Iterator[World]:
    """Three replicas whose random numbers depend on the seed."""
    random, its_pipe = syncobj.random, syncobj.PIPE_NOTIFIER_ENABLED
    create_journal = syncobj.createJournal
    syncobj.createJournal = lambda journal: journal
    syncobj.PIPE_NOTIFIER_ENABLED = False
    syncobj.random = Random(seed)
    try:
        with simulated(seed, replica_type=PlainReplica) as world:
            yield world
    finally:
        syncobj.random, syncobj.PIPE_NOTIFIER_ENABLED = random, its_pipe
        syncobj.createJournal = create_journal
