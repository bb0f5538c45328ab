"""The client of the masters' HTTP API, for the command line and for `trimast.jobs`.

It is blocking and imports little, so that short commands start fast. Only when the known HTTP
addresses lead nowhere does it use `LeaderFinder`, which renews certificates, accepts gRPC
addresses, and explains why there is no leader.
"""

import json
import os
import time
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass
from pathlib import Path
from queue import Empty, SimpleQueue
from threading import Thread
from typing import TYPE_CHECKING, Any, Final, Self
from urllib.parse import quote, urlencode

from trimast.auth.identity_directory import (
    AUTHORITIES_HEADER,
    MASTERS_HEADER,
    are_fresh,
    has_authorities,
    masters_in,
)
from trimast.auth.known_clusters import load_identity, save_masters
from trimast.model.identity import IdentityKind
from trimast.net.errors import (
    INDEX_HEADER,
    NO_EFFECT,
    UNKNOWN_EFFECT,
    ClusterError,
    Denied,
    ErrorCode,
    NoLeader,
    OutcomeUnknown,
    error_from_response,
)
from trimast.net.http_peer import HttpPeer
from trimast.net.responses import MasterStatus
from trimast.net.short_http import HttpResponse, ShortConnection
from trimast.net.time_budget import TimeBudget

if TYPE_CHECKING:
    from trimast.auth.own_identity import OwnIdentity

PROBE_TIMEOUT_S: Final = 0.5
NEXT_ADDRESS_S: Final = 0.05
"""A master that takes longer to respond does not delay trying the next one, as in RFC 8305."""
MASTER_STATUS_PATH: Final = "/v1/status/master"
POLL_TIMEOUT_S: Final = 2.0
STRAGGLERS_S: Final = 0.15
"""The minimum time for which a poll waits for missing responses after the latest one."""
RETRY_S: Final = 0.02
ELECTION_MAX_S: Final = 2.0
"""If no leader has been reached after this time, an election is not the reason."""
RESPONSE_MIN_S: Final = 1.0
"""A request that is sent just before its deadline still gets this long to be answered."""
OVERRUN_MAX_S: Final = 2.0
"""The grace period after a timeout, in which leader discovery can report a specific error."""
OVERDUE_S: Final = 0.25
"""While a response is overdue, the other masters are asked for a new leader this often."""
WAIT_MS: Final = 2_000
"""The duration of one blocking query. A frozen leader is noticed only at its end."""
IDLE_MAX_S: Final = 30.0
RENEWAL_CHECK_S: Final = 3_600.0
LEADERS_MAX: Final = 2
"""A write may be what crashed a leader, so it is sent to at most this many leaders."""
PAGE_ITEMS: Final = 10_000

Document = Any
"""Decoded JSON. The OpenAPI document of the masters describes it."""


@dataclass(slots=True)
class _Link:
    """A connection to a master that has responded.

    Attributes:
        health: Its response to `GET /health` when the connection was opened.
    """

    address: str
    connection: ShortConnection
    health: Mapping[str, Any]
    used_at_s: float = 0.0


class _Lost(Exception):
    """A master failed or was deposed after it received a request. The argument is its id."""


def quote_name(name: str) -> str:
    """Return a name as one segment of a path."""
    return quote(name, safe="")


