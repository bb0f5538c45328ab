"""Commands that end logins, and that open and end the sessions of browsers."""

from typing import Final

from msgspec.structs import replace

from trimast.master.registry.access.auth import AccessCommand, invalid, nothing
from trimast.master.registry.access.auth_state import AccessState, BrowserSession
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.model.identity import format_login_id
from trimast.model.refusal import RefusalReason, Refused

LINK_MS: Final = 5 * 60_000
SESSION_MS: Final = 12 * 3_600_000
SESSIONS_MAX: Final = 32
"""The links and sessions of one login. This also bounds what a viewer can write to the log."""


class CreateLink(AccessCommand):
    """Stores a link with which one browser can act for a login.

    Attributes:
        digest, key: See `BrowserSession`.
    """

    digest: bytes
    key: bytes

    def validate(self, access: AccessState) -> Refused | None:
        """Return the refusal that the command would get, or None."""
        if self.key not in access.names_of_keys:
            return invalid("the cluster does not know this login: see trimast login")
        if sum(session.key == self.key for session in access.sessions.values()) >= SESSIONS_MAX:
            return refused(
                RefusalReason.OVERLOADED,
                f"this login has reached the limit of {SESSIONS_MAX} links and browser sessions; "
                "wait until one expires, or use trimast web without --link",
            )
        return None

    def change(self, access: AccessState, at_ms: int) -> Outcome:
        if refusal := self.validate(access):
            return refusal
        link = BrowserSession(self.digest, self.key, at_ms + LINK_MS, is_link=True)
        access.sessions[self.digest] = link
        return APPLIED

    def __str__(self) -> str:
        return "create a link for a browser"


class OpenSession(AccessCommand):
    """Exchanges a link for a session.

    Attributes:
        link, session: The digest of its secret.
        address: The IP address of the browser.
    """

    link: bytes
    session: bytes
    address: str = ""

    def validate(self, access: AccessState, at_ms: int) -> Refused | None:
        """Return the refusal that the command would get at this time, or None."""
        if self.session in access.sessions:
            return nothing("the session is open already")
        link = access.find_session(self.link)
        if link is None or not link.is_link or at_ms >= link.ends_at_ms:
            return invalid("the link has expired or was used; get a new one: trimast web --link")
        return None

    def change(self, access: AccessState, at_ms: int) -> Outcome:
        if refusal := self.validate(access, at_ms):
            return refusal
        key = access.sessions.pop(self.link).key
        ends_at_ms = at_ms + SESSION_MS
        if key in access.login_expiries:
            ends_at_ms = min(ends_at_ms, access.login_expiries[key])
        access.sessions[self.session] = BrowserSession(
            self.session, key, ends_at_ms, is_link=False, address=self.address
        )
        return APPLIED

    def __str__(self) -> str:
        return "open a session in a browser"


class EndSession(AccessCommand):
    """Ends a link or a session of a user, and the tokens that were created with it."""

    user: str
    digest: bytes

    def change(self, access: AccessState, at_ms: int) -> Outcome:
        session = access.find_session(self.digest)
        if session is None or not _is_login_of(access, session.key, self.user):
            return nothing(f"{self.user} has no such session")
        # If its place were free at once, a viewer could fill the log with new links.
        ends_at_ms = min(session.ends_at_ms, at_ms + LINK_MS)
        access.sessions[self.digest] = replace(session, ends_at_ms=ends_at_ms, is_ended=True)
        access.delete_tokens_created_with(self.digest)
        return APPLIED

    def __str__(self) -> str:
        return f"end browser session {format_login_id(self.digest)} of {self.user}"


class EndLogin(AccessCommand):
    """Ends one login of a user, with its sessions and the tokens that it has created.

    Attributes:
        is_forced: End it even if that leaves no administrator with a login.
    """

    user: str
    key: bytes
    is_forced: bool = False

    def _change(self, access: AccessState, _at_ms: int) -> Outcome:
        if not _is_login_of(access, self.key, self.user):
            return nothing(f"{self.user} has no such login")
        if not self.is_forced and self._is_last_of_administrators(access):
            return invalid(
                "no administrator has another lasting login: first log in elsewhere, or pass "
                f"--force. Root on a master can then run: trimast token user {self.user}"
            )
        access.revoke_login(self.key)
        return APPLIED

    def _is_last_of_administrators(self, access: AccessState) -> bool:
        administrators = [
            user for user in access.list_users() if access.is_administrator(user.name)
        ]
        keys = {key for user in administrators for key in user.keys}
        lasting_keys = keys - access.login_expiries.keys()
        return (lasting_keys or keys) == {self.key}

    def __str__(self) -> str:
        return f"end login {format_login_id(self.key)} of {self.user}"


def _is_login_of(access: AccessState, key: bytes, user: str) -> bool:
    return access.find_user_of_login(key) == user


class ExpireSessions(AccessCommand):
    """Removes the links and sessions that have expired, which closes their open streams."""

    def find_expired(self, access: AccessState, at_ms: int) -> list[bytes]:
        sessions = access.sessions.values()
        return [session.digest for session in sessions if session.ends_at_ms <= at_ms]

    def change(self, access: AccessState, at_ms: int) -> Outcome:
        for digest in self.find_expired(access, at_ms):
            del access.sessions[digest]
        return APPLIED

    def __str__(self) -> str:
        return "remove expired browser sessions"


class ExpireLogins(AccessCommand):
    """Removes the logins that have expired, which closes their streams at masters and agents."""

    def find_expired(self, access: AccessState, at_ms: int) -> list[bytes]:
        logins = [key for key, ends_at_ms in access.login_expiries.items() if ends_at_ms <= at_ms]
        return logins + _find_unrenewable(access, at_ms)

    def _change(self, access: AccessState, at_ms: int) -> Outcome:
        expired = self.find_expired(access, at_ms)
        if not expired:
            return nothing("no login has expired")
        access.end_logins(expired)
        for key in _find_unrenewable(access, at_ms):
            del access.renewals[key]
        return APPLIED

    def __str__(self) -> str:
        return "remove expired logins"


def _find_unrenewable(access: AccessState, at_ms: int) -> list[bytes]:
    return [key for key, renewal in access.renewals.items() if renewal.ends_at_ms <= at_ms]


class AgeCredentials(AccessCommand):
    """Shortens tokens and sessions by an outage that the cluster clock could not measure.

    Logins need none of this, because their certificates expire.
    """

    outage_ms: int

    def change(self, access: AccessState, _at_ms: int) -> Outcome:
        for digest, token in access.tokens.items():
            access.tokens[digest] = replace(token, ends_at_ms=token.ends_at_ms - self.outage_ms)
        for digest, session in access.sessions.items():
            ends_at_ms = session.ends_at_ms - self.outage_ms
            access.sessions[digest] = replace(session, ends_at_ms=ends_at_ms)
        return APPLIED

    def __str__(self) -> str:
        return f"count an outage of {self.outage_ms // 1000} s against tokens and sessions"


SESSION_COMMANDS: Final = (CreateLink, OpenSession, EndSession, ExpireSessions)
"""Agents know nothing of sessions, so these commands leave the version of their rules as it is."""
