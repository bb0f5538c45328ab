"""An HTTP client for short job commands, because gRPC takes ten times as long to import.

Only a successful response from the leader is used. In all other cases `JobClient` repeats the
request, since it searches for the leader and can interpret each failure.
"""

import json
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from queue import Empty, SimpleQueue
from threading import Thread
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar
from urllib.parse import quote

from trimast.auth.identity_directory import (
    AUTHORITIES_HEADER,
    MASTERS_HEADER,
    are_fresh,
    has_authorities,
    masters_in,
)
from trimast.auth.known_clusters import save_masters
from trimast.cli.connection import Masters
from trimast.cli.errors import Failed
from trimast.cli.output import message_to_dict
from trimast.jobs.description import BadDescription, check_description
from trimast.jobs.environment import resolve_client_fields
from trimast.net.short_http import ShortConnection

if TYPE_CHECKING:
    import asyncio

    from protos.trimast.v1.jobs_pb2 import SubmitJobReply
    from trimast.jobs.client import JobClient

CONNECT_TIMEOUT_S: Final = 0.3
NEXT_ADDRESS_S: Final = 0.05
RESPONSE_TIMEOUT_S: Final = 1.0
"""The response timeout. A frozen leader does not respond, and another is elected meanwhile."""
REDIRECTS_MAX: Final = 2

Fields = Mapping[str, Any]
_Result = TypeVar("_Result")


