"""The Raft link: dials and accepts connections, and keeps one session with each peer.

Either replica of a pair may dial, since the other one may have moved, or its name may not resolve
yet. But only the one with the lower id says hello, and on one connection at a time, so the two
always agree on their session. The other one begins its connections by announcing its address.
"""

import asyncio
import itertools
import socket
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from random import Random
from typing import TYPE_CHECKING, Final, Protocol

import structlog

from trimast.auth.local_users import LocalUsers, UnknownOwner
from trimast.auth.principal import Unidentified
from trimast.model.addresses import host_in
from trimast.model.backoff import exponential_delay_ms
from trimast.model.identity import IdentityKind
from trimast.model.releases import PEER_TOO_OLD
from trimast.net.server.listener import open_listener
from trimast.process.background_tasks import BackgroundTasks
from trimast.protos.trimast.v1 import raft_link_pb2 as pb
from trimast.replication.config import PeerAddress, ReplicationConfig
from trimast.replication.observer import LogObserver
from trimast.replication.transport.messages import ReplicaInfo
from trimast.replication.transport.session import Session
from trimast.replication.transport.tls_channel import TlsFailure
from trimast.replication.transport.wire import (
    MalformedFrame,
    info_from_proto,
    info_to_proto,
    parse_frame,
)

if TYPE_CHECKING:
    from trimast.replication.transport.tls import LinkTls

log = structlog.get_logger(__name__)

PROTOCOL_VERSION: Final = 1
HANDSHAKES_MAX: Final = 64
OTHER_USER: Final = "other_user"
_MEMBER_REFUSALS: Final = frozenset(
    {pb.RaftRefusal.WRONG_RECIPIENT, pb.RaftRefusal.UNKNOWN_REPLICA, pb.RaftRefusal.OLD_SESSION}
)
"""The reasons for refusing a replica that claims to belong to this cluster."""
_CLOSE_TIMEOUT_S: Final = 2.0


class LinkListener(Protocol):
    @property
    def info(self) -> ReplicaInfo:
        """The description of this replica that is sent to a peer when a session opens."""

    def session_opened(self, peer: str, info: ReplicaInfo) -> None: ...

    def session_closed(self, peer: str, *, by_peer: bool) -> None: ...

    def received(self, peer: str, frame: bytes) -> None: ...

    def all_received(self) -> None:
        """Handle the end of a batch of frames that arrived together."""


