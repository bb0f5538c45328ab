"""Sends access control changes to the leader, and creates tokens."""

import secrets
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

from trimast.auth.bootstrap import authority_digest
from trimast.auth.identity_directory import masters_in
from trimast.auth.own_identity import OwnIdentity
from trimast.cli.connection import Masters
from trimast.cli.errors import Failed, InvalidUsage, cli_errors
from trimast.model.identity import IdentityKind
from trimast.model.join_token import SECRET_BYTES, JoinToken
from trimast.model.token_limits import TOKEN_LIMITS
from trimast.model.units import DAY_MS
from trimast.net.client.api_client import Document, quote_name
from trimast.net.client.responses import Access
from trimast.process.text_files import read_file, read_first_line

FIRST_AGENTS = TOKEN_LIMITS[IdentityKind.AGENT].uses_default
"""How many agents can join with the token that `trimast init` prints."""


def change_access(masters: Masters, method: str, path: str, body: Document = None) -> None:
    """Apply an access control change. A change that is already in effect succeeds."""
    with cli_errors(), masters.api() as api:
        api.write(method, path, body)


def show_access(masters: Masters) -> Access:
    with cli_errors(), masters.api() as api:
        access: Access = api.get("/v1/access")
        return access


def grant_permissions(masters: Masters, user: str, level: str, **limits: object) -> None:
    change_access(masters, "PUT", f"/v1/grants/{quote_name(user)}", {"level": level, **limits})


def revoke_identity(masters: Masters, kind: IdentityKind, name: str) -> None:
    change_access(masters, "DELETE", f"/v1/identities/{kind}/{quote_name(name)}")


def forget_master(masters: Masters, name: str) -> None:
    """Revoke the key of a master that is gone, and keep the tokens that were created there."""
    path = f"/v1/identities/{IdentityKind.MASTER}/{quote_name(name)}"
    with cli_errors(), masters.api() as api:
        api.write("DELETE", path, forget=True)


def new_token(
    masters: Masters,
    kind: IdentityKind,
    *,
    name: str = "",
    uses: int = 1,
    valid_ms: int = DAY_MS,
    secret: bytes | None = None,
    **fields: object,
) -> JoinToken:
    """Create a join token. The masters store only a digest of its secret.

    Args:
        name: The user that the token is for.
        secret: None to generate one.
        fields: Further fields of the `Token` of the HTTP API.
    """
    identity = identity_of(masters)
    token = JoinToken(
        kind,
        b"",
        secret or secrets.token_bytes(SECRET_BYTES),
        (),
    )
    expires_at_ms = round(time.time() * 1000) + valid_ms
    body = {"kind": kind, "name": name, "uses": uses, "expires_at_ms": expires_at_ms, **fields}
    body["valid_ms"] = valid_ms
    change_access(masters, "PUT", f"/v1/tokens/{token.digest.hex()}", body)
    # Only now, because the leader may have named other masters meanwhile.
    addresses = tuple(master["http"] for master in masters_in(identity.directory).values())
    authority = authority_digest(identity.authorities_pem)
    return replace(token, authority=authority, addresses=addresses)


def new_user_token(masters: Masters, user: str, level: str, **fields: Any) -> JoinToken:
    """Create a login token, and grant `level` if the user has no permissions yet.

    Existing permissions stay as they are, because a new grant would lift their limits.

    Args:
        fields: See `new_token`.

    Raises:
        Failed: The user has another level. No token is created.
    """
    grant = show_access(masters)["grants"].get(user)
    if grant is not None and grant["level"] != level:
        raise Failed(
            f"{user} already has the level {grant['level']}, not {level}; choose another name, or"
            " first change the level with: trimast grant"
        )
    token = new_token(masters, IdentityKind.USER, name=user, **fields)
    if grant is None:  # Only now, because the leader refuses tokens for revoked names.
        grant_permissions(masters, user, level)
    return token


def identity_of(masters: Masters) -> OwnIdentity:
    """Return this user's identity. Raises Failed if the user has not logged in."""
    found = masters.own_identity()
    if found is None:
        raise Failed(
            f"the cluster at {', '.join(masters.addresses)} has no authority, or you have not"
            " logged in to it: see trimast init and trimast login"
        )
    return found


def read_secret(path: Path) -> bytes:
    """Read a secret of 32 hexadecimal digits from a file, or from standard input for `-`.

    Raises:
        InvalidUsage: The secret is unreadable or malformed.
    """
    try:
        if str(path) == "-":
            text = read_first_line(sys.stdin.buffer)
        else:
            text = read_file(path)
        secret = bytes.fromhex(text.strip())
    except (OSError, ValueError) as error:
        raise InvalidUsage(f"cannot read a secret from {path}: {error}") from error
    if len(secret) != SECRET_BYTES:
        raise InvalidUsage(f"{path} must have {2 * SECRET_BYTES} digits: openssl rand -hex 16")
    return secret