class HttpJobClient:
    """A blocking job client whose results have the fields of the HTTP API.

    Its methods raise the errors that `cli_errors` handles.
    """

    def __init__(self, masters: Masters) -> None:
        self._masters = masters
        self._http = _LeaderConnection(masters)
        self._runner: asyncio.Runner | None = None
        self._client: JobClient | None = None
        """The fallback client. Once created, it handles all further requests."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._http.close()
        if self._runner is not None:
            if self._client is not None:
                self._runner.run(self._client.close())
            self._runner.close()

    def submit(self, fields: Fields) -> Fields:
        """Submit a job like `JobClient.submit`; return `name`, `has_ended` and `warnings`."""
        check_description(fields)
        lost: Sequence[str] = ()
        if not fields.get("files"):
            description = json.dumps(resolve_client_fields(fields, is_local=self._masters.is_local))
            try:
                submitted: Fields = self._http.request("POST", "/jobs", description.encode())
                return submitted
            except _Inconclusive as error:
                lost = error.lost
        return message_to_dict(self._fall_back(lambda client: _submit(client, fields, lost)))

    def list_jobs(self, *, completed: bool) -> Sequence[Fields]:
        reply = self._read(f"/jobs?completed={completed:d}")
        if reply is None:
            rows = self._fall_back(lambda client: client.jobs(completed=completed))
            return [message_to_dict(row) for row in rows]
        jobs: Sequence[Fields] = reply["jobs"]
        return jobs

    def show(self, name: str, wait_s: float = 0) -> Fields:
        """Return `job` with its `instances`, `failures` and `successes`.

        Args:
            wait_s: see `JobClient.show`.
        """
        path = f"/jobs/{quote(name, safe='')}?wait_ms={wait_s * 1000:.0f}"
        reply = self._read(path, RESPONSE_TIMEOUT_S + wait_s)
        return reply or message_to_dict(
            self._fall_back(lambda client: client.show(name, wait_s=wait_s))
        )

    def explain(self, name: str) -> Sequence[str]:
        reply = self._read(f"/jobs/{quote(name, safe='')}/explain")
        return reply["lines"] if reply else self._fall_back(lambda client: client.explain(name))

    def cancel(self, name: str, reason: str) -> None:
        self._fall_back(lambda client: client.order(name, "cancel", reason))

    def _read(self, path: str, timeout_s: float = RESPONSE_TIMEOUT_S) -> Any:
        """GET a path, or return None if the request must fall back to `JobClient`."""
        if self._client is None:
            with suppress(_Inconclusive):
                return self._http.request("GET", path, timeout_s=timeout_s)
        return None

    def _fall_back(self, request: "Callable[[JobClient], Awaitable[_Result]]") -> _Result:
        import asyncio

        self._runner = self._runner or asyncio.Runner()
        return self._runner.run(self._call_client(request))

    async def _call_client(self, request: "Callable[[JobClient], Awaitable[_Result]]") -> _Result:
        from trimast.cli.leader import diagnose_no_leader, open_job_client
        from trimast.net.leader_finder import NoLeader

        self._client = self._client or open_job_client(self._masters)
        try:
            return await request(self._client)
        except NoLeader as error:
            raise await diagnose_no_leader(error, self._masters) from None


async def _submit(client: "JobClient", fields: Fields, lost: Sequence[str]) -> "SubmitJobReply":
    """Submit a job over gRPC. Raises BadDescription if the leader finds it invalid."""
    import grpc.aio

    try:
        return await client.submission(fields, lost)
    except grpc.aio.AioRpcError as error:
        if error.code() is grpc.StatusCode.INVALID_ARGUMENT:
            raise BadDescription(error.details()) from None
        raise


class _Inconclusive(Exception):
    """No master gave a definite response.

    Args:
        lost: ids of the masters that may have applied the request nevertheless.
    """

    def __init__(self, *lost: str) -> None:
        super().__init__()
        self.lost = lost


class _LeaderConnection:
    """Follows redirects to the leader, and stays connected to it."""

    def __init__(self, masters: Masters) -> None:
        self._masters = masters
        self._known = masters.http
        if directory := masters.certificate_directory():
            # `JobClient` keeps certificates and addresses up to date, so it has to run sometimes.
            known = masters_in(directory) if are_fresh(directory) else {}
            self._known = {name: master["http"] for name, master in known.items()}
        self._connection: ShortConnection | None = None
        self._at = ""
        self._authorities = ""
        """The digest of the authorities in the leader's last response."""
        self._named = ""
        """The masters in the leader's last response."""

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def request(
        self, method: str, path: str, body: bytes = b"", *, timeout_s: float = RESPONSE_TIMEOUT_S
    ) -> Any:
        """Send a request. Raises _Inconclusive, or `Failed` if it must not be retried."""
        if self._connection is None:
            self._connect(self._known.values())
        for _ in range(1 + REDIRECTS_MAX):
            assert self._connection is not None
            try:
                response = self._connection.ask(method, path, body, timeout_s=timeout_s)
            except (OSError, ValueError):
                raise _Inconclusive(self._name()) from None
            match response.status:
                case 200:
                    self._sync_authorities(response.headers.get(AUTHORITIES_HEADER, ""))
                    self._sync_masters(response.headers.get(MASTERS_HEADER, ""))
                    return json.loads(response.body)
                case 307:
                    self.close()
                    self._connect([response.headers["location"].split("/")[2]])
                case 500:
                    raise Failed(json.loads(response.body)["error"])
                case 503 if "retry-after" not in response.headers:
                    raise _Inconclusive(self._name())
                case _:
                    raise _Inconclusive
        raise _Inconclusive

    def _sync_authorities(self, digest: str) -> None:
        """Renew the certificate if the leader trusts other authorities, as during a rotation."""
        if not digest or digest == self._authorities:
            return
        self._authorities = digest
        directory = self._masters.certificate_directory()
        if directory is None or has_authorities(directory, digest):
            return
        import asyncio

        from trimast.auth.renewal import renew_now

        if own := self._masters.own_identity():
            asyncio.run(renew_now(own))

    def _sync_masters(self, header: str) -> None:
        """Remember the masters that the leader names, since all known ones may be replaced."""
        if header and header != self._named:
            self._named = header
            if directory := self._masters.certificate_directory():
                save_masters(directory, json.loads(header))

    def _connect(self, addresses: Iterable[str]) -> None:
        """Connect to the first master that responds.

        The next address is tried as soon as one has failed or is slow, as in RFC 8305.
        """
        results: SimpleQueue[tuple[str, ShortConnection | None]] = SimpleQueue()
        untried, pending = list(addresses), 0
        while untried or pending:
            if untried:
                Thread(target=self._probe, args=(untried.pop(0), results), daemon=True).start()
                pending += 1
            with suppress(Empty):
                self._at, self._connection = results.get(
                    timeout=NEXT_ADDRESS_S if untried else None
                )
                pending -= 1
                if self._connection is not None:
                    Thread(target=_close_late, args=(results, pending), daemon=True).start()
                    return
        raise _Inconclusive

    def _probe(
        self, address: str, results: "SimpleQueue[tuple[str, ShortConnection | None]]"
    ) -> None:
        """Connect and wait for a response, since the kernel also accepts for a frozen master."""
        responsive = None
        try:
            with suppress(OSError, ValueError), ExitStack() as closing:
                connection = self._masters.master_at(address).connect(CONNECT_TIMEOUT_S)
                closing.enter_context(connection).ask("GET", "/health", timeout_s=CONNECT_TIMEOUT_S)
                closing.pop_all()
                responsive = connection
        finally:
            results.put((address, responsive))

    def _name(self) -> str:
        return next((name for name, http in self._known.items() if http == self._at), self._at)


def _close_late(results: "SimpleQueue[tuple[str, ShortConnection | None]]", pending: int) -> None:
    """Close the connections of the probes that have lost the race."""
    for _ in range(pending):
        if connection := results.get()[1]:
            connection.close()