class Network:
    """The network of one replica. Implements `Links` and `SessionOwner`."""

    def __init__(
        self,
        config: ReplicationConfig,
        link_listener: LinkListener,
        *,
        random: Random,
        observer: LogObserver,
        tls: LinkTls | None = None,
    ) -> None:
        self._config = config
        self._contacts: dict[str, PeerAddress] = dict(config.peers)
        self._tls = tls
        self._link_listener = link_listener
        self._observer = observer
        self._hellos_sent = 0
        self._open: dict[str, Session] = {}
        self._handshakes: dict[Session, asyncio.TimerHandle] = {}
        self._sessions: set[Session] = set()
        self._newest_hello: dict[str, tuple[int, int]] = {}
        self._refusals: dict[str, str] = {}
        self._recent_refusals: deque[str] = deque(maxlen=HANDSHAKES_MAX)
        self._users = LocalUsers(config.allow_users)
        self._listener = Listener(self.new_session, backlog=HANDSHAKES_MAX)
        self._is_started = False
        self._dialer = Dialer(config, self, random)
        self._is_closed = False

    def start(self) -> None:
        """Start listening and dialing. Raises `OSError` if the address cannot be bound."""
        if not (self._contacts or self._tls or self._config.insecure or self._config.is_local):
            # No peer could connect to this single replica, since adding one requires certificates.
            return
        self._listener.start(self._config.listen_host, self._config.listen_port)
        self._is_started = True
        log.info(
            "raft_link_listens",
            address=self._config.listen_host,
            port=self._config.listen_port,
            encrypted=self._tls is not None,
        )
        if self._config.insecure and self._tls is None:
            log.warning("raft_link_insecure", detail="any client of the port can act as a replica")
        self._dialer.update(self._contacts)

    def set_contacts(self, contacts: Mapping[str, PeerAddress]) -> None:
        moved = {p for p, address in self._contacts.items() if contacts.get(p) != address}
        self._contacts = dict(contacts)
        for peer in moved:
            self._dialer.drop(peer)
            if peer in self._open:
                self._open[peer].close()
        for peer in {*moved, *self._refusals}.difference(contacts):
            self._dialer.forget_address(peer)
            self._newest_hello.pop(peer, None)
            self._refusals.pop(peer, None)
        if self._is_started:
            self._dialer.update(self._contacts)

    @property
    def contacts(self) -> Mapping[str, PeerAddress]:
        """The replicas to keep a session with."""
        return self._contacts

    def close_session(self, peer: str) -> None:
        session = self._open.pop(peer, None)
        if session is not None:
            session.close()

    def close_revoked(self) -> None:
        """Close the connections of revoked peers, even those that await a hello or a welcome."""
        for session in list(self._sessions):
            if session.peer_identity is None:
                continue  # Its certificate is checked when the TLS handshake ends.
            if self._validate_certificate(session) is not None:
                session.abort()

    def send(self, peer: str, frame: bytes) -> None:
        session = self._open.get(peer)
        if session is not None:
            session.send(frame)

    def abort(self) -> None:
        """Close all connections immediately."""
        self._is_closed = True
        self._listener.stop()
        self._dialer.stop()
        for session in list(self._sessions):
            session.abort()

    async def close(self) -> None:
        self.abort()
        await self._dialer.wait_stopped()
        await self._listener.wait_stopped()
        async with asyncio.timeout(_CLOSE_TIMEOUT_S):
            while self._sessions:
                await next(iter(self._sessions)).ended.wait()

    # Called by sessions.

    def connection_made(self, session: Session) -> None:
        if len(self._handshakes) >= HANDSHAKES_MAX or self._is_closed:
            session.abort()
            return
        if session.dialed is None and self._reject_other_user(session):
            return
        loop = asyncio.get_running_loop()
        self._handshakes[session] = loop.call_later(
            self._config.handshake_timeout_ms / 1000, self._reject, session, "handshake_timeout"
        )

    def ready(self, session: Session) -> None:
        problem = self._validate_certificate(session)
        if problem is not None:
            refusal = pb.RaftRefusal(cause=pb.RaftRefusal.UNKNOWN_REPLICA, detail=problem)
            if self._reached_successor(session):
                self._refuse(session, refusal, "not_a_member")
            else:
                self._refuse(session, refusal, TlsFailure.WRONG_IDENTITY)
        elif self._is_announcing(session):
            announcement = info_to_proto(self._link_listener.info)
            frame = pb.RaftFrame(announcement=announcement, awaits_hello=True)
            session.send(frame.SerializeToString())
        elif session.dialed is not None:
            self._greet(session, session.dialed)

    def frame_received(self, session: Session, frame: bytes) -> None:
        try:
            if session.peer is not None:
                self._link_listener.received(session.peer, frame)
            else:
                self._handle_handshake(session, parse_frame(frame))
        except MalformedFrame as error:
            self._reject(session, "malformed_frame", detail=str(error))

    def frames_received(self, session: Session) -> None:
        if session.peer is not None:
            self._link_listener.all_received()

    def frame_too_large(self, session: Session, size_bytes: int) -> None:
        self._reject(session, "frame_too_large", detail=f"{size_bytes} bytes")

    def tls_failed(self, session: Session, failure: TlsFailure, detail: str) -> None:
        # Closed, not aborted: the alert with the reason must still be sent.
        self._reject(session, failure, detail, abort=False)
        session.close()

    def connection_lost(self, session: Session) -> None:
        self._sessions.discard(session)
        handle = self._handshakes.pop(session, None)
        if handle is not None:
            handle.cancel()
        peer = session.peer
        if peer is None and self._is_announcing(session):
            return
        if peer is None and session.dialed is not None and session.closed_by_peer:
            what = "before the TLS handshake" if self._tls is not None else "before the handshake"
            self._reject(session, "cut_short", f"closed by the other side {what}")
        if peer is None or self._open.get(peer) is not session:
            return
        del self._open[peer]
        log.info("raft_session_closed", peer=peer, by_peer=session.closed_by_peer)
        self._link_listener.session_closed(peer, by_peer=session.closed_by_peer)

    # The handshake.

    def _greet(self, session: Session, peer: str) -> None:
        """Send a hello, or close the connection if another one to this peer is ahead of it."""
        if peer in self._open or any(other.greeted == peer for other in self._handshakes):
            session.close()
            return
        session.greeted = peer
        self._hellos_sent += 1
        info = self._link_listener.info
        session.hello_disk_id = info.disk_id
        hello = pb.RaftHello(
            protocol_version=PROTOCOL_VERSION,
            cluster_id=self._config.cluster_id,
            replica_id=self._config.replica_id,
            to_replica_id=peer,
            incarnation=info.incarnation,
            session=self._hellos_sent,
            info=info_to_proto(info),
        )
        session.send(pb.RaftFrame(hello=hello).SerializeToString())

    def _handle_handshake(self, session: Session, frame: pb.RaftFrame) -> None:
        is_first_frame = session.dialed is None and session.greeted is None
        match frame.WhichOneof("content"):
            case "hello" if is_first_frame:
                self._handle_hello(session, frame.hello)
            case "hello" if self._is_announcing(session):
                if not self._reject_other_user(session):
                    self._handle_hello(session, frame.hello)
            case "announcement" if is_first_frame and session.peer_identity is not None:
                self._handle_announcement(session, session.peer_identity.name, frame)
            case "welcome" if session.greeted is not None:
                if frame.welcome.replica_id != session.greeted:
                    raise MalformedFrame(f"{frame.welcome.replica_id!r} is not {session.greeted!r}")
                # Another user may have taken the port of a dead replica. The kernel knows the owner
                # of a connection only after the other side has accepted it, so check now.
                if self._reject_other_user(session):
                    return
                if session.hello_disk_id != self._link_listener.info.disk_id:
                    # The disk has turned out to be an old copy since the hello (N13). The peer
                    # learns the new id only from another hello.
                    session.abort()
                    return
                if refusal := self._validate_release(frame.welcome.info):
                    self._refuse(session, refusal, "peer_refused")
                    return
                self._opened(session, session.greeted, info_from_proto(frame.welcome.info))
            case "refusal" if session.greeted is not None:
                cause = pb.RaftRefusal.Cause.Name(frame.refusal.cause)
                if frame.refusal.cause != pb.RaftRefusal.NOT_ADDED:
                    self._log_refusal(session.greeted, f"{cause}: {frame.refusal.detail}")
                session.abort()
            case "refusal" if session.peer_identity is not None:
                self._reject(session, "refused_by_peer", detail=repr(frame.refusal.detail))
            case other:
                raise MalformedFrame(f"{other} instead of a handshake")

    def _handle_announcement(self, session: Session, peer: str, frame: pb.RaftFrame) -> None:
        self._learn_address(peer, info_from_proto(frame.announcement))
        if frame.awaits_hello and peer in self._contacts and self._config.replica_id < peer:
            self._greet(session, peer)
        else:
            session.close()

    def _handle_hello(self, session: Session, hello: pb.RaftHello) -> None:
        certified = session.peer_identity
        if certified is not None and certified.name != hello.replica_id:
            detail = f"its certificate is for {certified}, but its id is {hello.replica_id!r}"
            refusal = pb.RaftRefusal(cause=pb.RaftRefusal.UNKNOWN_REPLICA, detail=detail)
            self._refuse(session, refusal, TlsFailure.WRONG_IDENTITY)
            return
        info = info_from_proto(hello.info)
        if certified is not None:
            self._learn_address(certified.name, info)
        refused = self._validate_hello(hello)
        if refused is not None and certified is not None and self._is_waiting(hello, info, refused):
            session.send(
                pb.RaftFrame(
                    refusal=pb.RaftRefusal(cause=pb.RaftRefusal.NOT_ADDED)
                ).SerializeToString()
            )
            session.close()
            return
        if refused is not None:
            if refused.cause in _MEMBER_REFUSALS:
                self._refuse(session, refused, "not_a_member")
            else:
                self._refuse(session, refused, "peer_refused")
            return
        self._newest_hello[hello.replica_id] = (hello.incarnation, hello.session)
        welcome = pb.RaftWelcome(
            replica_id=self._config.replica_id, info=info_to_proto(self._link_listener.info)
        )
        session.send(pb.RaftFrame(welcome=welcome).SerializeToString())
        self._opened(session, hello.replica_id, info)

    def _is_waiting(self, hello: pb.RaftHello, info: ReplicaInfo, refusal: pb.RaftRefusal) -> bool:
        """Return whether this replica only does not know that master yet, which is no error.

        Replicas learn of a spare from the log, and so at different times.
        """
        is_unknown = hello.replica_id not in self._contacts
        return is_unknown and info.address is not None and refusal.cause in _MEMBER_REFUSALS

    def _reached_successor(self, session: Session) -> bool:
        """Return whether another master of this cluster now has the address that was dialed."""
        peer = session.peer_identity
        return (
            peer is not None
            and (peer.cluster, peer.kind) == (self._config.cluster_id, IdentityKind.MASTER)
            and session.dialed not in (None, peer.name)
        )

    def _is_announcing(self, session: Session) -> bool:
        return session.dialed is not None and session.dialed < self._config.replica_id

    def _learn_address(self, peer: str, info: ReplicaInfo) -> None:
        """Contact a peer with a valid certificate at the address that it has announced."""
        if info.address is None or peer == self._config.replica_id:
            return
        # A replica that is new, or was down for long, may know none of the current members.
        if (
            peer not in self._contacts
            and info.configuration > self._link_listener.info.configuration
        ):
            self._contacts[peer] = info.address
        if peer in self._contacts and peer not in self._open and not self._is_closed:
            self._dialer.redirect(peer, info.address)
            self._dialer.update(self._contacts)

    def _reject_other_user(self, session: Session) -> bool:
        """Close a loopback session whose peer is not an allowed local user; return True if so."""
        try:
            self._users.principal_on("raft", session.transport)
        except UnknownOwner as error:
            # A peer that has just stopped must not be counted as an intruder.
            if self._is_new_session_problem(session, str(error)):
                log.info("raft_connection_dropped", address=session.address, detail=str(error))
            session.abort()
            return True
        except Unidentified as error:
            reason = str(error)
        else:
            return False
        if self._tls is None and session.dialed is None:
            refusal = pb.RaftRefusal(cause=pb.RaftRefusal.UNKNOWN_REPLICA, detail=reason)
            self._refuse(session, refusal, OTHER_USER)
        else:
            self._observer.frame_rejected(OTHER_USER)
            session.abort()
        return True

    def _validate_certificate(self, session: Session) -> str | None:
        if self._tls is None:
            return None
        assert session.tls is not None
        return self._tls.validate_peer(session.tls, dialed=session.dialed)

    def _refuse(self, session: Session, refusal: pb.RaftRefusal, label: str) -> None:
        if refusal.detail not in self._recent_refusals:
            # A refused peer keeps trying: log each reason once.
            self._recent_refusals.append(refusal.detail)
            # A machine that is reinstalled keeps its address, and gets another id.
            emit = log.warning if self._reached_successor(session) else log.error
            emit(
                "raft_peer_refused",
                peer=session.dialed,
                address=session.address,
                cause=pb.RaftRefusal.Cause.Name(refusal.cause),
                detail=refusal.detail,
            )
        self._observer.frame_rejected(label)
        session.send(pb.RaftFrame(refusal=refusal).SerializeToString())
        session.close()

    def _validate_hello(self, hello: pb.RaftHello) -> pb.RaftRefusal | None:
        refused = pb.RaftRefusal
        config = self._config
        if hello.protocol_version != PROTOCOL_VERSION:
            detail = f"it speaks protocol {hello.protocol_version}, not {PROTOCOL_VERSION}"
            return refused(cause=refused.OTHER_PROTOCOL, detail=detail)
        if hello.cluster_id != config.cluster_id:
            detail = f"it belongs to cluster {hello.cluster_id!r}, not {config.cluster_id!r}"
            return refused(cause=refused.OTHER_CLUSTER, detail=detail)
        if hello.to_replica_id != config.replica_id:
            detail = f"it wants {hello.to_replica_id!r}, but this is {config.replica_id!r}"
            return refused(cause=refused.WRONG_RECIPIENT, detail=detail)
        if hello.replica_id not in self._contacts or hello.replica_id >= config.replica_id:
            detail = f"{hello.replica_id!r} is not a peer that connects to {config.replica_id!r}"
            return refused(cause=refused.UNKNOWN_REPLICA, detail=detail)
        incarnation, newest = self._newest_hello.get(hello.replica_id, (0, 0))
        if hello.incarnation == incarnation and hello.session <= newest:
            # N9: a delayed connection must not replace a newer one.
            detail = f"session {hello.session} after {newest}"
            return refused(cause=refused.OLD_SESSION, detail=detail)
        return self._validate_release(hello.info)

    def _validate_release(self, info: pb.RaftReplicaInfo) -> pb.RaftRefusal | None:
        if info.command_version >= self._config.oldest_command_version:
            return None
        detail = f"one of these masters {PEER_TOO_OLD}"
        return pb.RaftRefusal(cause=pb.RaftRefusal.OTHER_PROTOCOL, detail=detail)

    def _opened(self, session: Session, peer: str, info: ReplicaInfo) -> None:
        self._handshakes.pop(session).cancel()
        older = self._open.pop(peer, None)
        if older is not None:
            # N9: one session with each peer, so that its messages stay in order.
            older.abort()
            self._link_listener.session_closed(peer, by_peer=False)
        session.peer = peer
        self._open[peer] = session
        self._refusals.pop(peer, None)
        self._recent_refusals.clear()  # Log the next occurrence of each problem again.
        log.info("raft_session_opened", peer=peer, address=session.address)
        self._link_listener.session_opened(peer, info)

    def _reject(
        self, session: Session, cause: str, detail: str = "", *, abort: bool = True
    ) -> None:
        if self._is_new_session_problem(session, f"{cause}: {detail}"):
            log.warning(
                "raft_session_rejected",
                peer=session.peer or session.dialed,
                address=session.address,
                cause=cause,
                detail=detail,
            )
        self._observer.frame_rejected(cause)
        if abort:
            session.abort()

    def _log_refusal(self, peer: str, text: str) -> None:
        if self._is_new_peer_problem(peer, text):
            log.error("raft_refused_by_peer", peer=peer, detail=text)

    def _is_new_session_problem(self, session: Session, text: str) -> bool:
        if session.dialed is not None:
            return self._is_new_peer_problem(session.dialed, text)
        # The peer is unknown, and retries from a different port each time.
        host = host_in(session.address)
        if (reason := f"{host} {text}") in self._recent_refusals:
            return False
        self._recent_refusals.append(reason)
        return True

    def _is_new_peer_problem(self, peer: str, text: str) -> bool:
        """Return whether this differs from the last logged problem with the peer."""
        if self._refusals.get(peer) == text:
            return False
        self._refusals[peer] = text
        return True

    # Called by `Dialer`.

    def new_session(self, dialed: str | None = None) -> Session:
        tls = None
        if self._tls is not None:
            tls = self._tls.channel(is_client=dialed is not None)
        session = Session(self, outbound_bytes_max=self._config.outbound_bytes_max, tls=tls)
        session.dialed = dialed
        self._sessions.add(session)
        return session

    def forget_session(self, session: Session) -> None:
        self._sessions.discard(session)

    def is_connected(self, peer: str) -> bool:
        return peer in self._open


