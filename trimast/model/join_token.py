"""The token with which a machine or a user joins a cluster.

Its format is:

    trimast1-a-<digest of the authority and secret>@10.0.0.1:5050,10.0.0.2:5050

A template has a capital letter for its kind. If it may found a cluster, `+<charter>` follows.
The address for single sign-on has the letter `s`, and no secret.
"""

import base64
import binascii
import hashlib
from dataclasses import dataclass
from typing import Final

from trimast.model.addresses import is_host, join_host_port, split_host_port
from trimast.model.identity import IdentityKind

PORT_DEFAULT: Final = 5050
DIGEST_BYTES: Final = 20
SECRET_BYTES: Final = 16
_VERSION: Final = "trimast1"
_LETTERS: Final = {
    IdentityKind.MASTER: "m",
    IdentityKind.AGENT: "a",
    IdentityKind.USER: "c",
}
_SIGN_ON_LETTER: Final = "s"
_KINDS: Final = {letter: kind for kind, letter in _LETTERS.items()}
_KINDS[_SIGN_ON_LETTER] = IdentityKind.USER


class BadToken(ValueError):
    """A join token is malformed."""


@dataclass(frozen=True, slots=True)
class JoinToken:
    """A parsed join token.

    Attributes:
        authority: A prefix of the SHA-256 of the CA's public key. A machine uses it to verify the
            cluster before it sends the secret.
        addresses: The HTTPS addresses of masters, each as host:port.
        is_template: `authority` names a key that endorses the CA; see `trimast.auth.endorsement`.
        charter: An encoded `Charter`, or "" if the token cannot found a cluster.
    """

    kind: IdentityKind
    authority: bytes
    secret: bytes
    addresses: tuple[str, ...]
    is_template: bool = False
    charter: str = ""

    @property
    def digest(self) -> bytes:
        """The hash of the secret, which the registry stores."""
        return hashlib.sha256(self.secret).digest()

    @property
    def is_for_sign_on(self) -> bool:
        """Whether this is only the address of a cluster, whose provider identifies the user."""
        return self.kind is IdentityKind.USER and not self.secret

    def __str__(self) -> str:
        text = base64.b32encode(self.authority + self.secret).decode("ascii").rstrip("=").lower()
        letter = _SIGN_ON_LETTER if self.is_for_sign_on else _LETTERS[self.kind]
        if self.is_template:
            letter = letter.upper()
        suffix = f"+{self.charter}" if self.charter else ""
        return f"{_VERSION}-{letter}-{text}@{','.join(self.addresses)}{suffix}"


def parse_token(text: str) -> JoinToken:
    """Parse a token, or raise BadToken."""
    head, at, where = text.strip().partition("@")
    where, _, charter = where.partition("+")
    parts = head.split("-")
    if not at or len(parts) != 3 or parts[0] != _VERSION or parts[1].lower() not in _KINDS:
        raise BadToken(f"malformed token; a token looks like {_VERSION}-…@10.0.0.1")
    try:
        data = base64.b32decode(parts[2].upper() + "=" * (-len(parts[2]) % 8))
    except binascii.Error:
        data = b""
    secret_bytes = 0 if parts[1] == _SIGN_ON_LETTER else SECRET_BYTES
    if len(data) != DIGEST_BYTES + secret_bytes:
        raise BadToken("the token is incomplete; copy the whole token")
    addresses = tuple(_with_port(address) for address in where.split(",") if address)
    if not addresses:
        raise BadToken("the token names no master after its @")
    return JoinToken(
        kind=_KINDS[parts[1].lower()],
        authority=data[:DIGEST_BYTES],
        secret=data[DIGEST_BYTES:],
        addresses=addresses,
        is_template=parts[1].isupper(),
        charter=charter,
    )


def _with_port(address: str) -> str:
    if is_host(address):
        return join_host_port(address, PORT_DEFAULT)
    try:
        return join_host_port(*split_host_port(address))
    except ValueError as error:
        raise BadToken(f"the token has an invalid address after its @: {error}") from None


def explain_shut_out(kind: IdentityKind, name: str) -> str:
    """Return why a template does not admit a machine again, with the remedy."""
    return (
        f"an operator has revoked or removed {kind} {name}, so a template does not bring it back;"
        f" to undo that, run `trimast join` with --readmit, or with a token from `trimast token"
        f" {kind}`"
    )
