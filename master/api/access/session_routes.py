"""The routes with which a user logs a browser in that has no certificate."""

import secrets
from typing import Annotated

import msgspec
from msgspec import Struct

from trimast.auth.access_log import current_peer
from trimast.auth.principal import ANYBODY, acting_for, current_user
from trimast.master.api.errors import ApiError, NotLeader
from trimast.master.api.router import Body, Call, route
from trimast.master.api.web.routes import SESSION_PAGE
from trimast.master.auth.http_credentials import digest_of_secret
from trimast.master.leader.events import CommandRequested
from trimast.master.registry.access.logins import LINK_MS, CreateLink, OpenSession
from trimast.master.server.leader_check import LeaderCheck
from trimast.model.access import Verb
from trimast.model.identity import audit_name
from trimast.model.refusal import RefusalReason
from trimast.net.server.http_guard import caller_certificate_of
from trimast.process.fair_slots import FairSlots

_Secret = Annotated[str, msgspec.Meta(min_length=32, max_length=128)]


class Link(Struct, frozen=True):
    """A link that logs one browser in.

    Attributes:
        url: The link. It also works with the address of any other master.
        valid_ms: How long it can be opened.
    """

    url: str
    valid_ms: int


class NewSession(Body, frozen=True):
    """A request to exchange a link for a session.

    Attributes:
        link: The secret in the link.
        secret: A random secret for `Authorization: Bearer`. The client chooses it, so that it can
            repeat the request after a failover.
    """

    link: _Secret
    secret: _Secret


class SessionRoutes:
    """The routes for links and sessions. Secrets have 256 bits, so guesses need no rate limit."""

    def __init__(self, leader_check: LeaderCheck) -> None:
        self._directory = leader_check.directory
        self._leadership = leader_check.leadership
        # Viewers and anonymous clients must not fill the log with commands that are refused. So
        # each command is validated after the previous one has been applied.
        self._proposing = FairSlots("session changes", 1)

    @route("POST", "/v1/links", Verb.VIEW, is_repeatable=True)
    async def create_link(self, call: Call) -> Link:
        """Create a single-use link that gives a browser the permissions of the caller."""
        certificate = caller_certificate_of(call.request)
        if certificate is None:  # Otherwise a session could prolong itself.
            raise ApiError(403, "only a user with a certificate can create a link: trimast login")
        from trimast.auth.identification import key_in  # See `master/auth/guard.py`.

        secret = secrets.token_urlsafe(32)
        command = CreateLink(digest_of_secret(secret), key_in(certificate))
        address = self._directory.masters[self._directory.own_id].http
        async with self._proposing.hold(current_user()):
            if refusal := command.validate(call.registry.access):
                raise ApiError(409, refusal.detail)
            await self._commit(call, command, command.key)
        # Browsers do not send the fragment, so neither logs nor link previews get the secret.
        return Link(f"https://{address}{SESSION_PAGE}#link={secret}", LINK_MS)

    @route("POST", "/v1/sessions", None, is_repeatable=True)
    async def open_session(self, call: Call, body: NewSession) -> None:
        """Exchange a link for a session, which all masters accept."""
        command = OpenSession(
            digest_of_secret(body.link), digest_of_secret(body.secret), current_peer()
        )
        async with self._proposing.hold(current_user()):
            access = call.registry.access
            refusal = command.validate(access, call.leader.clock_ms())
            if refusal is None:
                with acting_for(ANYBODY):  # The link is the permission.
                    await self._commit(call, command, access.sessions[command.link].key)
            elif refusal.reason is not RefusalReason.NOTHING_TO_DO:
                raise ApiError(403, refusal.detail)

    async def _commit(self, call: Call, command: CreateLink | OpenSession, key: bytes) -> None:
        """Commit a command in the name of the login with this key."""
        # A leader that was deposed while this request waited for the lock would never respond.
        if call.leader is not self._leadership.leader:
            raise NotLeader
        by = audit_name(*call.registry.access.names_of_keys[key])
        await call.submit(lambda number: CommandRequested(number, command, by=by))