_CONNECT_TIMEOUT_S: Final = 1.0
_ANNOUNCE_EVERY_S: Final = 0.25


class SessionFactory(Protocol):
    def new_session(self, dialed: str | None = None) -> Session: ...

    def forget_session(self, session: Session) -> None:
        """Discard a session that never connected."""

    def is_connected(self, peer: str) -> bool: ...


class Dialer:
    def __init__(self, config: ReplicationConfig, sessions: SessionFactory, random: Random) -> None:
        self._config = config
        self._sessions = sessions
        self._random = random
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._announced: dict[str, PeerAddress] = {}

    def update(self, contacts: Mapping[str, PeerAddress]) -> None:
        """Start dialing the peers that are new in `contacts`."""
        loop = asyncio.get_running_loop()
        for peer, address in sorted(contacts.items()):
            if peer in self._tasks:
                continue
            if self._config.replica_id < peer:
                dial_loop = self._dial_forever(peer, address)
                self._tasks[peer] = loop.create_task(dial_loop, name=f"dial {peer}")
            elif self._config.announces:
                announce_loop = self._announce_forever(peer, address)
                self._tasks[peer] = loop.create_task(announce_loop, name=f"announce to {peer}")

    def redirect(self, peer: str, address: PeerAddress) -> None:
        """Try this address of a peer first, from the next `update` on."""
        if self._announced.get(peer) != address:
            self._announced[peer] = address
            self.drop(peer)

    def forget_address(self, peer: str) -> None:
        """Undo `redirect` for a peer that is no longer a contact."""
        self._announced.pop(peer, None)

    def drop(self, peer: str) -> None:
        """Stop dialing a peer that was removed or has a new address."""
        task = self._tasks.pop(peer, None)
        if task is not None:
            task.cancel()

    def stop(self) -> None:
        for task in self._tasks.values():
            task.cancel()

    async def wait_stopped(self) -> None:
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)

    async def _dial_forever(self, peer: str, address: PeerAddress) -> None:
        attempt = 0
        for where in self._cycle_addresses(peer, address):
            if not self._sessions.is_connected(peer) and await self._dial(peer, where):
                attempt = 0
            delay_ms = exponential_delay_ms(
                attempt,
                first_ms=self._config.reconnect_delay_min_ms,
                max_ms=self._config.reconnect_delay_max_ms,
            )
            await asyncio.sleep(delay_ms / 1000 * (0.5 + self._random.random()))
            attempt += 1

    async def _announce_forever(self, peer: str, address: PeerAddress) -> None:
        for where in self._cycle_addresses(peer, address):
            await asyncio.sleep(_ANNOUNCE_EVERY_S)
            if not self._sessions.is_connected(peer):
                await self._dial(peer, where)

    def _cycle_addresses(self, peer: str, address: PeerAddress) -> Iterator[PeerAddress]:
        """Yield the addresses that a peer may have, endlessly. The handshake identifies it.

        A configuration has stale addresses if members moved while there was no leader. So the
        announced address and the one in the settings are tried too.
        """
        announced = self._announced.get(peer, address)
        named = self._config.peers.get(peer, address)
        return itertools.cycle(dict.fromkeys((announced, address, named)))

    async def _dial(self, peer: str, address: PeerAddress) -> bool:
        """Connect, wait until the session closes, and return whether its handshake succeeded."""
        session = self._sessions.new_session(peer)
        try:
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                await asyncio.get_running_loop().create_connection(
                    lambda: session, address.host, address.port
                )
        except OSError as error:
            log.debug("raft_peer_not_reached", peer=peer, detail=str(error))
            return False
        finally:
            if not session.is_connected:
                self._sessions.forget_session(session)
        await session.ended.wait()
        return session.peer is not None


