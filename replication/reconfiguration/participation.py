"""Runs the Raft instance of the newest configuration, and replaces it after a seal."""

import math
from collections.abc import Callable, Mapping
from typing import Final

import structlog
from msgspec.structs import replace

from trimast.replication.health import ElectionCause
from trimast.replication.membership import Configuration, MembershipStatus, NewMember
from trimast.replication.reconfiguration.handshake import Handshake, log_foreign_peer
from trimast.replication.reconfiguration.raft_instance import RaftInstance, ReplicaParts
from trimast.replication.reconfiguration.store import MembershipStore
from trimast.replication.storage.wal import Wal
from trimast.replication.transport import wire
from trimast.replication.transport.messages import (
    Envelope,
    NewerConfiguration,
    ReplicaInfo,
    StaleDisk,
)

log = structlog.get_logger(__name__)

_SEAL_REPLICATION_MAX_S: Final = 0.3

RESTART_MAX_S: Final = 120.0
"""New commands wait this long for an absent spare, which may be in the middle of its upgrade."""


class Participation:
    """This replica's participation in a sequence of configurations.

    Args:
        before_end: Called before the current instance is stopped.

    Attributes:
        instance: The Raft instance of the newest configuration that this replica knows.
    """

    def __init__(
        self,
        parts: ReplicaParts,
        *,
        applied_index: Callable[[], int],
        before_end: Callable[[], None],
        wake: Callable[[], None],
    ) -> None:
        self._parts = parts
        self._membership = parts.membership
        self._links = parts.links
        self._applied_index = applied_index
        self._before_end = before_end
        self._wake = wake
        self._handshake = Handshake(parts.config, parts.membership)
        self._switch = ConfigurationSwitch(parts.membership, parts.wal)
        self._led_before = False
        self._sealed: Configuration | None = None
        self._seal_deadline_s = 0.0
        self._learners: Mapping[str, NewMember] = {}
        self._roster: Mapping[str, NewMember] = {}
        self._left_s: dict[str, float] = {}
        self._is_short_of_space = False
        self.instance: RaftInstance = self._new_instance()
        if self._membership.configuration.number == 0 and parts.config.peers:
            log.info(
                "waiting_for_cluster",
                waits_for=sorted(parts.config.peers),
                hint="a new cluster starts when all of these peers are connected; an existing "
                "cluster must add this replica",
            )
        self._bootstrap_cluster()

    @property
    def peer_infos(self) -> Mapping[str, ReplicaInfo]:
        """The description of each connected peer, by id."""
        return self._handshake.peer_infos

    def status(self) -> MembershipStatus:
        return MembershipStatus(
            self._membership.configuration,
            self._membership.disk_id,
            self.instance.may_campaign(),
            self.instance.member_changer.lacking,
            self._spare_versions() | self._command_versions(),
            is_spare=self._membership.replica_id in self._spares,
            is_changing=self.instance.member_changer.is_in_progress,
            spares=self._spares,
        )

    @property
    def is_short_of_space(self) -> bool:
        return self._is_short_of_space

    @is_short_of_space.setter
    def is_short_of_space(self, is_short: bool) -> None:
        self._is_short_of_space = is_short
        self.instance.space_changed(is_short=is_short)

    @property
    def info(self) -> ReplicaInfo:
        """The description of this replica that is sent to a peer when a session opens."""
        config = self._parts.config
        ballot, last_index = self._parts.wal.durable_state()
        return replace(
            self._membership.info,
            term=ballot.term,
            voted_for=ballot.voted_for or "",
            last_index=last_index,
            command_version=config.command_version,
            address=config.advertised if config.announces else None,
            note=config.notes.get(config.replica_id, "") if config.announces else "",
            zone=config.zone,
            is_voter=self._membership.is_voter,
        )

    def record_message(self, peer: str, envelope: Envelope) -> None:
        self._handshake.rollbacks.record(peer, envelope)

    @property
    def is_between_configurations(self) -> bool:
        """Whether a seal was applied and the next configuration has not started yet."""
        return self._switch.is_in_progress or self._sealed is not None

    @property
    def is_waiting_for_disk(self) -> bool:
        """Whether the next configuration is waiting until void entries are removed from disk."""
        return self._switch.is_in_progress

    def run(self) -> bool:
        """Start the next configuration if it is due, and return whether the instance may run."""
        if self._sealed is not None:
            self._replicate_seal(self._sealed)
        if not self._switch.is_in_progress:
            return True
        if not self._switch.run():
            return False
        self._begin()
        is_new_cluster = self._membership.configuration.number == 1
        cause = ElectionCause.STARTUP if is_new_cluster else ElectionCause.MEMBERS_CHANGED
        self.instance.elections.start_early(first=self._led_before, cause=cause)
        return True

    def seal_applied(self, sealed: Configuration) -> None:
        """Handle the committed seal of the current configuration.

        A leader stops its instance a little later, when a majority of the next members has the seal
        or after 0.3 s, because it may be the only replica that can still send the seal to them.
        """
        if self.instance.core.is_leader and self._sealed is None:
            # The next members may depend on this leader for the seal, even if it leaves the
            # cluster.
            self._before_end()
            self._sealed = sealed
            self._seal_deadline_s = self._parts.now_s() + _SEAL_REPLICATION_MAX_S
            self._wake()
        else:
            self._end(sealed)

    def next_deadline_s(self) -> float:
        if self._sealed is None:
            return math.inf
        return self._seal_deadline_s

    def is_outdated_spare(self, peer: str) -> bool:
        """Return whether a connected spare knows fewer commands than every member.

        It gets no log, because it would skip the commands that it cannot read.
        """
        info = self.peer_infos.get(peer)
        if info is None or peer not in self._spares:
            return False
        versions = [version for version in self._command_versions().values() if version is not None]
        return info.command_version < min(versions, default=self._parts.config.command_version)

    def _spare_versions(self) -> dict[str, int | None]:
        reported = self._handshake.command_versions
        since_s = self._parts.now_s() - RESTART_MAX_S
        recent = {peer for peer, at_s in self._left_s.items() if at_s > since_s}
        expected = recent.union(self.peer_infos).intersection(self._spares)
        return {spare: reported[spare] for spare in sorted(expected) if spare in reported}

    def _command_versions(self) -> dict[str, int | None]:
        reported = self._handshake.command_versions
        known = {**reported, self._membership.replica_id: self._parts.config.command_version}
        return {member: known.get(member) for member in self._membership.configuration.members}

    def _replicate_seal(self, sealed: Configuration) -> None:
        is_late = self._parts.now_s() >= self._seal_deadline_s
        is_replicated = self.instance.replicator.is_seal_replicated(sealed)
        if is_late or is_replicated or not self.instance.core.is_leader:
            self._end(sealed)
            # The peers must not depend on this replica's disk to learn that the seal is committed.
            notice = wire.encode_notice(NewerConfiguration(sealed))
            for peer in self.peer_infos:
                self._links.send(peer, notice)

    def _end(self, configuration: Configuration) -> None:
        led = self._sealed is not None
        if not self._switch.begin(configuration, applied_index=self._applied_index()):
            return
        self._sealed = None
        self._led_before = led
        self._before_end()
        self.instance.end()
        self.instance.member_changer.sealed(configuration)
        self._wake()

    def session_opened(self, peer: str, info: ReplicaInfo) -> None:
        notice = self._handshake.opened(peer, info)
        write = self._membership.take_pending_write()
        if write is not None:
            # The peer's start reaches this disk before any later vote or entry does.
            self._parts.wal.add_small_write("starts", write)
        if notice is not None:
            self._links.send(peer, wire.encode_notice(notice))
        self._open_raft_session(peer)
        self._bootstrap_cluster()

    def session_closed(self, peer: str, *, by_peer: bool) -> None:
        self._handshake.peer_infos.pop(peer, None)
        self._left_s[peer] = self._parts.now_s()
        self.instance.session_closed(peer, by_peer=by_peer)

    def on_newer_configuration(self, peer: str, configuration: Configuration) -> None:
        if not self._handshake.can_adopt(configuration):
            log_foreign_peer(peer)
        elif configuration.number == self._membership.configuration.number:
            # The peer responded to the configuration that this replica had when the session opened.
            self._restart_session(peer)
        else:
            self._end(configuration)

    def on_stale_disk(self, notice: StaleDisk) -> None:
        """Continue as a new disk, because this directory is a stale copy (N13).

        Votes and acknowledged entries may be missing, so the replica catches up before it votes
        again.
        """
        local_info = self._membership.info
        if notice.disk_id != local_info.disk_id or notice.starts < local_info.starts:
            return
        log.error("own_disk_is_an_old_copy", starts=local_info.starts, seen_starts=notice.starts)
        self._before_end()
        self.instance.end()
        self.instance.member_changer.abandon()
        self._membership.replace_disk_id(f"{self._parts.random.getrandbits(128):032x}")
        self._begin()

    def update_learners(self) -> None:
        """Connect to the replicas that a membership change is adding."""
        learners = self.instance.member_changer.learners
        if learners == self._learners:
            return
        self._learners = dict(learners)
        self._update_contacts()
        for peer in learners:
            self._open_raft_session(peer)

    def set_roster(self, roster: Mapping[str, NewMember]) -> None:
        """See `Engine.set_roster`."""
        roster = self._drop_displaced(roster)
        if roster == self._roster:
            return
        dropped = self._spares.keys() - roster.keys()
        self._roster = dict(roster)
        for peer in sorted(dropped & self.peer_infos.keys()):
            self._restart_session(peer)
        self._update_contacts()
        for peer in self._spares:
            self._open_raft_session(peer)
        self._wake()

    @property
    def _spares(self) -> dict[str, NewMember]:
        members = self._membership.configuration.members
        return {name: spare for name, spare in self._roster.items() if name not in members}

    def _drop_displaced(self, roster: Mapping[str, NewMember]) -> dict[str, NewMember]:
        """Return the roster without the dead spares whose addresses members have taken over.

        Only a member that runs holds its address. The successor of a dead one may have it too.
        """
        members = self._membership.configuration.members
        running = {self._membership.replica_id, *self.peer_infos}
        taken = {member.address for name, member in members.items() if name in running}
        return {
            name: replica
            for name, replica in roster.items()
            if name in members or replica.address not in taken
        }

    def _update_contacts(self) -> None:
        learners = {**self._spares, **self._learners}
        addresses = {name: learner.address for name, learner in learners.items()}
        contacts = self._handshake.contacts(addresses)
        self._links.set_contacts(contacts)
        self._handshake.forget_others(contacts)
        self._left_s = {peer: at_s for peer, at_s in self._left_s.items() if peer in contacts}

    def _begin(self) -> None:
        for peer in list(self._handshake.peer_infos):
            self._restart_session(peer)
        self._learners = {}
        self.instance = self._new_instance()
        self._bootstrap_cluster()

    def _new_instance(self) -> RaftInstance:
        instance = RaftInstance(self._parts, self._handshake.peer_infos)
        instance.core.skip_to(self._applied_index())
        instance.space_changed(is_short=self._is_short_of_space)
        if instance.may_tick:
            # The first tick processes all committed entries at once, however many there are. Run it
            # now, while no follower is waiting for a heartbeat.
            instance.core.tick()
        self._update_contacts()
        configuration = self._membership.configuration
        observer = self._parts.observer
        observer.configuration_started(configuration.number, len(configuration.members))
        return instance

    def _bootstrap_cluster(self) -> None:
        if self.is_between_configurations:
            return
        first_configuration = self._handshake.first_configuration()
        if first_configuration is not None:
            self._end(first_configuration)

    def _open_raft_session(self, peer: str) -> None:
        if self._switch.is_in_progress or not self._handshake.is_raft_peer(peer):
            return
        instance = self.instance
        if instance.has_session(peer) or self.is_outdated_spare(peer):
            return
        # Followers open sessions with spares too, since any of them may lead next.
        is_learner = peer in instance.member_changer.learners or peer in self._spares
        if peer in instance.voters or is_learner:
            instance.session_opened(peer, is_learner=self._handshake.is_learner(peer))

    def _restart_session(self, peer: str) -> None:
        self.session_closed(peer, by_peer=False)
        self._links.close_session(peer)


