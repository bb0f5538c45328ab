"""Decides which masters are healthy, and serves the probes `GET /health` and `GET /ready`."""

from collections.abc import Callable, Container, Sequence

from aiohttp import web
from msgspec import Struct

from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.registry_log import RegistryLog
from trimast.mesos.facts import MASTER
from trimast.mesos.legacy_routes import add_endpoint
from trimast.model.addresses import host_in
from trimast.model.ids import MasterId
from trimast.model.status import CANNOT_COMMIT, MemberHealth
from trimast.model.strings import describe_lag
from trimast.model.version import VERSION
from trimast.net.server.http_server import json_error
from trimast.replication.health import ENTRIES_BEHIND_MAX, HealthReport
from trimast.replication.replicated_log import LogStatus, PeerStatus


class MasterHealth(Struct, frozen=True):
    """The health of this master, and that of the other members as this master sees it.

    Attributes:
        peers: Returns the status of the other masters.
        validate_files: Returns which files this master has yet to copy, or None. Readiness
            does not depend on it, or one job could take all masters out of a load balancer.
        has_rules: Returns whether this master can authenticate its clients.
        validate_policy: Returns why this master cannot obey the policy, or None.
    """

    leader_check: LeaderCheck
    peers: Callable[[], Sequence[PeerStatus]]
    validate_files: Callable[[], str | None]
    has_rules: Callable[[], bool]
    validate_policy: Callable[[], str | None] = lambda: None

    def validate_ready(self) -> str | None:
        """Return why this master is not in service as a voter or a spare, or None if it is."""
        replicated_log = self.leader_check.replicated_log
        membership = replicated_log.membership()
        status = replicated_log.status()
        voters = membership.configuration.members
        peers = [peer for peer in self.peers() if peer.replica_id in voters]
        error = validate_ready(status, is_voter=membership.is_voter or membership.is_spare)
        if error is None and not self.has_rules():
            return (
                "this master has no access rules yet; if all masters have lost their data, restore "
                "a backup: trimast init --restore FILE"
            )
        return error or self.validate_policy() or validate_links(status.leader_id, peers)

    def validate_complete(self) -> str | None:
        """Return why the cluster cannot rely on this master when another is destroyed, or None."""
        replicated_log = self.leader_check.replicated_log
        membership = replicated_log.membership()
        if replicated_log.status().health.is_stopping:
            return "this master is stopping"
        if not membership.is_voter:
            return "this master does not vote"
        if membership.is_changing:
            return "this master is changing the voters"
        return self.validate_ready() or self.validate_files()

    def find_own_error(self) -> str | None:
        """Return the result of `validate_ready`, unless that is the lack of a writing majority."""
        replicated_log = self.leader_check.replicated_log
        status = replicated_log.status()
        if status.can_commit:
            return self.validate_ready()
        membership = replicated_log.membership()
        return _validate_own_state(status, is_voter=membership.is_voter or membership.is_spare)

    def members(self) -> list[MemberHealth]:
        """Return the members of the quorum. Only a leader knows their health."""
        directory = self.leader_check.directory
        status = self.leader_check.replicated_log.status()
        membership = self.leader_check.replicated_log.membership()
        errors: dict[str, str] = {}
        reports: dict[str, HealthReport] = {}
        if status.leading:
            errors[directory.own_id] = status.health.describe_impairment() or ""
            reports[directory.own_id] = status.health
            for peer in self.peers():
                errors[peer.replica_id] = validate_follower(peer, membership.learners) or ""
                if peer.health is not None:
                    reports[peer.replica_id] = peer.health
        addresses = directory.masters
        return [
            MemberHealth(
                id=name,
                http=addresses[MasterId(name)].http,
                grpc=addresses[MasterId(name)].grpc,
                error=errors.get(name),
                impairment=reports.get(name, HealthReport()).impairment,
            )
            for name in sorted(membership.configuration.members or addresses)
        ]

    def spares(self) -> list[MemberHealth]:
        """Return the spares that are connected to this master. Only a leader knows their health.

        The other spares are mostly destroyed machines, which nobody should wait for or scrape.
        """
        replicated_log = self.leader_check.replicated_log
        known = replicated_log.membership().spares
        is_leading = replicated_log.status().leading
        spares: list[MemberHealth] = []
        for peer in self.peers():
            name = peer.replica_id
            if name not in known or not peer.connected:
                continue
            address = self.leader_check.directory.address_of(name, known[name])
            error = None
            if is_leading:
                error = validate_follower(peer, learners=()) or ""
            impairment = (peer.health or HealthReport()).impairment
            spares.append(MemberHealth(name, address.http, address.grpc, error, impairment))
        return spares

    def list_hosts(self) -> set[str]:
        """Return the hosts of the voters and of the running spares."""
        spare_hosts = {host_in(spare.http) for spare in self.spares()}
        return self.leader_check.directory.host_names() | spare_hosts

    def availability(self) -> dict[str, bool]:
        """Return whether each member is connected to this master and reports no impairment.

        Followers know this too. Unlike the leader, they cannot tell whether a member keeps up.
        """
        status = self.leader_check.replicated_log.status()
        available = {peer.replica_id for peer in self.peers() if _is_available(peer)}
        if status.health.impairment is None:
            available.add(status.replica_id)
        return {member.id: member.id in available for member in self.members()}


