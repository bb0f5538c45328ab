"""Starts elections and responds to vote requests.

An election has two rounds. In the pre-vote (Ongaro, "Consensus: Bridging Theory and Practice",
2014, section 9.6), a follower asks whether it could win, and no term changes. Only with a majority
of pre-votes does it increment its term and request votes (section 3.4). A replica that has heard
from a leader within the minimum election timeout refuses both (section 4.2.3). So a partitioned
replica cannot depose a leader that works for all others (S6). A leader that commits nothing loses
that protection: see `loyalty.py`.

This module checks whether a candidate's log is up to date (section 3.6.1) for pre-votes, and
pysyncobj checks it for votes. pysyncobj also counts the votes: see `on_vote` and `core.py`.
"""

from collections.abc import Callable, Sequence
from random import Random
from typing import Final

from trimast.replication.config import ReplicationConfig
from trimast.replication.health import ElectionCause
from trimast.replication.membership import is_majority
from trimast.replication.raft.core import RaftCore
from trimast.replication.raft.health_monitor import HealthMonitor
from trimast.replication.raft.loyalty import Loyalty
from trimast.replication.raft.timeouts import ElectionTimeouts
from trimast.replication.replicated_log import ElectionTimes
from trimast.replication.storage.wal import Wal
from trimast.replication.transport import messages as msg
from trimast.replication.transport.outbox import Outbox

BALLOT_SYNCS: Final = 4
"""The syncs before a vote is sent: one in progress, two copies of the vote, and the log."""
_LONG_AGO_S: Final = float("-inf")
_EARLY_START_S: Final = 0.02
_EARLY_RANK_S: Final = 0.05
_EARLY_RETRY_S: Final = 0.15
_EARLY_TRIES: Final = 3
_OUTAGE_TIMEOUTS: Final = 2
_IMPAIRED_DELAY_TIMEOUTS: Final = 3
"""The number of election timeouts by which an impaired or cold replica waits longer."""


