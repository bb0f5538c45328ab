"""A typed interface to pysyncobj, which counts votes and decides what is committed.

pysyncobj keeps the term and the vote, appends to and truncates the log, tracks match indexes and
applies the commit rule. Everything around it is ours. Messages are checked before pysyncobj
receives them and again before they are sent, and it applies nothing, since commands are payloads of
NO_OP entries.

Votes are counted in `__onMessageReceived` of pysyncobj's `syncobj.py`, at "response_vote". It adds
one for each `receive_vote`, and becomes leader with a majority. `Elections.on_vote` lets through
one vote per member and term.

Section numbers refer to Ongaro, "Consensus: Bridging Theory and Practice", 2014.
"""

import zlib
from collections.abc import Sequence
from typing import Any, Final, Protocol

from trimast.replication import pinned
from trimast.replication.storage.wal import Wal

_NEVER_S: Final = 1e9
"""Disables pysyncobj's election timer: `elections.py` decides when to start an election (S6)."""

LogEntry = tuple[bytes, int, int]
"""An entry in pysyncobj's format: the command with its type byte, the index and the term."""


class LeaderMessages(Protocol):
    """Sends pysyncobj's messages while it is the leader.

    pysyncobj calls these methods, and those of the two protocols below, in the middle of its work.
    They must not call back into it, except for `RaftCore.disconnected`.
    """

    def send_append(
        self,
        peer: str,
        *,
        prev_index: int,
        prev_term: int,
        entries: Sequence[LogEntry],
        commit_index: int,
    ) -> None: ...

    def send_snapshot(self, peer: str) -> None:
        """Send a snapshot, because the entries that the peer lacks have been compacted."""

    def on_elected(self) -> None:
        """Handle this replica's election as leader."""


class FollowerMessages(Protocol):
    def send_matched(self, peer: str, next_index: int) -> None: ...

    def send_retry(self, peer: str, next_index: int) -> None: ...


class CandidateMessages(Protocol):
    def request_vote(self, peer: str, *, last_index: int, last_term: int) -> None: ...

    def grant_vote(self, peer: str) -> None: ...


class Voter(pinned.Node):  # type: ignore[misc]
    """A node whose hash is the same in every process, because pysyncobj iterates sets of nodes."""

    def __init__(self, id: str) -> None:  # noqa: A002 - pysyncobj's name
        super().__init__(id)
        self._crc = zlib.crc32(id.encode())

    def __hash__(self) -> int:
        return self._crc


class _Transport(pinned.Transport):  # type: ignore[misc]
    leader: LeaderMessages
    follower: FollowerMessages
    candidate: CandidateMessages

    def __init__(self) -> None:
        super().__init__(None, None, [])

    def receive(self, voter: Voter | None, message: dict[str, Any]) -> None:
        self._onMessageReceived(voter, message)

    def connected(self, voter: Voter) -> None:
        self._onNodeConnected(voter)

    def disconnected(self, voter: Voter) -> None:
        self._onNodeDisconnected(voter)

    def learner_connected(self, voter: Voter) -> None:
        self._onReadonlyNodeConnected(voter)

    def learner_disconnected(self, voter: Voter) -> None:
        self._onReadonlyNodeDisconnected(voter)

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        peer = node.id
        match message["type"]:
            case "append_entries":
                # S5: no entry is large enough to be split into chunks.
                assert "transmission" not in message
                if "serialized" in message:
                    # S4, N1: snapshots are sent in our own messages.
                    self.leader.send_snapshot(peer)
                    return True
                self.leader.send_append(
                    peer,
                    prev_index=message["prevLogIdx"],
                    prev_term=message["prevLogTerm"],
                    entries=message["entries"],
                    commit_index=message["commit_index"],
                )
            case "next_node_idx":
                if message["success"]:
                    self.follower.send_matched(peer, message["next_node_idx"])
                elif message["reset"]:
                    self.follower.send_retry(peer, message["next_node_idx"])
            case "request_vote":
                self.candidate.request_vote(
                    peer,
                    last_index=message["last_log_index"],
                    last_term=message["last_log_term"],
                )
            case "response_vote":
                self.candidate.grant_vote(peer)
            case _:
                # S7d: commands are never forwarded to the leader.
                return False
        return True


