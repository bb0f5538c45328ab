"""Finds the leader over gRPC, for agents and frameworks. `leader_search.py` has the policy."""

import asyncio
import enum
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from hashlib import sha256
from random import Random
from typing import TYPE_CHECKING, Final

import grpc
import grpc.aio
from msgspec import Struct

from trimast.auth.allowed_users import PortOwners
from trimast.auth.cluster_names import look_up_masters
from trimast.auth.known_clusters import identity_for, list_master_addresses, save_masters
from trimast.model.addresses import split_host_port
from trimast.model.backoff import retry_delay_ms
from trimast.model.ids import MasterId
from trimast.net.client.leader_search import (
    GRPC_FIRST_RETRY_MS,
    QUERY_TIMEOUT_S,
    STRAGGLERS_S,
    Opinion,
    Pace,
    SearchRound,
    choose_grpc_retry_max_ms,
    plan_grpc_round,
    plan_poll,
)
from trimast.net.errors import ClusterError, Denied
from trimast.net.grpc.channel import AGENT_OPTIONS, open_channel
from trimast.net.tcp_keepalive import keep_dialed_alive
from trimast.process.clock import monotonic_ms
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc

if TYPE_CHECKING:  # See `http_peer.py`.
    from trimast.auth.own_identity import OwnIdentity

RENEW_EVERY_ROUNDS: Final = 5
CONNECTED_ROUNDS: Final = 5
"""The first rounds only query connected masters and the leader that they name.

Otherwise, a thousand agents would connect to all masters at once after a failover.
"""
ADDRESSES_MAX: Final = 32
PARTITIONED_AFTER_MS: Final = 5_000


class LeaderAddress(Struct, frozen=True):
    """The leader and its `host:port` addresses. `http` may be empty.

    Attributes:
        backlog: The number of agents that wait for its invitation.
    """

    master_id: MasterId
    grpc: str
    http: str
    epoch: int = 0
    backlog: int = 0


class ResponseKind(enum.Enum):
    SERVES = enum.auto()
    """The master responded with what it knows about the leader."""
    REFUSES = enum.auto()
    FAILS = enum.auto()
    REVOKED = enum.auto()


class MasterResponse(Struct, frozen=True):
    """The last response or error of a master."""

    kind: ResponseKind
    text: str


class NoLeader(Exception):
    """No leader was found.

    Attributes:
        responses: The last response or error of each master, by address.
        is_refusal: The masters deny access to this user, so waiting does not help.
    """

    def __init__(
        self,
        responses: Mapping[str, MasterResponse],
        certificate: MasterResponse | None = None,
        *,
        has_login: bool = False,
    ) -> None:
        """Describe the responses or, if it is their cause, the error of this user's certificate."""
        details = "; ".join(f"{address} {response.text}" for address, response in responses.items())
        self.is_refusal = _are_refusals(responses)
        if self.is_refusal:
            what = "no master serves this user"
        else:
            what = "no master leads"
        text = f"{what}: {details or 'no master has been asked'}"
        if certificate is not None and not _has(ResponseKind.SERVES, responses):
            self.is_refusal = certificate.kind is ResponseKind.REFUSES
            text = certificate.text
        elif has_login:
            # gRPC reports a master that this login does not trust like one that is down.
            text += "; for the cause, such as an outdated login, see: trimast status"
        super().__init__(text)
        self.responses = {address: response.text for address, response in responses.items()}


