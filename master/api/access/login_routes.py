"""The routes that list the logins and browser sessions of users, and end single ones."""

from functools import partial
from typing import Final, Literal

from msgspec import Struct

from trimast.auth.principal import current_principal, current_user
from trimast.master.api.errors import ApiError, NotLeader
from trimast.master.api.pages import Listing
from trimast.master.api.router import Call, route
from trimast.master.auth.http_credentials import CallerLogin, find_caller_login
from trimast.master.registry.access.auth_state import AccessState, LoginRecord
from trimast.master.registry.access.logins import LINK_MS, SESSION_MS, EndLogin, EndSession
from trimast.master.registry.clock import ClockReading
from trimast.master.server.leader_check import LeaderCheck
from trimast.model.access import Verb
from trimast.model.identity import format_login_id
from trimast.process.fair_slots import FairSlots

CURRENT: Final = "current"
_Kind = Literal["login", "session", "link", "renewable"]


class LoginRow(Struct, frozen=True):
    """A login, a browser session, or a link that nobody has opened yet.

    The origin is unknown for the logins of `trimast init`, of a restore, and for some others.

    Attributes:
        id: Its id, which is not a secret.
        user: The user for whom it acts.
        kind: What it is. A renewable login has expired, but the sign-on provider may renew it.
        host: The host name that the machine has claimed when it logged in, or "".
        address: The IP address from which it was created, or "".
        created_at_ms: When it was created, or null if that is unknown.
        expires_at_ms: When it ends by itself, or null if it never does.
        parent: The id of the login that has created its link or its token, or "".
        is_current: Whether this request was made with it.
    """

    id: str
    user: str
    kind: _Kind
    host: str
    address: str
    created_at_ms: int | None
    expires_at_ms: int | None
    parent: str
    is_current: bool


class EndedLogin(Struct, frozen=True):
    """What has ended together with a login or a session.

    Attributes:
        tokens: The number of unused tokens that were created with it.
    """

    tokens: int


class LoginRoutes:
    """Users see and end their own logins, and administrators those of everybody."""

    def __init__(self, leader_check: LeaderCheck) -> None:
        self._leadership = leader_check.leadership
        self._proposing = FairSlots("logouts", 1)  # See `SessionRoutes`.

    @route("GET", "/v1/logins", Verb.VIEW)
    async def list_logins(self, call: Call, *, user: str = "") -> Listing[LoginRow]:
        """List the caller's logins and browser sessions. An administrator gets those of all users.

        Args:
            user: Only those of this user.
        """
        if user and not _can_manage(user):
            raise ApiError(403, f"only an administrator can list the logins of {user}")
        access = call.registry.access
        caller = find_caller_login(call.request, access)
        users = _find_manageable(access)
        return Listing(
            list(users),
            key=format_login_id,
            row=partial(_describe, access, call.registry.clock, caller),
            matches=lambda digest: user in {"", users[digest]},
        )

    @route("DELETE", "/v1/logins/{login_id}", Verb.VIEW, is_repeatable=True)
    async def end_login(self, call: Call, login_id: str, *, force: bool = False) -> EndedLogin:
        """End a login or a browser session, with its streams, sessions and unused tokens.

        Args:
            login_id: Its id, or `current` for the one with which this request is made.
            force: End it even if no administrator has another login.
        """
        async with self._proposing.hold(current_user()):
            if call.leader is not self._leadership.leader:
                raise NotLeader
            access = call.registry.access
            user, digest = _resolve_id(call, login_id)
            tokens = sum(token.uses > 0 for token in access.find_tokens_created_with(digest))
            if access.find_user_of_login(digest) is None:
                await call.commit(EndSession(user, digest))
            else:
                await call.commit(EndLogin(user, digest, is_forced=force))
        return EndedLogin(tokens)


def _can_manage(user: str) -> bool:
    return current_principal().validate_login_access(user) is None


def _find_manageable(access: AccessState) -> dict[bytes, str]:
    """Return the user of each login and session that the caller may see, by its digest."""
    users = {
        key: identity.name
        for identity in access.list_users()
        if _can_manage(identity.name)
        for key in identity.keys
    }
    for key, renewal in access.renewals.items():
        if _can_manage(renewal.user):
            users[key] = renewal.user
    for session in access.sessions.values():
        if session.key in users and not session.is_ended:
            users[session.digest] = users[session.key]
    return users


def _resolve_id(call: Call, login_id: str) -> tuple[str, bytes]:
    """Return the user and the digest of a login or a session, or raise ApiError."""
    access = call.registry.access
    if login_id == CURRENT:
        caller = find_caller_login(call.request, access)
        if not caller.key:
            raise ApiError(400, "this request was made with neither a login nor a browser session")
        login_id = format_login_id(caller.session or caller.key)
    for digest, user in _find_manageable(access).items():
        if format_login_id(digest) == login_id:
            return user, digest
    raise ApiError(404, f"there is no login {login_id!r:.80} that you can end; see: trimast logins")


def _describe(
    access: AccessState, clock: ClockReading, caller: CallerLogin, digest: bytes
) -> LoginRow:
    is_current = digest == (caller.session or caller.key)
    user = access.find_user_of_login(digest)
    if user is None:
        session = access.sessions[digest]
        _, user = access.names_of_keys[session.key]
        ends_at_ms = clock.to_wall(session.ends_at_ms)
        created_at_ms: int | None = ends_at_ms - (LINK_MS if session.is_link else SESSION_MS)
        if session.ends_at_ms == access.login_expiries.get(session.key):
            created_at_ms = None  # The end of its login has shortened the session.
        return LoginRow(
            id=format_login_id(digest),
            user=user,
            kind="link" if session.is_link else "session",
            host="",
            address=session.address,
            created_at_ms=created_at_ms,
            expires_at_ms=ends_at_ms,
            parent=format_login_id(session.key),
            is_current=is_current,
        )
    login = access.logins.get(digest, LoginRecord(digest))
    expiry_ms = access.login_expiries.get(digest)
    kind: _Kind = "session" if digest in access.sessions else "login"
    if digest not in access.names_of_keys:
        kind = "renewable"
        login = LoginRecord(digest, access.renewals[digest].host)
        expiry_ms = access.renewals[digest].ends_at_ms
    return LoginRow(
        id=format_login_id(digest),
        user=user,
        kind=kind,
        host=login.host,
        address=login.address,
        created_at_ms=login.created_at_ms or None,
        expires_at_ms=None if expiry_ms is None else clock.to_wall(expiry_ms),
        parent=format_login_id(login.parent),
        is_current=is_current,
    )