def validate_links(leader_id: str | None, peers: Sequence[PeerStatus]) -> str | None:
    """Return which running voter a follower is not connected to, or None if there is none.

    Without that link, the two could not elect a successor when the leader is restarted next.
    """
    leader_report = next((peer.health for peer in peers if peer.replica_id == leader_id), None)
    if leader_report is None:
        return None
    for peer in peers:
        if not peer.connected and peer.replica_id not in leader_report.unreachable:
            return f"this master is not connected to {peer.replica_id}, but the leader is"
    return None


def _is_available(peer: PeerStatus) -> bool:
    if peer.health is None:
        # The connection to a machine that is frozen or has lost power stays open.
        return False
    return peer.connected and peer.health.impairment is None


def validate_follower(peer: PeerStatus, learners: Container[str]) -> str | None:
    """Return why the leader cannot rely on a follower, or None if it can."""
    if not peer.connected:
        return "it is not connected to the leader"
    if peer.is_outdated:
        return "it runs an older release than the voters, and gets no log until you upgrade it"
    if peer.health is not None and peer.health.impairment is not None:
        return peer.health.describe_impairment()
    if peer.contact_ago_ms is None or peer.is_unresponsive:
        return "it does not respond to the leader"
    if peer.replica_id in learners:
        return "it is copying the log, and does not vote yet"
    if (peer.lag_entries or 0) > ENTRIES_BEHIND_MAX:
        return f"it is {describe_lag(peer.lag_entries or 0)}"
    return None


def add_health_routes(
    app: web.Application, master_health: MasterHealth, registry_log: RegistryLog
) -> None:
    """Add the `/health` and `/ready` routes.

    `/health` returns 200 as long as the process serves requests, on followers too.

    `/ready` returns 503 until this master votes or is a spare, and has caught up with the log.
    A rolling update that did not wait for it would stop the second of three masters while the first
    is still catching up. It also returns 503 while this master is impaired, lacks a link to a
    running master, or no write can commit. For `/ready?complete`, see `validate_complete`.
    """
    leader_check = master_health.leader_check

    async def health(_request: web.Request) -> web.Response:
        status = leader_check.replicated_log.status()
        membership = leader_check.replicated_log.membership()
        return web.json_response(
            {
                "id": leader_check.directory.own_id,
                "leading": leader_check.leadership.leader is not None,
                "leader": status.leader_id,
                "term": status.term,
                "epoch": registry_log.state.epoch,
                "commit_index": status.commit_index,
                "applied_index": status.applied_index,
                "last_index": status.last_index,
                "configuration": membership.configuration.number,
                "votes": membership.is_voter,
                "version": VERSION,
                "remembers_requests": True,  # Some clients refuse a master without it.
            }
        )

    async def ready(request: web.Request) -> web.Response:
        if "complete" in request.query:
            error = master_health.validate_complete()
        else:
            error = master_health.validate_ready()
        if error is not None:
            return json_error(503, error)
        status = leader_check.replicated_log.status()
        return web.json_response({"id": status.replica_id, "leader": status.leader_id})

    add_endpoint(app, MASTER, "/health", health)
    app.router.add_get("/ready", ready)


def validate_ready(status: LogStatus, *, is_voter: bool) -> str | None:
    error = _validate_own_state(status, is_voter=is_voter)
    if error is None and not status.can_commit:
        return CANNOT_COMMIT
    return error


def _validate_own_state(status: LogStatus, *, is_voter: bool) -> str | None:
    """Return why this master would not be ready even if a majority could write, or None."""
    if status.health.impairment is not None:
        return status.health.describe_impairment()
    if not is_voter:
        return "this master is not a voter yet"
    if status.leader_id is None:
        return "this master knows no leader"
    if not status.leader_commit_index:
        return "the leader has not sent its position in the log yet"
    behind = status.leader_commit_index - status.applied_index
    if behind > ENTRIES_BEHIND_MAX:
        return f"this master is {describe_lag(behind)}"
    return None