class LeaderFinder:
    """Finds the leader, keeping one channel per master and discovering further masters.

    Args:
        addresses: The gRPC addresses of one or more masters.
        random: Adds jitter to retries.
        allow_users: On this machine, trust only masters that run as root, as this process's user or
            as one of these; see `PortOwners`. None trusts all.
        identity: The identity of this process; by default, the user's login for that cluster.
        is_revoked: Returns whether the master with this key digest is known to be revoked.

    Attributes:
        agent: A unique string, set only by agents. It lets the masters count the agents that cannot
            reach the leader, and elect another one.
    """

    agent: str = ""

    def __init__(
        self,
        addresses: Iterable[str],
        *,
        random: Random,
        allow_users: Iterable[str] | None = None,
        identity: OwnIdentity | None = None,
        is_revoked: Callable[[bytes], bool] = lambda _key: False,
    ) -> None:
        named = list(dict.fromkeys(addresses))
        if not named:
            raise ValueError("specify at least one master, such as 127.0.0.1:5052")
        self._random = random
        self._is_revoked = is_revoked
        self.identity = identity or next(filter(None, map(identity_for, named)), None)
        self._named = named
        self._known = list(named)
        self._certificate_error: MasterResponse | None = None
        if self.identity is not None:
            # The given masters may have been replaced in the meantime.
            kept = list_master_addresses(self.identity.directory, "grpc")
            self._known = list(dict.fromkeys([*named, *kept]))
        self._version = 0 if self.identity is None else self.identity.version
        self._replaced: list[grpc.aio.Channel] = []
        self._port_owners = None if allow_users is None else PortOwners(allow_users)
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._stubs: dict[str, cluster_pb2_grpc.ClusterStub] = {}
        self._responses: dict[str, MasterResponse] = {}
        self._unreachable_since_ms: dict[str, int] = {}
        """The ids of leaders that other masters name, but that do not respond."""

    @property
    def addresses(self) -> tuple[str, ...]:
        """All masters known so far."""
        return tuple(self._known)

    @property
    def failing(self) -> list[str]:
        """The masters that could not be reached when they were last queried."""
        return [a for a, last in self._responses.items() if last.kind is ResponseKind.FAILS]

    def no_leader(self) -> NoLeader:
        """Return a `NoLeader` error with each master's last response, in a stable order."""
        addresses = dict.fromkeys([*self._known, *self._responses])
        responses = {a: self._responses[a] for a in addresses if a in self._responses}
        has_login = self.identity is not None and not self.agent
        return NoLeader(responses, self._certificate_error, has_login=has_login)

    def channel(self, address: str) -> grpc.aio.Channel:
        """Return the shared channel to a master. Do not close it."""
        if address not in self._channels:
            self._channels[address] = open_channel(address, self.identity)
        return self._channels[address]

    async def keep_alive(self, address: str) -> None:
        """Have the kernel test the open connections to a master while they are idle."""
        _, port = split_host_port(address)
        await asyncio.to_thread(keep_dialed_alive, port)

    def open_agent_channel(self, address: str) -> grpc.aio.Channel:
        """Return a new channel for the stream of an agent. The caller closes it."""
        return open_channel(address, self.identity, AGENT_OPTIONS)

    async def learn_from(self, reply: cluster_pb2.GetLeaderReply) -> None:
        """Learn the masters, and from a leader the authorities, without having asked."""
        if reply.leading:
            self._unreachable_since_ms.clear()  # An invitation ends a search in mid-round.
            if self.identity is not None:
                await self._sync_identity(self.identity, reply)
            self._forget_former_masters(reply)
        self._learn(reply)

    async def _sync_identity(
        self, credentials: OwnIdentity, reply: cluster_pb2.GetLeaderReply
    ) -> None:
        """Remember the masters, and trust the same authorities as they do."""
        masters = {
            master.id: {"grpc": master.grpc, "http": master.http} for master in reply.masters
        }
        save_masters(
            credentials.directory,
            {name: addresses for name, addresses in masters.items() if addresses["grpc"]},
        )
        if reply.authorities and reply.authorities != sha256(credentials.authorities_pem).digest():
            credentials.refresh()
            if reply.authorities != sha256(credentials.authorities_pem).digest():
                from trimast.net.client.renewal import renew_now

                await renew_now(credentials)

    async def _use_renewed_certificate(self) -> None:
        """Switch to new channels after a renewal. The old ones stay open for their calls."""
        credentials = self.identity
        if credentials is None:
            return
        if not self.agent:  # Other commands of this user may have followed a rotation.
            credentials.refresh()
        if not credentials.is_valid():
            await self._renew(credentials)
        self._switch_channels(credentials)

    async def _renew(self, credentials: OwnIdentity) -> None:
        """Renew the certificate. A failure is remembered if it explains why no master responds."""
        from trimast.net.client.renewal import renew_rejected

        self._certificate_error = None
        try:
            await renew_rejected(credentials)
        except Denied as error:
            self._certificate_error = MasterResponse(ResponseKind.REFUSES, str(error))
        except ClusterError as error:
            self._certificate_error = MasterResponse(ResponseKind.FAILS, str(error))
        else:
            stored = list_master_addresses(credentials.directory, "grpc")
            self._known = list(dict.fromkeys([*self._known, *stored]))
            self._switch_channels(credentials)

    def _may_be_refused(self) -> bool:
        """Return whether TLS may have refused the certificate, which looks like a closed port."""
        kinds = {response.kind for response in self._responses.values()}
        return ResponseKind.FAILS in kinds and ResponseKind.SERVES not in kinds

    def _switch_channels(self, credentials: OwnIdentity) -> None:
        if credentials.version != self._version:
            self._version = credentials.version
            self._replaced += self._channels.values()
            self._channels.clear()
            self._stubs.clear()

    def stub(self, address: str) -> cluster_pb2_grpc.ClusterStub:
        """Return a cached stub, since agents without a leader poll several times a second."""
        if address not in self._stubs:
            self._stubs[address] = cluster_pb2_grpc.ClusterStub(self.channel(address))
        return self._stubs[address]

    async def find(self, timeout_s: float | None = None, *, epoch_min: int = 0) -> LeaderAddress:
        """Wait for a leader.

        Args:
            timeout_s: None waits without limit.
            epoch_min: Ignore leaders of earlier epochs, which may be deposed without knowing it.

        Raises:
            NoLeader: The timeout passed, or the masters do not serve this user. Contains the
                response of each master. Agents retry until the timeout in both cases.
        """
        self._certificate_error = None
        await self._use_renewed_certificate()
        end_ms = math.inf
        if timeout_s is not None:
            end_ms = monotonic_ms() + round(timeout_s * 1000)
        rounds = 0
        renewal: asyncio.Task[None] | None = None
        lookup: asyncio.Task[None] | None = None
        try:
            while True:
                left_s = (end_ms - monotonic_ms()) / 1000
                if left_s <= 0 and rounds:
                    raise self.no_leader()
                left_s = max(left_s, 0.001)  # Even a search without time has one round.
                if self.identity is not None:
                    if rounds and not self.agent:  # The user may have logged in again.
                        self.identity.refresh()
                    self._switch_channels(self.identity)
                pace = plan_grpc_round(rounds, self._overdue_s(), left_s)
                leader = await self._search_once(self._addresses_to_query(rounds), pace, epoch_min)
                if leader is not None:
                    return leader
                if rounds and not self.agent and self.no_leader().is_refusal:
                    raise self.no_leader()
                credentials = self.identity
                is_idle = renewal is None or renewal.done()
                # Agents renew on their own schedule: a thousand must not do so at once.
                is_due = not self.agent and rounds % RENEW_EVERY_ROUNDS == 0
                if credentials is not None and is_due and is_idle and self._may_be_refused():
                    renewal = asyncio.create_task(self._renew(credentials))
                is_lookup_due = rounds > 0 and rounds % CONNECTED_ROUNDS == 0
                if credentials is not None and is_lookup_due and (lookup is None or lookup.done()):
                    lookup = asyncio.create_task(self._look_up_names(credentials))
                wait_s = self._wait_ms(rounds) / 1000
                await asyncio.sleep(min(wait_s, left_s))
                rounds += 1
        finally:
            if renewal is not None:
                renewal.cancel()
            if lookup is not None:
                lookup.cancel()

    async def _look_up_names(self, credentials: OwnIdentity) -> None:
        """Add the masters behind the cluster's DNS names, as all known ones may be replaced."""
        found = await asyncio.to_thread(look_up_masters, credentials.directory, "grpc")
        self._known = list(dict.fromkeys([*self._known, *found]))[-ADDRESSES_MAX:]

    async def poll(
        self, timeout_s: float, stragglers_s: float = STRAGGLERS_S
    ) -> dict[str, cluster_pb2.GetLeaderReply | None]:
        """Return the reply of each known master and of those that they name, or None, by address.

        Args:
            stragglers_s: A master counts as unreachable if it is this much slower than the others,
                and takes twice as long.

        Raises:
            NoLeader: This user is refused, or the certificate has expired and cannot be renewed.
        """
        await self._use_renewed_certificate()
        replies = await self._poll_once(timeout_s, stragglers_s)
        credentials = self.identity
        if credentials is not None and self._certificate_error is None and self._may_be_refused():
            version = credentials.version
            with suppress(TimeoutError):
                await asyncio.wait_for(self._renew(credentials), timeout_s)
            if credentials.version != version:
                replies = await self._poll_once(timeout_s, stragglers_s)
        if not any(replies.values()) and (self._certificate_error or self.no_leader().is_refusal):
            raise self.no_leader()
        leaders = [reply for reply in replies.values() if reply is not None and reply.leading]
        if credentials is not None and leaders:
            await self._sync_identity(credentials, max(leaders, key=lambda reply: reply.epoch))
        return replies

    async def _poll_once(
        self, timeout_s: float, stragglers_s: float
    ) -> dict[str, cluster_pb2.GetLeaderReply | None]:
        async def follow(reply: cluster_pb2.GetLeaderReply) -> list[str]:
            return self._learn(reply)

        search = SearchRound(plan_poll(timeout_s, stragglers_s))
        replies = await self._run_round(search, self._known, follow)
        return {address: replies.get(address) for address in search.queried}

    async def close(self) -> None:
        channels = [*self._channels.values(), *self._replaced]
        self._channels.clear()
        self._replaced.clear()
        self._stubs.clear()
        for channel in channels:
            await channel.close()

    def _overdue_s(self) -> float:
        """Return for how long this process has waited for a leader that may be overloaded."""
        if self.agent:  # Agents wait for an invitation instead.
            return 0.0
        return self._leader_unreachable_for_ms() / 1000

    def _wait_ms(self, rounds: int) -> int:
        has_responses = _has(ResponseKind.SERVES, self._responses)
        max_ms = choose_grpc_retry_max_ms(rounds, has_responses=has_responses)
        return retry_delay_ms(rounds, self._random, first_ms=GRPC_FIRST_RETRY_MS, max_ms=max_ms)

    def connected(self) -> list[str]:
        """Return the addresses of the masters that this process is connected to."""
        ready = grpc.ChannelConnectivity.READY
        return [a for a, channel in self._channels.items() if channel.get_state() is ready]

    def _addresses_to_query(self, rounds: int) -> list[str]:
        if rounds < CONNECTED_ROUNDS:
            return self.connected() or self._known
        return self._known

    async def _search_once(
        self, addresses: list[str], pace: Pace, epoch_min: int
    ) -> LeaderAddress | None:
        """Query these masters, and those that they name, once."""

        async def follow(reply: cluster_pb2.GetLeaderReply) -> list[str]:
            if reply.leading and self.identity is not None:
                await self._sync_identity(self.identity, reply)
            if _opinion_in(reply, epoch_min).is_leading:
                self._forget_former_masters(reply)
            return [*self._learn(reply), reply.leader_grpc]

        search = SearchRound(pace)
        replies = await self._run_round(search, addresses, follow, epoch_min)
        self._unreachable_since_ms = {
            leader_id: self._unreachable_since_ms.get(leader_id, monotonic_ms())
            for leader_id in search.find_unreachable_leaders()
        }
        address = search.choose_leader()
        if address is None:
            return None
        return _leader_at(address, replies[address])

    async def _run_round(
        self,
        search: SearchRound,
        addresses: list[str],
        follow: Callable[[cluster_pb2.GetLeaderReply], Awaitable[list[str]]],
        epoch_min: int = 0,
    ) -> dict[str, cluster_pb2.GetLeaderReply]:
        """Return the replies that arrive before the round is over, by address.

        Args:
            follow: Learns from a reply, and returns further addresses to query.
        """
        pending: dict[asyncio.Task[cluster_pb2.GetLeaderReply | None], str] = {}
        replies = {}

        def start_queries(candidates: list[str]) -> None:
            for address in search.admit(candidates):
                query = asyncio.create_task(self._query(address, search.pace.timeout_s))
                pending[query] = address

        began_ms = monotonic_ms()
        start_queries(addresses)
        try:
            while pending:
                done, _ = await asyncio.wait(
                    pending, timeout=search.wait_s, return_when=asyncio.FIRST_COMPLETED
                )
                if not done:
                    break
                for query in done:
                    address = pending.pop(query)
                    reply = query.result()
                    if reply is None:
                        continue
                    replies[address] = reply
                    elapsed_s = (monotonic_ms() - began_ms) / 1000
                    search.on_opinion(address, _opinion_in(reply, epoch_min), elapsed_s)
                    start_queries(await follow(reply))
        finally:
            for query in pending:
                query.cancel()
        return replies

    async def _query(self, address: str, timeout_s: float) -> cluster_pb2.GetLeaderReply | None:
        reason = self.validate_port_owner(address, is_connected=False)
        if reason is not None:
            self._responses[address] = MasterResponse(ResponseKind.FAILS, reason)
            return None
        stub = self.stub(address)
        is_partitioned = self._leader_unreachable_for_ms() >= PARTITIONED_AFTER_MS
        request = cluster_pb2.GetLeaderRequest(
            partitioned_agent=self.agent if is_partitioned else ""
        )
        try:
            reply = await stub.GetLeader(request, timeout=timeout_s)
        except grpc.aio.AioRpcError as error:
            is_late = error.code() is grpc.StatusCode.DEADLINE_EXCEEDED
            if is_late and timeout_s < QUERY_TIMEOUT_S and address in self._responses:
                # `find` shortened the timeout, so the previous response is more informative.
                return None
            self._responses[address] = _failure(error)
            return None
        if reason := self.validate_master(reply):
            self._responses[address] = MasterResponse(ResponseKind.REVOKED, reason)
            return None
        self._responses[address] = MasterResponse(ResponseKind.SERVES, _describe_reply(reply))
        return reply

    def validate_master(self, reply: cluster_pb2.GetLeaderReply) -> str | None:
        """Return why nothing in this master's reply may be used, or None.

        A revoked master that is recovered by mistake leads a higher epoch than the true leader. See
        docs/decisions/0116-agents-refuse-revoked-masters.md.
        """
        if not self._is_revoked(reply.key):
            return None
        return (
            f"is the revoked master {reply.master_id} (stop it; if no other master has survived, "
            "restore a backup of its data with `trimast init --restore`)"
        )

    def validate_port_owner(self, address: str, *, is_connected: bool) -> str | None:
        """See `PortOwners.validate_port_owner`."""
        if self._port_owners is None:
            return None
        return self._port_owners.validate_port_owner(address, is_connected=is_connected)

    def _leader_unreachable_for_ms(self) -> int:
        """Return for how long the leader that the masters name has not responded, or 0."""
        now_ms = monotonic_ms()
        return now_ms - min(self._unreachable_since_ms.values(), default=now_ms)

    def _forget_former_masters(self, leader: cluster_pb2.GetLeaderReply) -> None:
        """Make room for new masters, however often masters are replaced."""
        serving = (a for a, last in self._responses.items() if last.kind is ResponseKind.SERVES)
        current = {*self._named, *serving, *(master.grpc for master in leader.masters)}
        self._known = [address for address in self._known if address in current]
        self._responses = {a: last for a, last in self._responses.items() if a in current}

    def _learn(self, reply: cluster_pb2.GetLeaderReply) -> list[str]:
        """Add new addresses from `reply`, and return them."""
        named = [*(master.grpc for master in reply.masters), reply.leader_grpc]
        new = [a for a in dict.fromkeys(named) if a and a not in self._known]
        new = new[: max(0, ADDRESSES_MAX - len(self._known))]
        self._known += new
        return new