_PAUSE_S: Final = 0.1


class Listener:
    """Accepts connections to the Raft link.

    `asyncio.Server` would do, but in Python 3.11 it leaks connections that it accepts while it
    closes.

    Args:
        new_protocol: Called for each accepted connection.
        backlog: The maximum number of connections that wait to be accepted.
    """

    def __init__(self, new_protocol: Callable[[], asyncio.Protocol], *, backlog: int) -> None:
        self._new_protocol = new_protocol
        self._backlog = backlog
        self._listener: socket.socket | None = None
        self._accepting = BackgroundTasks()

    def start(self, host: str, port: int) -> None:
        """Start listening. Raises `CannotListen` on failure."""
        self._listener = open_listener("other masters", host, port, self._backlog)
        self._resume()

    def stop(self) -> None:
        if self._listener is not None:
            asyncio.get_running_loop().remove_reader(self._listener)
            self._listener.close()
            self._listener = None

    async def wait_stopped(self) -> None:
        """Wait until no connection is being accepted."""
        await self._accepting.wait()

    def _accept(self) -> None:
        assert self._listener is not None
        loop = asyncio.get_running_loop()
        try:
            connection, _ = self._listener.accept()
        except BlockingIOError, InterruptedError, ConnectionAbortedError:
            return
        except OSError as error:
            # The process is most likely out of file descriptors. Connections wait in the backlog.
            log.error("raft_accept_failed", error=str(error))
            loop.remove_reader(self._listener)
            loop.call_later(_PAUSE_S, self._resume)
            return
        connection.setblocking(False)
        task: asyncio.Task[object] = loop.create_task(
            loop.connect_accepted_socket(self._new_protocol, connection)
        )
        self._accepting.add(task)

    def _resume(self) -> None:
        if self._listener is not None:
            asyncio.get_running_loop().add_reader(self._listener, self._accept)
