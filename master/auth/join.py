"""HTTPS endpoints through which machines and users join the cluster and renew their certificates.

They require no client certificate: the proof is a token, or a signature by a known key.
Unauthenticated clients can reach them, so the leader verifies the proof before it proposes
anything.
"""

import asyncio
import json
import math
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext
from typing import Any, Final

import structlog
from aiohttp import web
from msgspec.structs import replace

from master.auth.certificates import BadSigningRequest, Signer, SigningRequest
from master.leader.events import CommandRequested
from master.registry.auth import EnrollIdentity
from master.registry.auth_state import AccessState, IdentityKey
from master.registry.outcome import Outcome
from master.server.grpc_status import http_status_of
from master.server.leader_check import LeaderCheck
from master.server.leadership import ActiveLeader
from master.server.operator_requests import LeadershipLost, OperatorRequests
from master.server.peers import peers_from_text
from trimast.auth.access_log import FailedAttempts
from trimast.auth.authority import NoAuthority, authority_to_json
from trimast.auth.paths import AUTHORITY_PATH, JOIN_PATH, RENEW_PATH
from trimast.mesos.calls import read_body
from trimast.model.access import IdentityRecord
from trimast.model.identity import IdentityKind, is_name
from trimast.model.join_token import JoinToken
from trimast.model.refusal import RefusalReason, Refused
from trimast.net.http_server import json_error
from trimast.process.clock import wall_ms

log = structlog.get_logger()

BODY_BYTES_MAX = 64 * 1024
ADDRESSES_CHARS_MAX = 1_000
"""This allows three host names of 253 characters, with their ports."""

_CLIENT_ERRORS: Final = frozenset({400, 403, 413})