class ConfigurationSwitch:
    """Moves a replica to the next configuration: drops void entries, then stores the configuration.

    The order matters. Terms continue in the next configuration, so an entry after the seal could
    later be mistaken for the new leader's entry with the same index and term. Raft relies on such
    entries being equal (log matching; Ongaro, "Consensus: Bridging Theory and Practice", 2014,
    section 3.5).

    After a crash, the committed seal triggers the switch again.
    """

    def __init__(self, membership: MembershipStore, wal: Wal) -> None:
        self._membership = membership
        self._wal = wal
        self._next: Configuration | None = None

    @property
    def is_in_progress(self) -> bool:
        """Whether a switch is in progress, during which no Raft messages are exchanged."""
        return self._next is not None

    def begin(self, configuration: Configuration, *, applied_index: int) -> bool:
        """Leave the current configuration if `configuration` is newer, and return whether it is."""
        known = self._next or self._membership.configuration
        if configuration.number <= known.number:
            return False
        is_next = configuration.number == self._membership.configuration.number + 1
        if is_next and self._next is None:
            # Entries after the seal are void.
            self._wal.void_after(configuration.base_index)
        else:
            # This replica missed a configuration and does not know where it started. Only applied
            # entries are certain to be part of it.
            self._wal.void_after(max(applied_index, 1))
        self._next = configuration
        return True

    def run(self) -> bool:
        """Return whether the next configuration is on disk and can start."""
        if self._next is None or not self._wal.is_flushed:
            return False
        self._membership.adopt(self._next)
        log.info(
            "configuration_started",
            number=self._next.number,
            members=sorted(self._next.members),
            base_index=self._next.base_index,
            is_member=self._membership.is_voter,
        )
        self._next = None
        return True
