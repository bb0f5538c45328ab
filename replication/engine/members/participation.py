"""Runs the Raft instance of the newest configuration, and replaces it when the next one begins."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

import structlog

from replication.engine.link import wire
from replication.engine.link.messages import Envelope, ReplicaInfo, StaleDisk
from replication.engine.members.handshake import Handshake
from replication.engine.members.raft_instance import RaftInstance, ReplicaParts
from replication.engine.members.reconfiguring import Reconfiguring
from replication.membership import Configuration, MembershipStatus, NewMember

log = structlog.get_logger(__name__)

_SPREAD_MAX_S: Final = 0.3


class Participation:
    """
    Args:
        before_end: called before the current instance ends.

    Attributes:
        instance: of the newest configuration that this replica knows.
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
        self._reconfiguring = Reconfiguring(parts.membership, parts.wal)
        self._led_before = False
        self._sealed: Configuration | None = None
        self._spread_until_s = 0.0
        self._learners: Mapping[str, NewMember] = {}
        self._is_short_of_space = False
        self.instance: RaftInstance = self._new_instance()
        if self._membership.configuration.number == 0 and parts.config.peers:
            log.info(
                "waiting_for_cluster",
                waits_for=sorted(parts.config.peers),
                hint="a new cluster begins when all of them are connected; an existing one must "
                "add this replica",
            )
        self._found_cluster()

    @property
    def peer_infos(self) -> Mapping[str, ReplicaInfo]:
        """By id of each connected peer."""
        return self._handshake.peer_infos

    def status(self) -> MembershipStatus:
        return MembershipStatus(
            self._membership.configuration,
            self._membership.disk_id,
            self.instance.may_campaign(),
            self.instance.changing.lacking,
            self._command_versions(),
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
        """Sent to a peer when a session begins."""
        wal = self._parts.wal
        return replace(
            self._membership.info,
            term=wal.term,
            voted_for=wal.getVotedForNodeId() or "",
            last_index=wal.durable_index,
            command_version=self._parts.config.command_version,
        )

    def note_message(self, peer: str, envelope: Envelope) -> None:
        self._handshake.rollbacks.note(peer, envelope)

    @property
    def is_between(self) -> bool:
        """The seal of a configuration was applied, and the next has not begun yet."""
        return self._reconfiguring.is_under_way or self._sealed is not None

    @property
    def is_waiting_for_disk(self) -> bool:
        """The next configuration cannot begin before void entries are removed from the disk."""
        return self._reconfiguring.is_under_way

    def run(self) -> bool:
        """Begin the next configuration if it is time. Returns whether the instance may work."""
        if self._sealed is not None:
            self._spread(self._sealed)
        if not self._reconfiguring.is_under_way:
            return True
        if not self._reconfiguring.run():
            return False
        self._begin()
        self.instance.elections.start_early(first=self._led_before)
        return True

    def seal_applied(self, sealed: Configuration) -> None:
        """The seal of the current configuration was committed and applied here.

        A leader ends its instance a little later, when a majority of the next members has the seal,
        or after 0.3 s: it may be the only one that can still send it to them.
        """
        if self.instance.core.is_leader and self._sealed is None:
            # The next members may depend on this leader for the seal, even if it leaves the
            # cluster.
            self._before_end()
            self._sealed = sealed
            self._spread_until_s = self._parts.now_s() + _SPREAD_MAX_S
            self._wake()
        else:
            self._end(sealed)

    def next_deadline_s(self) -> float:
        return float("inf") if self._sealed is None else self._spread_until_s

    def _command_versions(self) -> Mapping[str, int | None]:
        told = self._handshake.command_versions
        known = {**told, self._membership.replica_id: self._parts.config.command_version}
        return {member: known.get(member) for member in self._membership.configuration.members}

    def _spread(self, sealed: Configuration) -> None:
        is_late = self._parts.now_s() >= self._spread_until_s
        if is_late or not self.instance.core.is_leader or self.instance.has_spread(sealed):
            self._end(sealed)

    def _end(self, configuration: Configuration) -> None:
        led = self._sealed is not None
        if not self._reconfiguring.begin(configuration, applied_index=self._applied_index()):
            return
        self._sealed = None
        self._led_before = led
        self._before_end()
        self.instance.end()
        self.instance.changing.sealed(configuration)
        self._wake()

    def session_opened(self, peer: str, info: ReplicaInfo) -> None:
        news = self._handshake.opened(peer, info)
        if news is not None:
            self._links.send(peer, wire.encode_notice(news))
        self._open_raft_session(peer)
        self._found_cluster()

    def session_closed(self, peer: str, *, by_peer: bool) -> None:
        self._handshake.peer_infos.pop(peer, None)
        self.instance.session_closed(peer, by_peer=by_peer)

    def on_newer_configuration(self, peer: str, configuration: Configuration) -> None:
        if configuration.number == self._membership.configuration.number:
            # It answered the configuration that this replica had when the session began.
            self._restart_session(peer)
        else:
            self._end(configuration)

    def on_stale_disk(self, news: StaleDisk) -> None:
        """N13: this directory is an old copy, so votes and acknowledged entries may be missing.
        It continues as a new disk, which the leader brings up to date before it votes."""
        ours = self._membership.info
        if news.disk_id != ours.disk_id or news.starts < ours.starts:
            return
        log.error("own_disk_is_an_old_copy", starts=ours.starts, seen_starts=news.starts)
        self._before_end()
        self.instance.end()
        self._membership.replace_disk_id(f"{self._parts.random.getrandbits(128):032x}")
        self._begin()

    def update_learners(self) -> None:
        """Connect to replicas that a change of members wants to add."""
        learners = self.instance.changing.learners
        if learners == self._learners:
            return
        self._learners = dict(learners)
        addresses = {name: learner.address for name, learner in learners.items()}
        self._links.set_contacts(self._handshake.contacts(addresses))
        for peer in learners:
            self._open_raft_session(peer)

    def _begin(self) -> None:
        for peer in list(self._handshake.peer_infos):
            self._restart_session(peer)
        self._learners = {}
        self.instance = self._new_instance()
        self._found_cluster()

    def _new_instance(self) -> RaftInstance:
        instance = RaftInstance(self._parts, self._handshake.peer_infos)
        instance.core.skip_to(self._applied_index())
        instance.space_changed(is_short=self._is_short_of_space)
        if instance.may_tick:
            # The first tick goes through all committed entries at once, however many there are: run
            # it now, while no follower waits for a heartbeat.
            instance.core.tick()
        self._links.set_contacts(self._handshake.contacts({}))
        configuration = self._membership.configuration
        observer = self._parts.observer
        observer.configuration_started(configuration.number, len(configuration.members))
        return instance

    def _found_cluster(self) -> None:
        first_configuration = None if self.is_between else self._handshake.first_configuration()
        if first_configuration is not None:
            self._end(first_configuration)

    def _open_raft_session(self, peer: str) -> None:
        if self._reconfiguring.is_under_way or not self._handshake.is_raft_peer(peer):
            return
        instance = self.instance
        if instance.has_session(peer):
            return
        if peer in instance.voters or peer in instance.changing.learners:
            instance.session_opened(peer, is_learner=self._handshake.is_learner(peer))

    def _restart_session(self, peer: str) -> None:
        self.session_closed(peer, by_peer=False)
        self._links.close_session(peer)