class _Refusal(Exception):
    """A request was refused. The message names the reason and the remedy."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(reason)
        self.status = status


class JoinRoutes:
    """The routes for joining the cluster and for renewing certificates.

    Args:
        signer: None if this master has no key for the authority in the registry.
        access: Returns the current access state.
        now_ms: A wall clock, used for token expiry.
        now_s: A monotonic clock, used to rate-limit failed attempts.
    """

    def __init__(
        self,
        leader_check: LeaderCheck,
        operator_requests: OperatorRequests,
        signer: Signer | None,
        access: Callable[[], AccessState],
        *,
        now_ms: Callable[[], int] = wall_ms,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._now_ms = now_ms
        self._enrolling = asyncio.Lock()
        self._failed = FailedAttempts(now_s)
        self._leader_check = leader_check
        self._operator_requests = operator_requests
        self._signer = signer
        self._access = access

    def mount(self, app: web.Application) -> None:
        app.router.add_get(AUTHORITY_PATH, self._authority)
        app.router.add_post(JOIN_PATH, self._wrap(self._join))
        app.router.add_post(RENEW_PATH, self._wrap(self._renew))

    async def _authority(self, _request: web.Request) -> web.Response:
        """Serve the public authority certificates, which the client verifies against its token.

        Every master serves this route.
        """
        return web.Response(body=self._access().authorities_pem, content_type="text/plain")

    def _wrap(
        self, handler: Callable[[ActiveLeader, Mapping[str, Any]], Awaitable[IdentityKey]]
    ) -> Callable[[web.Request], Awaitable[web.Response]]:
        async def handle(request: web.Request) -> web.Response:
            leader = self._leader_check.leadership.leader
            if leader is None:
                return self._redirect(request)
            try:
                payload = await _read_json(request)
                wait_s = self._failed.wait_s(request.remote)
                if wait_s:
                    return _too_many_attempts(wait_s)
                signing = SigningRequest(str(payload.get("request", "")))
                kind, name = await handler(leader, payload | {"key": signing.key_digest})
                return self._certificate(kind, name, signing)
            except _Refusal as refusal:
                if refusal.status in _CLIENT_ERRORS:
                    self._failed.record(request.remote)
                log.warning("enrollment_refused", peer=request.remote, reason=str(refusal))
                return json_error(refusal.status, str(refusal))
            except BadSigningRequest as error:
                self._failed.record(request.remote)
                return json_error(400, str(error))
            except LeadershipLost as lost:
                return json_error(503, str(lost))

        return handle

    def _redirect(self, request: web.Request) -> web.Response:
        status = self._leader_check.replicated_log.status()
        leader = self._leader_check.directory.find(status.leader_id)
        if leader is None or status.leader_id == self._leader_check.directory.own_id:
            return json_error(503, "no master leads; try again")
        return web.Response(
            status=307, headers={"Location": f"https://{leader.http}{request.path}"}
        )

    async def _join(self, leader: ActiveLeader, payload: Mapping[str, Any]) -> IdentityKey:
        try:
            kind = IdentityKind(payload["kind"])
            secret = bytes.fromhex(payload["secret"])
            addresses = str(payload.get("addresses", ""))
            name = str(payload.get("name", ""))
        except (KeyError, ValueError, TypeError) as error:
            raise _Refusal(400, f"invalid join request: {error!r}") from None
        key: bytes = payload["key"]
        digest = JoinToken(kind, b"", secret, ()).digest
        token = self._access().tokens.get(digest)
        if kind is IdentityKind.USER and token is not None:
            name = name or token.name
        if name and not is_name(name):
            raise _Refusal(
                400, f"{name!r} is not a valid name: use letters, digits, '.', '_' and '-'"
            )
        if len(addresses) > ADDRESSES_CHARS_MAX:
            raise _Refusal(400, f"addresses are longer than {ADDRESSES_CHARS_MAX} characters")
        known = self._access().names_of_keys.get(key)
        if known is not None and known[0] is not kind:
            raise _Refusal(403, f"this key belongs to {known[0]} {known[1]}")
        if kind is IdentityKind.MASTER:
            _check_addresses(addresses)
        identity = IdentityRecord(kind, name, (key,), addresses)
        refusal = EnrollIdentity(digest, identity).validate(self._access(), self._now_ms())
        _check(refusal)
        if refusal is not None:
            return self._access().names_of_keys[key]  # A retry after a lost response.
        # Do not attribute this to the requested name, which may belong to someone else.
        by = (token and token.name) or f"a token for {kind}s"
        # Masters that join at the same time must not be given the same id.
        async with self._enrolling if kind is IdentityKind.MASTER else nullcontext():
            name = known[1] if known else name or self._new_name(leader, kind)
            enroll = EnrollIdentity(digest, replace(identity, name=name))
            response = await self._operator_requests.execute(
                leader, lambda number: CommandRequested(number, enroll, by=by)
            )
        _check(response.outcome)
        log.info("identity_enrolled", kind=kind, name=name)
        return self._access().names_of_keys[key]

    def _new_name(self, leader: ActiveLeader, kind: IdentityKind) -> str:
        if kind is IdentityKind.AGENT:
            return leader.state.new_agent_id()
        return self._access().new_master_id()

    async def _renew(self, _leader: ActiveLeader, payload: Mapping[str, Any]) -> IdentityKey:
        known = self._access().names_of_keys.get(payload["key"])
        if known is None:
            raise _Refusal(
                403,
                "this cluster does not know the key: it was revoked or never enrolled, or is newer "
                "than the backup from which the cluster was restored",
            )
        return known

    def _certificate(self, kind: IdentityKind, name: str, signing: SigningRequest) -> web.Response:
        access = self._access()
        if self._signer is None or not access.has_authority:
            raise _Refusal(409, "this master cannot sign certificates yet: try again later")
        grant = access.grant_of(name) if kind is IdentityKind.USER else None
        try:
            certificate = self._signer.certify(access.authorities[0], kind, name, signing, grant)
        except NoAuthority as error:
            raise _Refusal(409, f"the authority of the cluster cannot sign: {error}") from None
        masters = self._leader_check.directory.masters
        document = {
            "certificate": certificate.decode("ascii"),
            "authorities": access.authorities_pem.decode("ascii"),
            "level": "" if grant is None else grant.level,
            "masters": {
                master_id: {"raft": each.raft, "grpc": each.grpc, "http": each.http}
                for master_id, each in masters.items()
            },
        }
        if kind is IdentityKind.MASTER:
            document["registry_key"] = self._signer.registry_key.hex()
            record = access.authorities[0]
            stored = authority_to_json(record.certificate_pem, record.sealed_key)
            document["authority"] = stored.decode("ascii")
        return web.json_response(document)


def _check(outcome: Outcome | None) -> None:
    """Raise _Refusal for a refused outcome, unless it is a retry with an already enrolled key."""
    if isinstance(outcome, Refused) and outcome.reason is not RefusalReason.NOTHING_TO_DO:
        status = http_status_of(outcome.reason)
        raise _Refusal(403 if status == 400 else status, outcome.detail)


def _check_addresses(addresses: str) -> None:
    try:
        peers_from_text([f"new={addresses}"])
    except ValueError as error:
        raise _Refusal(400, f"invalid addresses: {error}") from None


def _too_many_attempts(wait_s: float) -> web.Response:
    response = json_error(429, f"too many failed attempts; try again in {math.ceil(wait_s)} s")
    response.headers["Retry-After"] = str(math.ceil(wait_s))
    return response


async def _read_json(request: web.Request) -> dict[str, Any]:
    body = await read_body(request)
    if len(body) > BODY_BYTES_MAX:
        raise _Refusal(413, "the request is too large")
    try:
        payload = json.loads(body)
    except (ValueError, RecursionError) as error:
        raise _Refusal(400, f"not JSON: {error}") from None
    if not isinstance(payload, dict):
        raise _Refusal(400, "the body must be a JSON object")
    return payload
