"""HTTPS pages with which machines and people join the cluster, and renew their certificates.

They need no certificate: the token, or the signature of a known key, is the proof. Strangers reach
these pages, so nothing is proposed to the other masters before the leader has checked the proof.
"""

import json
import math
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

import structlog
from aiohttp import web
from msgspec.structs import replace

from master.edge.access.signing import BadSigningRequest, Signer, SigningRequest
from master.edge.leader_check import LeaderCheck
from master.edge.leadership import ActiveLeader
from master.edge.operator_requests import LeadershipLost, OperatorRequests
from master.edge.refusal_status import http_status_of
from master.leader.events import CommandRequested
from master.registry.access.identities import EnrollIdentity
from master.registry.access.state import AccessState, IdentityKey
from master.registry.outcome import Outcome
from trimast.edge.access.failed_attempts import FailedAttempts
from trimast.edge.clock import wall_ms
from trimast.edge.http_server import json_error
from trimast.edge.mesos.calls import read_body
from trimast.edge.tls.paths import AUTHORITY_PATH, JOIN_PATH, RENEW_PATH
from trimast.edge.tls.sealing import authority_to_json
from trimast.model.access_records import IdentityRecord
from trimast.model.identity import IdentityKind, is_name
from trimast.model.join_token import JoinToken
from trimast.model.refusal import RefusalReason, Refused

log = structlog.get_logger()

BODY_BYTES_MAX = 64 * 1024
ADDRESSES_CHARS_MAX = 1_000
"""Three names of 253 characters, with their ports."""

_FAULTS_OF_SENDER: Final = frozenset({400, 403, 413})


class _Refusal(Exception):
    """The text names reason and remedy."""

    def __init__(self, status: int, why: str) -> None:
        super().__init__(why)
        self.status = status


