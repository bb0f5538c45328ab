"""The routes for the leadership and the set of masters."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from msgspec import Struct

from trimast.master.api.errors import ApiError, NotLeader
from trimast.master.api.router import Body, Call, route
from trimast.master.autopilot.driver import AutopilotDriver, choose_size
from trimast.master.registry.cluster.autopilot import ConfigureAutopilot
from trimast.master.registry.epochs import ConfirmQuorum
from trimast.master.registry.request_outcomes import RequestOutcome
from trimast.master.server.leader_check import LeaderCheck, transfer_leadership
from trimast.master.server.operator_requests import LeadershipLost
from trimast.master.server.peers import MasterAddress
from trimast.model.access import Verb
from trimast.model.addresses import split_host_port
from trimast.model.autopilot import AutopilotStatus
from trimast.replication.config import ID_PATTERN, PeerAddress
from trimast.replication.membership import (
    ChangeOutcome,
    ChangeRefusalCause,
    ChangeRefused,
    Configuration,
    MembershipChange,
    NewMember,
)
from trimast.replication.replicated_log import TransferOutcome

_TRANSFER_FAILURES: Final = {
    TransferOutcome.UNKNOWN_REPLICA: "there is no such master",
    TransferOutcome.UNREACHABLE: "the leader is not connected to that master",
    TransferOutcome.SHORT_OF_SPACE: "that master is short of disk space; see: trimast status",
    TransferOutcome.STALLED: "the disk of that master is stalled; see: trimast status",
    TransferOutcome.IN_PROGRESS: "another transfer is in progress",
    TransferOutcome.TIMED_OUT: "that master did not take over in time; see: trimast status",
}


class TransferRequest(Body, frozen=True):
    """The next leader.

    Attributes:
        to: Its id. By default, the most up-to-date master takes over.
    """

    to: str = ""


class Leader(Struct, frozen=True):
    """The leading master.

    Attributes:
        id: Its id.
    """

    id: str


class NewMaster(Body, frozen=True):
    """A master to add.

    Attributes:
        id: Its id. An existing member gets a new address.
        raft, grpc, http: Its address, as `host:port`.
    """

    id: str
    raft: str
    grpc: str
    http: str


class MemberChange(Body, frozen=True):
    """Masters to add and to remove in one step.

    Attributes:
        add: Masters that are running with an empty data directory.
        remove: The ids of members, which may include the leader.
        keep_size: Keep the wanted size of the autopilot, because replacements will follow.
    """

    add: tuple[NewMaster, ...] = ()
    remove: tuple[str, ...] = ()
    keep_size: bool = False


class Member(Struct, frozen=True):
    """A member of the quorum.

    Attributes:
        id: Its id.
        raft, grpc, http: Its address, as `host:port`.
        disk_id: The data directory that has its vote.
    """

    id: str
    raft: str
    grpc: str
    http: str
    disk_id: str


class Spare(Struct, frozen=True):
    """A master without a vote.

    Attributes:
        id: Its id.
        raft, grpc, http: The address that it has last reported, as `host:port`.
    """

    id: str
    raft: str
    grpc: str
    http: str


class Membership(Struct, frozen=True):
    """The set of masters.

    Attributes:
        configuration: A number that increases with each change.
        members: The members of the quorum.
        learners: The number of log entries that each master lacks while it catches up, or null if
            the leader has not reached it.
        spares: The spares, including those that are down.
    """

    configuration: int
    members: list[Member]
    learners: dict[str, int | None]
    spares: list[Spare]


class MasterRoutes(Struct, frozen=True):
    leader_check: LeaderCheck
    make_change: Callable[[MembershipChange, bool], Awaitable[ChangeOutcome]]

    @route("GET", "/v1/masters", Verb.VIEW)
    async def show_membership(self, _call: Call) -> Membership:
        """Show the members of the quorum, the spares, and the masters that are catching up."""
        status = self.leader_check.replicated_log.membership()
        return self._describe(status.configuration, status.learners)

    async def _replay_change(self, call: Call, _outcome: RequestOutcome) -> Membership:
        return await self.show_membership(call)

    @route("POST", "/v1/masters/changes", Verb.OPERATE, replay=_replay_change)
    async def change_members(self, call: Call, body: MemberChange) -> Membership:
        """Add and remove masters. The response comes when the new ones have caught up and vote."""
        change = _parse_change(body)
        replicated_log = self.leader_check.replicated_log
        configuration = replicated_log.membership().configuration
        if _was_made(call.outcome, change, configuration):
            return self._describe(configuration, {})
        await call.claim(configuration.number)
        actions = [f"add master {name}" for name in change.add]
        await call.audit(", ".join(actions + [f"remove master {name}" for name in body.remove]))
        outcome = await self.make_change(change, body.keep_size)
        if not isinstance(outcome, ChangeRefused):
            return self._describe(outcome.configuration, {})
        if outcome.cause is ChangeRefusalCause.NOT_LEADING:
            raise NotLeader
        if outcome.cause is ChangeRefusalCause.UNKNOWN:
            raise LeadershipLost
        if outcome.cause is ChangeRefusalCause.IN_PROGRESS:
            raise ApiError(503, outcome.detail)
        raise ApiError(409, outcome.detail)

    def _describe(
        self, configuration: Configuration, learners: Mapping[str, int | None]
    ) -> Membership:
        members = []
        for name, member in configuration.members.items():
            at = self.leader_check.directory.address_of(name, member)
            members.append(Member(name, at.raft, at.grpc, at.http, member.disk_id))
        spares = []
        for name, spare in self.leader_check.replicated_log.membership().spares.items():
            if name not in configuration.members:
                at = self.leader_check.directory.address_of(name, spare)
                spares.append(Spare(name, at.raft, at.grpc, at.http))
        return Membership(configuration.number, members, dict(learners), spares)

    @route("POST", "/v1/leader/confirm", Verb.OPERATE, is_repeatable=True)
    async def confirm_quorum(self, call: Call) -> Leader:
        """Commit an empty command, which proves that a majority of the masters can write."""
        await call.commit(ConfirmQuorum())
        return Leader(self.leader_check.directory.own_id)

    async def _replay_transfer(self, call: Call, _outcome: RequestOutcome) -> Leader:
        return Leader(self.leader_check.directory.own_id)

    @route("POST", "/v1/leader/transfer", Verb.OPERATE, replay=_replay_transfer)
    async def transfer_leader(self, call: Call, body: TransferRequest) -> Leader:
        """Transfer the leadership to another master, and wait for it. No request is lost."""
        own_id = self.leader_check.directory.own_id
        replicated_log = self.leader_check.replicated_log
        is_repeated = call.outcome is not None and call.outcome.fence != call.registry.epoch
        is_transferred = body.to == own_id or (is_repeated and not body.to)
        if not is_transferred:
            await call.claim()
            await call.audit(f"transfer leadership to {body.to[:64] or 'anybody'}")
            outcome = await transfer_leadership(replicated_log, to=body.to or None)
            if outcome is TransferOutcome.NOT_LEADING:
                raise NotLeader
            if outcome is not TransferOutcome.TRANSFERRED:
                status = 404 if outcome is TransferOutcome.UNKNOWN_REPLICA else 409
                raise ApiError(status, f"{own_id} still leads: {_TRANSFER_FAILURES[outcome]}")
        return Leader(replicated_log.status().leader_id or "")


def _was_made(
    earlier: RequestOutcome | None, change: MembershipChange, configuration: Configuration
) -> bool:
    """Return whether an earlier attempt has made the change, but could not record that."""
    if earlier is None or earlier.fence == configuration.number:
        return False
    members = configuration.members.keys()
    return members >= change.add.keys() and members.isdisjoint(change.remove - change.add.keys())


def _parse_change(body: MemberChange) -> MembershipChange:
    for name in (*body.remove, *(member.id for member in body.add)):
        if not ID_PATTERN.fullmatch(name):
            raise ApiError(400, f"{name!r} is not a valid master id")
    added: dict[str, NewMember] = {}
    for member in body.add:
        try:
            raft, _, _ = map(split_host_port, (member.raft, member.grpc, member.http))
        except ValueError as error:
            raise ApiError(400, str(error)) from None
        note = MasterAddress(member.raft, member.grpc, member.http).note
        added[member.id] = NewMember(PeerAddress(*raft), note)
    return MembershipChange(added, frozenset(body.remove))


SIZES: Final = (1, 3, 5, 7, 9)


class AutopilotSettings(Body, frozen=True):
    """The settings to change.

    Attributes:
        is_on: Whether failed voters are swapped for spares.
        size: The wanted number of voters: 1, 3, 5, 7 or 9.
        admit: The ids of removed masters that become spares again.
    """

    is_on: bool | None = None
    size: int | None = None
    admit: tuple[str, ...] = ()


class AutopilotRoutes(Struct, frozen=True):
    autopilot: AutopilotDriver

    @route("GET", "/v1/autopilot", Verb.VIEW)
    async def show_autopilot(self, call: Call) -> AutopilotStatus:
        """Show the wanted number of voters, the spares, and what the autopilot waits for."""
        await self.autopilot.initialize()
        if not call.registry.access.has_authority:
            raise ApiError(404, "the autopilot needs a cluster with certificates: see trimast init")
        status = self.autopilot.status()
        if status is None:
            raise NotLeader
        return status

    @route("POST", "/v1/autopilot", Verb.OPERATE)
    async def configure_autopilot(self, call: Call, body: AutopilotSettings) -> None:
        """Turn the autopilot on or off, or change the wanted number of voters."""
        size = body.size
        if size is not None and size not in SIZES:
            raise ApiError(400, f"size: must be 1, 3, 5, 7 or 9, not {size}")
        status = await self.show_autopilot(call)
        if unknown := set(body.admit).difference(call.registry.access.master_ids):
            raise ApiError(400, f"admit: {min(unknown)[:64]!r} is not a master: see trimast access")
        if size is None and body.is_on and not status.is_on:
            # The cluster may have grown while the autopilot was off.
            voters = [master.id for master in status.masters if master.is_voter]
            size = max(status.size, choose_size(voters))
        admitted = tuple(sorted(set(body.admit)))
        await call.commit(ConfigureAutopilot(body.is_on, size, admit=admitted))