def _has(kind: ResponseKind, responses: Mapping[str, MasterResponse]) -> bool:
    return any(response.kind is kind for response in responses.values())


def _are_refusals(responses: Mapping[str, MasterResponse]) -> bool:
    """Return whether a master denies access to this user and no other master allows it."""
    return _has(ResponseKind.REFUSES, responses) and not _has(ResponseKind.SERVES, responses)


def _failure(error: grpc.aio.AioRpcError) -> MasterResponse:
    if error.code() is grpc.StatusCode.PERMISSION_DENIED:
        return MasterResponse(ResponseKind.REFUSES, f"refuses: {error.details()}")
    return MasterResponse(ResponseKind.FAILS, f"cannot be reached ({error.code().name})")


def _opinion_in(reply: cluster_pb2.GetLeaderReply, epoch_min: int = 0) -> Opinion:
    return Opinion(
        master_id=reply.master_id,
        leader_id=reply.leader_id,
        term=reply.epoch if reply.leading else reply.term,
        is_leading=reply.leading and reply.epoch >= epoch_min,
    )


def _leader_at(address: str, reply: cluster_pb2.GetLeaderReply) -> LeaderAddress:
    # Unlike the address in the reply, the address that has responded surely works from here.
    return LeaderAddress(
        master_id=MasterId(reply.master_id),
        grpc=address,
        http=reply.leader_http,
        epoch=reply.epoch,
        backlog=reply.registration_backlog,
    )


def _describe_reply(reply: cluster_pb2.GetLeaderReply) -> str:
    if reply.leading:
        return f"is {reply.master_id} and claims to lead epoch {reply.epoch}"
    return _opinion_in(reply).describe()