class _NoSerializer:
    """Keeps pysyncobj from creating, sending or loading snapshots (S4, N11, N23)."""

    def checkSerializing(self) -> tuple[int, None]:  # noqa: N802 - pysyncobj's names
        return pinned.NOT_SERIALIZING, None

    def getTransmissionData(self, node: object) -> None:  # noqa: N802
        return None

    def cancelTransmisstion(self, node: object) -> None: ...  # noqa: N802


class _NoPoller:
    """Skips the polling in every tick, since pysyncobj has no connections of its own."""

    def poll(self, timeout: float) -> None: ...


class RaftCore:
    """Wraps one `SyncObj`. An exception leaves it partially updated, so the process must exit."""

    def __init__(
        self,
        *,
        replica_id: str,
        peers: Sequence[str],
        wal: Wal,
        heartbeat_ms: int,
        message_bytes: int,
    ) -> None:
        pinned.prepare()
        self._transport = _Transport()
        self._voters: Final = {peer: Voter(peer) for peer in peers}
        self._any_peer: Final = min(peers, default=None)
        self._sync_obj = pinned.SyncObj(
            Voter(replica_id),
            list(self._voters.values()),
            pinned.SyncObjConf(
                autoTick=False,
                journalFile=wal,
                fullDumpFile=None,
                useFork=False,  # S10
                dynamicMembershipChange=False,  # S9
                logCompactionMinEntries=10**12,
                logCompactionMinTime=1e12,
                raftMinTimeout=_NEVER_S,
                raftMaxTimeout=2 * _NEVER_S,
                connectionTimeout=3 * _NEVER_S,
                # Disabled: `leader.py` uses the time when messages were sent, not read (S6a).
                leaderFallbackTimeout=_NEVER_S,
                # Slightly shorter than our own timer, so that it is always due when ours fires.
                appendEntriesPeriod=heartbeat_ms * 0.9 / 1000,
                appendEntriesUseBatch=True,  # sends when `send` is called, not on each commit
                appendEntriesBatchSizeBytes=message_bytes,  # S5: above the largest entry
                commandsWaitLeader=False,
                commandsQueueSize=0,
                onStateChanged=self._state_changed,
            ),
            nodeClass=Voter,
            transport=self._transport,
        )
        self._sync_obj._SyncObj__serializer = _NoSerializer()
        self._sync_obj._poller = _NoPoller()

    def set_senders(
        self, *, leader: LeaderMessages, follower: FollowerMessages, candidate: CandidateMessages
    ) -> None:
        """Set the message senders. Call this before any other method."""
        transport = self._transport
        transport.leader = leader
        transport.follower = follower
        transport.candidate = candidate

    @property
    def term(self) -> int:
        return int(self._sync_obj.raftCurrentTerm)

    @property
    def commit_index(self) -> int:
        return int(self._sync_obj.raftCommitIndex)

    @property
    def settled_index(self) -> int:
        """The highest index that is committed and may be applied.

        pysyncobj has "applied" these entries, which does nothing for NO_OP entries.
        """
        return int(self._sync_obj.raftLastApplied)

    @property
    def is_leader(self) -> bool:
        return bool(self._sync_obj._isLeader())

    @property
    def leader_id(self) -> str | None:
        leader = self._sync_obj._getLeader()
        if leader is None:
            return None
        return str(leader.id)

    def skip_to(self, index: int) -> None:
        """Continue after entry `index`, because a snapshot holds the state up to it.

        The log must already have the entry. Indexes never decrease (S4f, N7), since a follower that
        went back would drop entries that it has acknowledged.
        """
        self._sync_obj._SyncObj__raftLastApplied = max(index, self.settled_index)
        self._sync_obj._SyncObj__raftCommitIndex = max(index, self.commit_index)

    def tick(self) -> None:
        self._sync_obj.doTick(0.0)

    def send(self) -> None:
        """Send each peer the entries that were not sent to it yet."""
        self._sync_obj._SyncObj__sendAppendEntries()

    def send_soon(self) -> None:
        """Send in the next `tick` instead of with the next heartbeat."""
        self._sync_obj._SyncObj__newAppendEntriesTime = 0.0

    def append(self, payload: bytes) -> None:
        """Queue an entry. The next `tick` adds it to the log if this replica still leads."""
        self._sync_obj._applyCommand(payload, None, pinned.NO_OP)

    def connected(self, peer: str) -> None:
        self._transport.connected(self._voters[peer])

    def disconnected(self, peer: str) -> None:
        """Stop sending to this peer. Its responses still count."""
        self._transport.disconnected(self._voters[peer])

    def add_learner(self, peer: str) -> None:
        """Replicate the log to a replica that has no vote and counts for no quorum."""
        self._voters[peer] = Voter(peer)
        self._transport.learner_connected(self._voters[peer])

    def remove_learner(self, peer: str) -> None:
        self._transport.learner_disconnected(self._voters.pop(peer))

    def start_election(self) -> None:
        """Become a candidate in the next `tick`.

        pysyncobj's own timer never fires, but it obeys a TimeoutNow from the leader that it knows.
        If it knows no leader, the sender None matches.
        """
        self._transport.receive(
            self._sync_obj._getLeader(), {"type": "timeout_now", "term": self.term}
        )

    def adopt_term(self, term: int) -> None:
        """Become a follower in a newer term, as every message with a newer term requires (3.3).

        pysyncobj does this for a vote request. The forged request comes from a candidate with an
        empty log, so no vote is granted, and this replica can still vote for another candidate in
        that term.
        """
        assert term > self.term
        # A single voter can learn of a newer term only from a learner.
        sender = self._any_peer or min(self._voters)
        self.receive_vote_request(sender, term, last_index=-1, last_term=-1)

    def receive_append(
        self,
        peer: str,
        *,
        term: int,
        prev_index: int,
        prev_term: int,
        entries: Sequence[LogEntry],
        commit_index: int,
    ) -> None:
        self._transport.receive(
            self._voters[peer],
            {
                "type": "append_entries",
                "term": term,
                "prevLogIdx": prev_index,
                "prevLogTerm": prev_term,
                "entries": entries,
                "commit_index": commit_index,
            },
        )

    def receive_matched(self, peer: str, next_index: int) -> None:
        """Count the peer's durable entries before `next_index` toward their commit."""
        self._receive_response(peer, next_index, success=True, reset=False)

    def receive_retry(self, peer: str, next_index: int) -> None:
        """Resend from `next_index`, without counting anything.

        The peer's earlier acknowledgements still count, since it drops none of those entries in
        this term.
        """
        self._receive_response(peer, next_index, success=False, reset=True)

    def receive_alive(self, peer: str) -> None:
        """Refresh the time of the peer's last response, and nothing else."""
        self._receive_response(peer, 0, success=False, reset=False)

    def receive_vote_request(
        self, peer: str, term: int, *, last_index: int, last_term: int
    ) -> None:
        self._transport.receive(
            self._voters[peer],
            {
                "type": "request_vote",
                "term": term,
                "last_log_index": last_index,
                "last_log_term": last_term,
            },
        )

    def receive_vote(self, peer: str, term: int) -> None:
        self._transport.receive(self._voters[peer], {"type": "response_vote", "term": term})

    def _receive_response(self, peer: str, next_index: int, *, success: bool, reset: bool) -> None:
        self._transport.receive(
            self._voters[peer],
            {
                "type": "next_node_idx",
                "next_node_idx": next_index,
                "success": success,
                "reset": reset,
            },
        )

    def _state_changed(self, _old: int, new: int) -> None:
        # pysyncobj then appends an empty entry. A leader may consider older entries committed only
        # when an entry of its own term is on a majority of disks (section 3.6.2).
        if new == pinned.syncobj._RAFT_STATE.LEADER:
            self._transport.leader.on_elected()