class ApiClient:
    """Sends requests to the leader, and follows failovers. It may be used by several threads.

    All methods raise `ClusterError` or one of its subclasses.

    Args:
        addresses: The gRPC addresses of one or more masters.
        timeout_s: The timeout of each request, including the search for the leader and all retries.
        identity: The directory of the user's certificate; None for a cluster without certificates.
        http: The HTTP addresses of masters, if they are known without `identity`.
        warn: Receives a message when a follower responds in place of an unreachable leader.
        local_http: Where a master on this machine listens, by its advertised address.
        budget: A limit for all requests together, which several clients may share.
    """

    def __init__(
        self,
        addresses: Sequence[str],
        timeout_s: float,
        identity: Path | None = None,
        http: Sequence[str] = (),
        warn: Callable[[str], None] = lambda _message: None,
        local_http: Mapping[str, str] | None = None,
        budget: TimeBudget | None = None,
    ) -> None:
        self.addresses = addresses
        self._timeout_s = timeout_s
        self._budget = budget or TimeBudget()
        self._identity = identity
        self._warn = warn
        self._local_http = local_http or {}
        self._http = list(http)
        if identity is not None:
            self._http += [master["http"] for master in masters_in(identity).values()]
        self._check_at_s = 0.0
        self._idle: list[_Link] = []
        self._pid = os.getpid()
        self._headers = {AUTHORITIES_HEADER: "", MASTERS_HEADER: ""}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the idle connections. The client remains usable."""
        with suppress(IndexError):
            while True:
                self._idle.pop().connection.close()

    def limited_to(self, timeout_s: float) -> Self:
        """Return a client with the same connections that gives up sooner."""
        if timeout_s >= self._timeout_s:
            return self
        limited = copy(self)
        limited._timeout_s = timeout_s
        return limited

    def _until(self, deadline_s: float) -> Self:
        """Return a client that gives up at this monotonic time."""
        return self.limited_to(_time_left_s(deadline_s))

    def peer(self, address: str, kind: IdentityKind, key: str | None = None) -> HttpPeer:
        """Return the means to connect to the HTTP port of a master or an agent."""
        address = self._local_http.get(address, address)
        if self._identity is None:
            return HttpPeer(address, kind=kind)
        from trimast.auth.client_context import ClientCertificate

        return HttpPeer(address, ClientCertificate(self._identity), kind, key)

    # Requests. In a query, None omits a parameter, and a list repeats it.

    def get(self, path: str, /, **query: Any) -> Document:
        """Return the response to a GET request. `wait_ms` in the query extends the timeout."""
        return json.loads(self._read("GET", path, query).body)

    def get_bytes(self, path: str, /, **query: Any) -> bytes:
        """Return the response to a GET request without decoding it."""
        return self._read("GET", path, query).body

    def query(self, path: str, body: Document, /, **query: Any) -> Document:
        """Return the response to a POST request that changes nothing."""
        return json.loads(self._read("POST", path, query, body).body)

    def list(self, path: str, /, **query: Any) -> Iterator[Document]:
        """Yield the items of all pages of a listing."""
        after = None
        while True:
            page = self.get(path, **{"limit": PAGE_ITEMS, **query, "after": after})
            yield from page["items"]
            if (after := page["next"]) is None:
                return

    def watch(self, path: str, /, wait_ms: int = WAIT_MS, **query: Any) -> Iterator[Document]:
        """Yield the response to a GET request at once, after each change, and after `wait_ms`."""
        blocking: dict[str, Any] = {}
        while True:
            response = self._read("GET", path, query | blocking)
            blocking = {"index": response.headers[INDEX_HEADER.lower()], "wait_ms": wait_ms}
            yield json.loads(response.body)

    def write(
        self,
        method: str,
        path: str,
        body: Document = None,
        /,
        *,
        find_outcome: Callable[["ApiClient"], Document] | None = None,
        **query: Any,
    ) -> Document:
        """Send an idempotent request that changes the cluster, and return the response.

        If the leader fails before it responds, the request is repeated once. A third attempt could
        cost the cluster its quorum, if the request is what crashes leaders.

        Args:
            find_outcome: Asks the next leader, through the given client, whether the request was
                applied. It returns the response if so, False if not, and None if that is unknown.

        Raises:
            NoLeader: The request had no effect.
            OutcomeUnknown: The request may have taken effect.
        """
        with self._budget.spend(self._timeout_s) as timeout_s:
            deadline_s = time.monotonic() + timeout_s
            failed: list[str] = []
            outcome = None
            try:
                while True:
                    try:
                        return json.loads(
                            self._exchange(method, path, query, body, deadline_s).body
                        )
                    except _Lost as lost:
                        failed.append(str(lost))
                    if find_outcome is not None:
                        outcome = find_outcome(self._until(deadline_s))
                    if outcome is not None and outcome is not False:
                        return outcome
                    if len(failed) == LEADERS_MAX or time.monotonic() >= deadline_s:
                        break
            except NoLeader as error:
                if not failed:
                    raise NoLeader(f"{error}; {NO_EFFECT}") from None
                raise _leaders_failed(failed, is_known=False) from error
            raise _leaders_failed(failed, is_known=outcome is False)

    def upload(self, data: bytes) -> str:
        """Store a file on the masters over gRPC, and return its URI; see `store_content`."""
        with self._budget.spend(self._timeout_s) as timeout_s:
            try:
                return str(_run_in_thread(self._upload(data, timeout_s), timeout_s))
            except NoLeader as error:
                raise NoLeader(f"{error}; {NO_EFFECT}") from None

    async def _upload(self, data: bytes, timeout_s: float) -> str:
        from random import Random

        from trimast.net import content, leader_finder

        finder = leader_finder.LeaderFinder(
            self.addresses, random=Random(), identity=self._own_identity()
        )
        try:
            return await content.store_content(finder, data, timeout_s)
        except leader_finder.NoLeader as error:
            if error.is_refusal:
                raise Denied(str(error)) from None
            raise NoLeader(str(error)) from None
        except content.ContentRefused as error:
            if error.is_denial:
                raise Denied(str(error)) from None
            raise ClusterError(f"{error}; {NO_EFFECT}") from None
        finally:
            await finder.close()

    def poll_masters(self, *, is_patient: bool = False) -> dict[str, MasterStatus]:
        """Return the `MasterStatus` of each master that responds, by its HTTP address.

        This needs no leader, and includes the masters that the known ones name.

        Args:
            is_patient: Wait for the whole timeout. Otherwise a master that is much slower than the
                others counts as unreachable, so that a frozen one does not delay the result.
        """
        with self._budget.spend(self._timeout_s) as timeout_s:
            deadline_s = time.monotonic() + timeout_s
            with suppress(Denied):
                if reports := self._poll(self._http, deadline_s, is_patient=is_patient):
                    return reports
            left_s = max(_time_left_s(deadline_s), PROBE_TIMEOUT_S)
            addresses = _run_in_thread(self._find_masters(left_s), left_s)
            return self._poll(addresses, deadline_s, is_patient=is_patient)

    def _poll(
        self, addresses: Sequence[str], deadline_s: float, *, is_patient: bool
    ) -> dict[str, MasterStatus]:
        results: SimpleQueue[tuple[str, HttpResponse | None]] = SimpleQueue()
        timeout_s = max(_time_left_s(deadline_s), PROBE_TIMEOUT_S)
        if not is_patient:
            timeout_s = min(timeout_s, POLL_TIMEOUT_S)

        def ask(address: str) -> None:
            response = None
            try:
                peer = self.peer(address, IdentityKind.MASTER)
                with suppress(OSError, ValueError), peer.connect(timeout_s) as connection:
                    response = connection.ask("GET", MASTER_STATUS_PATH, timeout_s=timeout_s)
            finally:
                results.put((address, response))

        asked = set[str]()
        reports = dict[str, MasterStatus]()
        refusal = None
        began_s = time.monotonic()
        grace_s = None
        pending = 0
        with suppress(Empty):
            while True:
                for address in set(addresses) - asked:
                    Thread(target=ask, args=(address,), daemon=True).start()
                    asked.add(address)
                    pending += 1
                if not pending:
                    break
                address, response = results.get(timeout=grace_s)
                pending -= 1
                if response is not None and response.status != 200:
                    refusal = error_from_response(response.status, response.body)
                elif response is not None:
                    report: MasterStatus = json.loads(response.body)
                    reports[address] = report
                    addresses = [member["http"] for member in report["members"]]
                    if report["is_leader"]:
                        self._learn(response.headers)
                    if not is_patient:
                        grace_s = max(STRAGGLERS_S, time.monotonic() - began_s)
        if refusal is not None and not reports:
            raise refusal
        return reports

    def _read(
        self, method: str, path: str, query: Mapping[str, Any], body: Document = None
    ) -> HttpResponse:
        with self._budget.spend(self._timeout_s) as timeout_s:
            deadline_s = time.monotonic() + timeout_s + query.get("wait_ms", 0) / 1000
            while True:
                # A blocking query may use its additional time only to wait for a response.
                send_by_s = min(deadline_s, time.monotonic() + timeout_s)
                try:
                    return self._exchange(method, path, query, body, send_by_s)
                except OutcomeUnknown as error:  # A read has no effect to be unsure about.
                    raise NoLeader(f"{str(error).partition(';')[0]}; try again") from None
                except _Lost as lost:
                    if time.monotonic() > deadline_s:
                        raise NoLeader(f"{lost} failed during this request; try again") from None
                time.sleep(RETRY_S)

    def _exchange(
        self, method: str, path: str, query: Mapping[str, Any], body: Document, deadline_s: float
    ) -> HttpResponse:
        """Send a request until a master handles it. Raise _Lost if its response is lost."""
        given = {name: value for name, value in query.items() if value is not None}
        data = b"" if body is None else json.dumps(body).encode()
        wait_s = given.get("wait_ms", 0) / 1000
        began_s = time.monotonic()
        election_end_s = min(began_s + ELECTION_MAX_S, deadline_s)
        link = self._take_idle() or self._connect(self._http)
        is_renewed = False
        has_searched = False
        while True:
            if link is None:
                link = self._search(deadline_s)
                has_searched = True
            target = f"{path}?{urlencode(given, doseq=True)}".removesuffix("?")
            response = self._send(link, method, target, data, wait_s=wait_s, deadline_s=deadline_s)
            if response.status == 307:
                leader = response.headers["location"].split("/")[2]
                if (reached := self._connect([leader])) is not None:
                    link.connection.close()
                    link = reached
                elif time.monotonic() >= election_end_s:
                    self._bypass_leader(link, leader, method, given, deadline_s)
                    continue
                if time.monotonic() > deadline_s + RESPONSE_MIN_S:
                    link.connection.close()
                    raise NoLeader("the masters do not agree on a leader")
                if reached is None or time.monotonic() - began_s > OVERDUE_S:
                    time.sleep(RETRY_S)
                continue
            if response.status == 200:
                self._learn(response.headers)
                self._keep(link)
                return response
            error = error_from_response(response.status, response.body)
            if error.code is ErrorCode.OUTCOME_UNKNOWN:
                self._avoid(link)
                raise _Lost(link.health["id"])
            needs_renewal = error.code is ErrorCode.UNAUTHENTICATED and not is_renewed
            if error.code is not ErrorCode.NO_LEADER and not needs_renewal:
                self._keep(link)
                raise error
            self._avoid(link)  # This master may be the only one that knows no leader.
            # A search that fails explains more than this error, so there is always one.
            if has_searched and not needs_renewal and time.monotonic() >= deadline_s:
                raise error
            is_renewed = is_renewed or needs_renewal
            is_election = not needs_renewal and time.monotonic() < election_end_s
            time.sleep(RETRY_S)
            link = self._connect(self._http) if is_election else None

    def _bypass_leader(
        self, follower: _Link, leader: str, method: str, query: dict[str, Any], deadline_s: float
    ) -> None:
        """Handle a leader that only the masters can reach: read from a follower, or give up."""
        problem = (
            f"the leader at {leader} cannot be reached from here, although "
            f"{follower.health['id']} follows it"
        )
        if method == "GET" and "stale" not in query:
            self._warn(f"{problem}; showing the state of {follower.health['id']}")
            query["stale"] = True
        elif time.monotonic() >= deadline_s:
            follower.connection.close()
            raise NoLeader(problem)
        else:
            time.sleep(OVERDUE_S)

    def _send(
        self,
        link: _Link,
        method: str,
        target: str,
        data: bytes,
        *,
        wait_s: float,
        deadline_s: float,
    ) -> HttpResponse:
        """Send one request. The connection is closed if there is no response."""
        deadline_s = max(deadline_s, time.monotonic() + RESPONSE_MIN_S) + wait_s
        try:
            link.connection.send(method, target, data, timeout_s=deadline_s - time.monotonic())
            patience_s = wait_s + OVERDUE_S
            while not link.connection.is_readable(patience_s):
                if self._is_deposed(link):
                    raise ConnectionError
                if time.monotonic() > deadline_s:
                    raise OutcomeUnknown(
                        f"{link.health['id']} has not responded for {self._timeout_s:g} s; "
                        f"{UNKNOWN_EFFECT}"
                    )
                patience_s = OVERDUE_S
            return link.connection.receive()
        except BaseException as error:
            self._avoid(link)
            if isinstance(error, OSError | ValueError):
                raise _Lost(link.health["id"]) from error
            raise

    def _is_deposed(self, link: _Link) -> bool:
        """Return whether the other masters follow another leader, as if this one is frozen."""
        other = self._connect([address for address in self._http if address != link.address])
        if other is None:
            return False
        other.connection.close()
        is_current = other.health["term"] >= link.health["term"]
        return is_current and other.health["leader"] not in (None, link.health["id"])

    # Connections

    def _keep(self, link: _Link) -> None:
        link.used_at_s = time.monotonic()
        self._idle.append(link)

    def _avoid(self, link: _Link) -> None:
        """Close the connections to a master that has failed a request, and try it last.

        A master that is short of CPU may answer a probe at once, and then stall again.
        """
        link.connection.close()
        self.close()
        self._http = sorted(self._http, key=link.address.__eq__)

    def _take_idle(self) -> _Link | None:
        if self._pid != os.getpid():  # A forked process must not share its parent's connections.
            self._pid = os.getpid()
            self.close()
        with suppress(IndexError):
            while True:
                link = self._idle.pop()
                is_recent = time.monotonic() - link.used_at_s < IDLE_MAX_S
                if is_recent and not link.connection.is_readable(0):  # Else it was closed.
                    return link
                link.connection.close()
        return None

    def _connect(self, addresses: Sequence[str]) -> _Link | None:
        """Connect to the first master that responds, or return None."""
        results: SimpleQueue[_Link | None] = SimpleQueue()

        def probe(address: str) -> None:
            link = None
            try:
                link = self._probe(address, PROBE_TIMEOUT_S)
            finally:
                results.put(link)

        untried = [*dict.fromkeys(addresses)]
        pending = 0
        while untried or pending:
            if untried:
                Thread(target=probe, args=(untried.pop(0),), daemon=True).start()
                pending += 1
            with suppress(Empty):
                timeout_s = NEXT_ADDRESS_S if untried else None
                link = results.get(timeout=timeout_s)
                pending -= 1
                if link is not None:
                    if pending:
                        Thread(target=_close_late, args=(results, pending), daemon=True).start()
                    return link
        return None

    def _probe(self, address: str, timeout_s: float) -> _Link | None:
        """Connect and wait for a response, since the kernel also accepts for a frozen master."""
        try:
            connection = self.peer(address, IdentityKind.MASTER).connect(timeout_s)
        except (OSError, ValueError):
            return None
        with suppress(OSError, ValueError):
            response = connection.ask("GET", "/health", timeout_s=timeout_s)
            if response.status == 200:
                return _Link(address, connection, json.loads(response.body))
        connection.close()
        return None

    def _search(self, deadline_s: float) -> _Link:
        """Find the leader over gRPC, and connect to it."""
        patience_s = PROBE_TIMEOUT_S
        while True:
            left_s = _time_left_s(deadline_s)
            address = _run_in_thread(self._find_leader(left_s), left_s)
            if (link := self._probe(address, patience_s)) is not None:
                return link
            # That master may be slow, or it may hang while another one takes over.
            patience_s = max(PROBE_TIMEOUT_S, min(2 * patience_s, _time_left_s(deadline_s)))
            if time.monotonic() >= deadline_s:
                raise NoLeader(f"the HTTP port of the leader, {address}, does not respond")
            time.sleep(RETRY_S)

    async def _find_masters(self, timeout_s: float) -> Sequence[str]:
        """Return the HTTP addresses of the masters, as those that respond over gRPC name them."""
        from random import Random

        from trimast.net import leader_finder

        finder = leader_finder.LeaderFinder(
            self.addresses, random=Random(), identity=self._own_identity()
        )
        try:
            replies = await finder.poll(min(POLL_TIMEOUT_S, timeout_s))
        except leader_finder.NoLeader as error:
            if error.is_refusal:
                raise Denied(str(error)) from None
            raise NoLeader(str(error)) from None
        finally:
            await finder.close()
        return [master.http for reply in replies.values() if reply for master in reply.masters]

    async def _find_leader(self, timeout_s: float) -> str:
        """Return the HTTP address of the leader, or of a follower if only they can reach it."""
        from random import Random

        from trimast.net import leader_finder

        finder = leader_finder.LeaderFinder(
            self.addresses, random=Random(), identity=self._own_identity()
        )
        deadline_s = time.monotonic() + timeout_s
        try:
            while True:
                try:
                    left_s = deadline_s - time.monotonic()
                    leader = await finder.find(min(ELECTION_MAX_S, left_s))
                    # If this leader hangs, only the other masters can name its successor.
                    others = [follower.http for follower in leader.followers if follower.http]
                    self._http = list(dict.fromkeys([leader.http, *others, *self._http]))
                    return leader.http
                except leader_finder.NoLeader as error:
                    if error.is_refusal:
                        raise Denied(str(error)) from None
                    with suppress(leader_finder.NoLeader):
                        for reply in filter(None, (await finder.poll(PROBE_TIMEOUT_S)).values()):
                            if reply.leader_id:
                                return next(
                                    m.http for m in reply.masters if m.id == reply.master_id
                                )
                    if time.monotonic() >= deadline_s:
                        raise NoLeader(str(error)) from None
        finally:
            await finder.close()

    def _own_identity(self) -> "OwnIdentity | None":
        if self._identity is None:
            return None
        return load_identity(self._identity)

    def _learn(self, headers: Mapping[str, str]) -> None:
        """Remember the masters that a response names, and follow a rotation of the authority."""
        known = self._headers
        self._headers = {n: headers.get(n, "") for n in self._headers}
        masters = self._headers[MASTERS_HEADER]
        authorities = self._headers[AUTHORITIES_HEADER]
        if masters and masters != known[MASTERS_HEADER]:
            self._http = [master["http"] for master in json.loads(masters).values()]
        is_due = time.monotonic() >= self._check_at_s
        if self._identity is None or not masters or (self._headers == known and not is_due):
            return
        self._check_at_s = time.monotonic() + RENEWAL_CHECK_S
        # Reading the certificate is slow, so the age of the stored addresses says when to do it.
        is_stale = not are_fresh(self._identity)
        named = json.loads(masters)
        stored = masters_in(self._identity).items()
        if is_stale or named != {n: {k: m.get(k) for k in ("grpc", "http")} for n, m in stored}:
            save_masters(self._identity, named)
        is_rotated = bool(authorities) and not has_authorities(self._identity, authorities)
        if not is_stale and not is_rotated:
            return
        identity = self._own_identity()
        if identity is not None and (is_rotated or identity.is_renewal_due()):
            from trimast.auth.renewal import renew_now

            with suppress(NoLeader):  # The request has succeeded, and a later one renews.
                _run_in_thread(renew_now(identity), self._timeout_s)


def _time_left_s(deadline_s: float) -> float:
    return max(0.0, deadline_s - time.monotonic())


def _leaders_failed(leaders: list[str], *, is_known: bool) -> ClusterError:
    names = " and ".join(dict.fromkeys(leaders))  # One may have been restarted in between.
    failure = f"{names} failed during this request"
    remedy = "check the logs for the cause before you retry"
    if is_known:
        return NoLeader(f"{failure}, and nothing was done; {remedy}")
    return OutcomeUnknown(f"{failure}, and it is unknown whether it was carried out; {remedy}")


def _close_late(results: "SimpleQueue[_Link | None]", pending: int) -> None:
    """Close the connections of the probes that have lost the race."""
    for _ in range(pending):
        if link := results.get():
            link.connection.close()


def _run_in_thread(work: Coroutine[Any, Any, Any], timeout_s: float) -> Any:
    """Run a coroutine on its own event loop, since the caller may run one, as notebooks do.

    Args:
        timeout_s: The coroutine should fail by itself after this time, with a specific error.

    Raises:
        NoLeader: It has not done so, such as while it renews a certificate at hung masters.
    """
    import asyncio
    from concurrent.futures import Future

    result: Future[Any] = Future()

    def run() -> None:
        try:
            result.set_result(asyncio.run(asyncio.wait_for(work, timeout_s + OVERRUN_MAX_S)))
        except TimeoutError:
            result.set_exception(NoLeader("the masters have not responded within the timeout"))
        except BaseException as error:
            result.set_exception(error)

    Thread(target=run, daemon=True).start()  # Ctrl-C must not wait for it.
    return result.result()