class Elections:
    """The election timer and the voting rules of one replica.

    Args:
        voters: All other members.
        may_vote: Returns whether the configuration names this replica's disk. If it does not, the
            replica ignores vote requests (N13).
        may_campaign: Returns whether the log also reaches the start of the configuration. A replica
            with a shorter log may still vote for others.

    Attributes:
        is_short_of_space: Whether this replica could not write as a leader. It then starts an
            election only if no other replica could be elected, as with any other impairment.
        cause: The reason for this replica's latest candidacy.
    """

    def __init__(
        self,
        config: ReplicationConfig,
        *,
        voters: Sequence[str],
        may_vote: Callable[[], bool],
        may_campaign: Callable[[], bool],
        core: RaftCore,
        wal: Wal,
        outbox: Outbox,
        health: HealthMonitor,
        timeouts: ElectionTimeouts,
        now_s: Callable[[], float],
        random: Random,
    ) -> None:
        self._replica_id = config.replica_id
        self._peers = sorted(voters)
        self._is_cold = config.is_cold
        self._may_vote = may_vote
        self._may_campaign = may_campaign
        self._heartbeat_interval_s = config.heartbeat_ms / 1000
        self._health = health
        self._timeouts = timeouts
        self._core = core
        self._wal = wal
        self._outbox = outbox
        self._now_s = now_s
        self._random = random
        self._loyalty = Loyalty(core=core, wal=wal, health=health, timeouts=timeouts, now_s=now_s)
        # This replica's rank among the followers of each leader. See `_set_staggered_timer`.
        self._rank_below = {peer: self._rank_without(peer) for peer in self._peers}
        self._leader_contact_s = _LONG_AGO_S
        self._heartbeat_s: float | None = None
        self._candidate_s: float | None = None
        self._elected_s: float | None = None
        self._early_tries = 0
        self._early_rank = 0
        self._pre_votes: tuple[int, set[str]] | None = None
        self._votes: tuple[int, set[str]] = (0, set())
        self._transfer_term = 0
        self._defers_since_s: float | None = None
        self.is_short_of_space = False
        self._timer_set_s = now_s()
        self._timer_delay_s = 0.0
        self._contact_term = 0
        self._awaited_term = 0
        self._campaign_s: float | None = None
        self.cause = self._next_cause = ElectionCause.STARTUP
        self.deadline_s = now_s()
        if self._peers:
            self._restart_timer()

    @property
    def known_leader(self) -> str | None:
        """The id of the leader, which may be this replica, or None without a recent heartbeat."""
        if self._core.is_leader:
            return self._replica_id
        if self._now_s() - self._leader_contact_s > self._timeouts.max_s:
            return None
        return self._core.leader_id

    def last_election(self) -> ElectionTimes | None:
        """Return the last election's timing, or None unless this replica replaced a leader."""
        heartbeat_s = self._heartbeat_s
        candidate_s = self._candidate_s
        elected_s = self._elected_s
        if heartbeat_s is None or candidate_s is None or elected_s is None:
            return None
        now_s = self._now_s()
        heartbeat_ms, candidate_ms, elected_ms = (
            round((now_s - at_s) * 1000) for at_s in (heartbeat_s, candidate_s, elected_s)
        )
        is_handover = self._core.term == self._transfer_term
        return ElectionTimes(heartbeat_ms, candidate_ms, elected_ms, is_handover)

    def record_leader_contact(self, term: int) -> None:
        gap_s = self._now_s() - self._leader_contact_s
        # A much longer gap was an outage, which says nothing about the next heartbeat.
        if term == self._contact_term and gap_s < _OUTAGE_TIMEOUTS * self._timeouts.max_s:
            self._timeouts.record_delay(gap_s - self._heartbeat_interval_s)
        self._contact_term = term
        self._leader_contact_s = self._now_s()
        self._loyalty.record_leader_contact(term)
        if self._loyalty.is_lost:
            self._next_cause = ElectionCause.NO_COMMITS
            return
        self._campaign_s = None
        self._next_cause = ElectionCause.HEARTBEAT_TIMEOUT
        self._heartbeat_s = self._leader_contact_s
        self._candidate_s = self._elected_s = None
        self._defers_since_s = None
        self._early_tries = 0
        self._pre_votes = None
        self._set_staggered_timer()

    def session_closed(self, peer: str, *, by_peer: bool) -> None:
        """Start an election early, because a leader that closed its session is most likely dead.

        If the leader is alive, the pre-vote fails, since the other followers still receive its
        heartbeats. Followers start one after the other, so that they do not split the vote.
        """
        if not by_peer or self._core.is_leader or self._core.leader_id != peer:
            return
        self._leader_contact_s = _LONG_AGO_S
        self._next_cause = ElectionCause.CONNECTION_CLOSED
        self._start_early(self._rank_below[peer])

    def start_early(self, *, first: bool, cause: ElectionCause) -> None:
        """Start an election immediately, since a new configuration has no leader."""
        self._next_cause = cause
        if first:
            self._start_early(0)
        else:
            members = sorted({self._replica_id, *self._peers})
            self._start_early(1 + members.index(self._replica_id))

    def _start_early(self, rank: int) -> None:
        self._early_rank = rank
        self._early_tries = _EARLY_TRIES
        delay_s = _EARLY_START_S * (1 + self._random.random()) + _EARLY_RANK_S * rank
        self.deadline_s = min(self.deadline_s, self._now_s() + delay_s)

    def run_timer(self) -> None:
        if self._core.is_leader:
            return
        if not self._wal.is_ballot_durable and self._now_s() >= self.deadline_s:
            # No peer can respond to what this replica has not sent yet.
            self._restart_timer()
        if self._now_s() < self.deadline_s:
            return
        if not self._may_campaign():
            self._restart_timer()
            return
        if self._should_wait_longer():
            recheck_s = self._heartbeat_interval_s * self._random.uniform(0.5, 1.0)
            self.deadline_s = self._now_s() + recheck_s
            return
        if self._early_tries > 0:
            self._early_tries -= 1
            delay_s = (
                _EARLY_RETRY_S * (1 + self._random.random()) + _EARLY_RANK_S * self._early_rank
            )
            self.deadline_s = self._now_s() + delay_s
        else:
            self._restart_timer()
        self._record_candidacy()
        self._blame_impaired_leader()
        proposed_term = self._core.term + 1
        self._pre_votes = (proposed_term, {self._replica_id})
        if self._is_quorum(1):
            self._campaign()
            return
        request = msg.PreVoteRequest(proposed_term, self._wal.last_index, self._wal.last_term)
        for peer in self._peers:
            self._outbox.send(peer, request)

    def on_pre_vote_request(self, peer: str, request: msg.PreVoteRequest) -> None:
        if not self._may_vote():
            return
        is_up_to_date = (request.last_term, request.last_index) >= (
            self._wal.last_term,
            self._wal.last_index,
        )
        if (
            request.proposed_term > self._core.term
            and is_up_to_date
            and not self._leader_is_alive()
        ):
            self._outbox.send(peer, msg.PreVote(request.proposed_term))
            self._wait_for_candidate(request.proposed_term)
        else:
            # The envelope carries this replica's term, which may be newer than the sender's.
            self._outbox.send(peer, msg.Stale())

    def _wait_for_candidate(self, term: int) -> None:
        """Give a candidate the time to store its own vote, in which slow disks would split votes.

        This happens once per term, so that a peer that cannot win does not hold up the others.
        """
        if term > self._awaited_term:
            self._awaited_term = term
            stored_s = self._now_s() + BALLOT_SYNCS * self._health.sync_time_s
            self.deadline_s = max(self.deadline_s, stored_s)

    def on_pre_vote(self, peer: str, term: int, response: msg.PreVote) -> None:
        if term > self._core.term:
            self._core.adopt_term(term)
            return
        if self._core.is_leader or self._pre_votes is None:
            return
        proposed_term, granted = self._pre_votes
        if response.proposed_term != proposed_term or proposed_term != self._core.term + 1:
            return
        granted.add(peer)
        if self._is_quorum(len(granted)):
            self._campaign()

    def on_vote_request(self, peer: str, term: int, request: msg.VoteRequest) -> None:
        if term < self._core.term:
            self._outbox.send(peer, msg.Stale())
            return
        if not self._may_vote():
            return
        is_transfer = request.is_transfer and term == self._core.term + 1
        if term > self._core.term and self._leader_is_alive() and not is_transfer:
            # S6: a higher term alone does not depose a leader (section 4.2.3). Otherwise one
            # replica that misses heartbeats would force elections on all others. A transfer is
            # exempt, because the leader itself requested the election (section 3.10).
            return
        # pysyncobj grants one vote per term, and only to a candidate whose log is at least as up to
        # date as this one (section 3.6.1). The outbox sends the vote once it is durable.
        self._core.receive_vote_request(
            peer, term, last_index=request.last_index, last_term=request.last_term
        )

    def on_timeout_now(self, peer: str, term: int, request: msg.TimeoutNow) -> None:
        """Campaign without a pre-vote, because the leader is transferring leadership (3.10)."""
        if term != self._core.term or self._core.is_leader or self._core.leader_id != peer:
            return
        if self.is_short_of_space or not self._may_campaign():
            return
        self._transfer_term = term + 1
        self._next_cause = request.cause
        self._record_candidacy()
        self._campaign()

    def request_vote(self, peer: str, *, last_index: int, last_term: int) -> None:
        is_transfer = self._core.term == self._transfer_term
        self._outbox.send(peer, msg.VoteRequest(last_index, last_term, is_transfer))

    def grant_vote(self, peer: str) -> None:
        self._restart_timer()
        self._outbox.send(peer, msg.Vote())

    def on_vote(self, peer: str, term: int) -> None:
        """Pass a vote to pysyncobj, which counts it and becomes leader with a majority.

        See `__votesCount += 1` in `SyncObj.__onMessageReceived`. pysyncobj counts messages
        regardless of their sender and term (S11), so only one vote per member may reach it, and
        only for this term. A vote from an earlier election is worthless, since the same member may
        have voted for another candidate since.
        """
        if term > self._core.term:
            self._core.adopt_term(term)
            return
        if term != self._core.term:
            return
        if self._votes[0] != term:
            self._votes = (term, set())
        if peer in self._votes[1]:
            return
        self._votes[1].add(peer)
        self._core.receive_vote(peer, term)
        self._record_result()

    def on_stale(self, term: int) -> None:
        if term > self._core.term:
            self._core.adopt_term(term)

    def _campaign(self) -> None:
        if self._campaign_s is not None:
            # The previous campaign had a majority of pre-votes, and still produced no leader.
            self._timeouts.back_off()
            self._early_tries = 0
            self._restart_timer()
        self._campaign_s = self._now_s()
        self.cause = self._next_cause
        self._pre_votes = None
        self._core.start_election()
        self._core.tick()
        self._record_result()

    def _record_candidacy(self) -> None:
        if self._candidate_s is None:
            self._candidate_s = self._now_s()

    def _record_result(self) -> None:
        if not self._core.is_leader or self._campaign_s is None:
            return
        if self._elected_s is None:
            self._elected_s = self._now_s()
        # The responses to the first heartbeats may take as long as the votes did.
        self._timeouts.record_delay(self._now_s() - self._campaign_s)
        self._campaign_s = None
        # If this replica campaigns again before it has followed another one, it was not replaced.
        self._next_cause = ElectionCause.QUORUM_LOST
        self._defers_since_s = None

    def _blame_impaired_leader(self) -> None:
        """Name the impairment of a leader that has stopped working, if it has reported one."""
        if self._next_cause in (ElectionCause.HEARTBEAT_TIMEOUT, ElectionCause.NO_COMMITS):
            impairment = self._health.impairment_of(self._core.leader_id)
            self._next_cause = ElectionCause.from_impairment(impairment) or self._next_cause

    def _should_wait_longer(self) -> bool:
        """Return whether the timer has fired too early, given the current delays and health.

        Timers are set to the configured timeouts, since both may change before they fire.
        """
        now_s = self._now_s()
        scale = self._timeouts.scale
        scaled_deadline_s = self._timer_set_s + scale * self._timer_delay_s
        if scale > 1 and not self._early_tries and now_s < scaled_deadline_s:
            return True
        is_impaired = self.is_short_of_space or self._health.report.impairment is not None
        if not (is_impaired or self._is_cold()) or not self._peers:
            return False
        if self._defers_since_s is None:
            self._defers_since_s = now_s
        return now_s < self._defers_since_s + _IMPAIRED_DELAY_TIMEOUTS * self._timeouts.max_s

    def _leader_is_alive(self) -> bool:
        if self._core.is_leader:
            return True
        if self._loyalty.is_lost:
            return False
        return self._now_s() - self._leader_contact_s < self._timeouts.min_s

    def _is_quorum(self, count: int) -> bool:
        return is_majority(count, len(self._peers) + 1)

    def _rank_without(self, leader_id: str) -> int:
        return sorted({self._replica_id, *self._peers} - {leader_id}).index(self._replica_id)

    def _set_staggered_timer(self) -> None:
        """Set the timer to this replica's slot between the minimum and the maximum timeout.

        Raft uses random timeouts (section 3.4). With slots, the first follower starts earlier on
        average, and two followers never split the vote.
        """
        rank = self._rank_below.get(self._core.leader_id or "")
        if rank is None:
            self._restart_timer()
            return
        place = rank + 0.25 + 0.5 * self._random.random()
        self._set_timer(place / len(self._peers))

    def _restart_timer(self) -> None:
        self._set_timer(self._random.random())

    def _set_timer(self, fraction: float) -> None:
        """Set the timer to a point between the minimum timeout (0) and the maximum (1)."""
        spread_s = self._timeouts.base_max_s - self._timeouts.base_min_s
        self._timer_delay_s = self._timeouts.base_min_s + spread_s * fraction
        self._timer_set_s = self._now_s()
        self.deadline_s = self._timer_set_s + self._timer_delay_s
