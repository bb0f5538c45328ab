"""Masters with one replicated log and changing leaders. A deposed leader may not know it yet."""

import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from tests.simulation.cluster.bugs import Bug, Bugs, no_bugs
from tests.simulation.cluster.world import World
from trimast.master.leader.dispatch import Leader
from trimast.master.leader.effects import LeaderEffect, Propose
from trimast.master.leader.events import (
    AgentDisconnected,
    CommandDecided,
    DeadlinePassed,
    LeaderEvent,
)
from trimast.master.leader.settings import LeaderSettings
from trimast.master.leader.state import LeaderState
from trimast.master.leader.takeover import take_over
from trimast.master.registry.command import Entry
from trimast.master.registry.epochs import BeginEpoch
from trimast.master.registry.outcome import Applied
from trimast.master.server.registry_codec import command_to_bytes
from trimast.master.server.registry_log import RegistryLog
from trimast.model.agent_link import Hello
from trimast.model.ids import MasterId
from trimast.model.refusal import Refused

SETTINGS = LeaderSettings(
    offer_timeout_ms=5_000,
    agent_ping_ms=500,
    agent_timeout_ms=2_000,
    agent_reregister_timeout_ms=4_000,
    framework_reregister_timeout_ms=60_000,
    heartbeat_ms=500,
    report_retry_first_ms=1_000,
    report_retry_max_ms=4_000,
)
COMMIT_MOST_MS = 60
WALL_OFFSET_MS = 45_000
"""A minute begins while there is trouble."""


class Endpoints(Protocol):
    def perform(self, leader: ActiveLeader, effect: LeaderEffect) -> None: ...

    def end(self, leader: ActiveLeader) -> None: ...


@dataclass(eq=False, slots=True)
class ActiveLeader:
    """A master that acts as the leader, or once did.

    Attributes:
        is_over: the leader knows that it was deposed, or is dead.
    """

    name: str
    leader: Leader
    is_over: bool = False
    alarm_ms: int | None = None

    @property
    def epoch(self) -> int:
        return self.leader.state.epoch


@dataclass(slots=True)
class Masters:
    """The simulated masters and their shared log.

    Attributes:
        committed: every command, in the order of the log.
        bugs: make cores raise. Without them, no core may.
        new_leader: builds the core of each leader.
        began: is called when a leader has taken over.
    """

    world: World
    endpoints: Endpoints
    registry_log: RegistryLog = field(default_factory=RegistryLog)
    takeovers: list[ActiveLeader] = field(default_factory=list)
    electing: bool = False
    committed: list[bytes] = field(default_factory=list)
    bugs: Bugs = field(default_factory=no_bugs)
    settings: LeaderSettings = SETTINGS
    new_leader: Callable[[LeaderState], Leader] = Leader
    began: Callable[[ActiveLeader], None] = lambda _leader: None
    _elections: int = 0
    _log_free_ms: int = 0

    def __post_init__(self) -> None:
        self.registry_log.failed = self._on_internal_error

    def _on_internal_error(self, where: str) -> None:
        assert isinstance(sys.exc_info()[1], Bug), where

    @property
    def newest(self) -> ActiveLeader | None:
        return self.takeovers[-1] if self.takeovers else None

    def elect(self) -> None:
        """Elect another leader. The old one is deposed once the new epoch is committed."""
        self._elections += 1
        self.electing = True
        name = MasterId(f"m{self._elections}")
        begin = Entry(self.registry_log.state.epoch, 0, BeginEpoch(name))
        self._commit(command_to_bytes(begin), lambda _index, _outcome: self._begin(name))

    def end(self, leader: ActiveLeader) -> None:
        if not leader.is_over:
            leader.is_over = True
            self.endpoints.end(leader)

    def feed(self, leader: ActiveLeader, event: LeaderEvent) -> None:
        if leader.is_over:
            return
        if leader.epoch != self.registry_log.state.epoch:
            # A real leader steps down before it applies a successor's entries. This one shares the
            # registry, so it would subtract tasks from its ledger that it has never added.
            leader.leader.state.outage_backlog.to_exclude.clear()
        try:
            with self.bugs:
                effects = leader.leader.handle(event, self.world.now_ms)
        except Bug:
            self._start_again(leader)
            return
        if isinstance(event, CommandDecided | AgentDisconnected | Hello):
            leader.leader.state.check_invariants()
        for effect in effects:
            if isinstance(effect, Propose):
                self._propose(leader, effect)
            else:
                self.endpoints.perform(leader, effect)
        self._set_alarm(leader)

    def _start_again(self, leader: ActiveLeader) -> None:
        """Like `Leadership`: a new core builds its memory from the registry."""
        self.end(leader)
        if leader is self.newest and not self.electing:
            self.elect()

    def _begin(self, name: str) -> None:
        self.electing = False
        state = take_over(
            self.registry_log.state,
            self.settings,
            id_prefix="c",
            wall_offset_ms=WALL_OFFSET_MS,
            now_ms=self.world.now_ms,
        )
        leader = ActiveLeader(name, self.new_leader(state))
        self.takeovers.append(leader)
        self._set_alarm(leader)
        self.began(leader)

    def _propose(self, leader: ActiveLeader, effect: Propose) -> None:
        command = effect.entry.command

        def decided(index: int, outcome: Applied | Refused) -> None:
            self.feed(leader, CommandDecided(command, index, outcome, effect.correlation_id))

        is_deposed = leader is not self.newest or self.electing
        if is_deposed and self.world.random.random() < 0.5:
            return  # It never reaches a quorum, and its proposer gets no outcome.
        self._commit(command_to_bytes(effect.entry), decided)

    def _commit(self, data: bytes, decided: Callable[[int, Applied | Refused], None]) -> None:
        """Commit proposals in their order, as bytes, after a delay."""
        due_ms = self.world.now_ms + self.world.random.randint(1, COMMIT_MOST_MS)
        self._log_free_ms = max(self._log_free_ms, due_ms)

        def apply() -> None:
            self.committed.append(data)
            index = len(self.committed)
            with self.bugs:
                outcome = self.registry_log.apply(index, data)
            decided(index, outcome)

        self.world.after(self._log_free_ms - self.world.now_ms, apply)

    def _set_alarm(self, leader: ActiveLeader) -> None:
        deadline_ms = leader.leader.next_deadline_ms()
        if leader.is_over or deadline_ms is None or deadline_ms == leader.alarm_ms:
            return
        leader.alarm_ms = deadline_ms

        def ring() -> None:
            if leader.alarm_ms == deadline_ms:
                leader.alarm_ms = None
                self.feed(leader, DeadlinePassed())

        self.world.after(max(0, deadline_ms - self.world.now_ms), ring)