class JoinPages:
    """
    Args:
        signer: None if this master has no key for the authority in the registry.
        access: returns the present state.
        now_ms: wall clock, by which tokens end.
        now_s: monotonic clock, for the limit of failed attempts.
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
        self._failed = FailedAttempts(now_s)
        self._leader_check = leader_check
        self._operator_requests = operator_requests
        self._signer = signer
        self._access = access

    def mount(self, app: web.Application) -> None:
        app.router.add_get(AUTHORITY_PATH, self._authority)
        app.router.add_post(JOIN_PATH, self._answering(self._join))
        app.router.add_post(RENEW_PATH, self._answering(self._renew))

    async def _authority(self, _request: web.Request) -> web.Response:
        """Every master answers. The authority is public; the client compares it with its token."""
        return web.Response(body=self._access().authorities_pem, content_type="text/plain")

    def _answering(
        self, handler: Callable[[ActiveLeader, Mapping[str, Any]], Awaitable[IdentityKey]]
    ) -> Callable[[web.Request], Awaitable[web.Response]]:
        async def answer(request: web.Request) -> web.Response:
            leader = self._leader_check.leadership.leader
            if leader is None:
                return self._redirect(request)
            try:
                question = await _question(request)
                wait_s = self._failed.wait_s(request.remote)
                if wait_s:
                    return _too_many(wait_s)
                signing = SigningRequest(str(question.get("request", "")))
                kind, name = await handler(leader, question | {"key": signing.key_digest})
                return self._certificate(kind, name, signing)
            except _Refusal as refusal:
                if refusal.status in _FAULTS_OF_SENDER:
                    self._failed.note(request.remote)
                log.warning("enrolling_refused", peer=request.remote, why=str(refusal))
                return json_error(refusal.status, str(refusal))
            except BadSigningRequest as error:
                self._failed.note(request.remote)
                return json_error(400, str(error))
            except LeadershipLost as lost:
                return json_error(503, str(lost))

        return answer

    def _redirect(self, request: web.Request) -> web.Response:
        status = self._leader_check.replicated_log.status()
        leader = self._leader_check.directory.find(status.leader_id)
        if leader is None or status.leader_id == self._leader_check.directory.own_id:
            return json_error(503, "no master leads; try again")
        return web.Response(
            status=307, headers={"Location": f"https://{leader.http}{request.path}"}
        )

    async def _join(self, leader: ActiveLeader, question: Mapping[str, Any]) -> IdentityKey:
        try:
            kind = IdentityKind(question["kind"])
            secret = bytes.fromhex(question["secret"])
            addresses = str(question.get("addresses", ""))
            name = str(question.get("name", ""))
        except (KeyError, ValueError, TypeError) as error:
            raise _Refusal(400, f"not a request to join: {error!r}") from None
        key: bytes = question["key"]
        digest = JoinToken(kind, b"", secret, ()).digest
        token = self._access().tokens.get(digest)
        if kind is IdentityKind.USER and token is not None:
            name = name or token.name
        if name and not is_name(name):
            raise _Refusal(400, f"{name!r} is no valid name: use letters, digits, '.', '_' and '-'")
        if len(addresses) > ADDRESSES_CHARS_MAX:
            raise _Refusal(400, f"addresses are longer than {ADDRESSES_CHARS_MAX} characters")
        identity = IdentityRecord(kind, name, (key,), addresses)
        _check(EnrollIdentity(digest, identity).validate(self._access(), self._now_ms()))
        if token is None or key in self._access().names_of_keys:
            return self._access().names_of_keys[key]  # Of the first try, if its answer was lost.
        enroll = EnrollIdentity(
            digest, replace(identity, name=name or self._new_name(leader, kind))
        )
        # Not the name that the sender wishes, which may be that of somebody else.
        by = token.name or f"a token for {kind}s"
        answer = await self._operator_requests.ask(
            leader, lambda number: CommandRequested(number, enroll, by=by)
        )
        _check(answer.outcome)
        log.info("identity_enrolled", kind=kind, name=enroll.identity.name)
        return self._access().names_of_keys[key]

    def _new_name(self, leader: ActiveLeader, kind: IdentityKind) -> str:
        if kind is IdentityKind.AGENT:
            return leader.state.new_agent_id()
        taken = {name for known, name in self._access().identities if known is kind}
        return next(name for n in range(1, len(taken) + 2) if (name := f"m{n}") not in taken)

    async def _renew(self, _leader: ActiveLeader, question: Mapping[str, Any]) -> IdentityKey:
        known = self._access().names_of_keys.get(question["key"])
        if known is None:
            raise _Refusal(403, "this cluster does not know the key: it was revoked, or never was")
        return known

    def _certificate(self, kind: IdentityKind, name: str, signing: SigningRequest) -> web.Response:
        access = self._access()
        if self._signer is None or not access.has_authority:
            raise _Refusal(409, "this master cannot sign certificates yet: try again later")
        certificate = self._signer.certify(access.authorities[0], kind, name, signing)
        masters = self._leader_check.directory.masters
        document = {
            "certificate": certificate.decode("ascii"),
            "authorities": access.authorities_pem.decode("ascii"),
            "masters": {
                master_id: {"raft": each.raft, "grpc": each.grpc, "http": each.http}
                for master_id, each in masters.items()
            },
        }
        if kind is IdentityKind.MASTER:
            document["registry_key"] = self._signer.registry_key.hex()
            record = access.authorities[0]
            kept = authority_to_json(record.certificate_pem, record.sealed_key)
            document["authority"] = kept.decode("ascii")
        return web.json_response(document)


def _check(outcome: Outcome | None) -> None:
    """Raises _Refusal, unless the key has an identity already: its owner asks again."""
    if isinstance(outcome, Refused) and outcome.reason is not RefusalReason.NOTHING_TO_DO:
        status = http_status_of(outcome.reason)
        raise _Refusal(403 if status == 400 else status, outcome.detail)


def _too_many(wait_s: float) -> web.Response:
    answer = json_error(429, f"too many failed attempts; try again in {math.ceil(wait_s)} s")
    answer.headers["Retry-After"] = str(math.ceil(wait_s))
    return answer


async def _question(request: web.Request) -> dict[str, Any]:
    body = await read_body(request)
    if len(body) > BODY_BYTES_MAX:
        raise _Refusal(413, "the request is too large")
    try:
        question = json.loads(body)
    except (ValueError, RecursionError) as error:
        raise _Refusal(400, f"not JSON: {error}") from None
    if not isinstance(question, dict):
        raise _Refusal(400, "the body must be a JSON object")
    return question
