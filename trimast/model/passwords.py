"""The passwords of HTTP clients, in the format of Mesos, and their salted hashes."""

import hashlib
import hmac
import re
from typing import Final

from trimast.model.value import Value

SALT_BYTES: Final = 32
_WORD: Final = re.compile(r"[^ \t\r]+")


class Passwords(Value):
    """Principals with salted hashes of their secrets. The secrets themselves are not kept.

    Attributes:
        hashes: Each principal with the hash of its secret, sorted by name.
        granted: The users whose permissions are in the registry. All others are operators.
    """

    salt: bytes
    hashes: tuple[tuple[str, bytes], ...]
    granted: tuple[str, ...] = ()

    def is_valid(self, principal: str, secret: str) -> bool:
        """Return whether the secret is correct.

        The check takes the same time for an unknown principal as for a wrong secret.
        """
        given = hash_password(secret, self.salt)
        known = dict(self.hashes).get(principal, bytes(len(given)))
        return hmac.compare_digest(known, given)


def hash_password(secret: str, salt: bytes) -> bytes:
    return hashlib.blake2b(secret.encode("utf-8", "surrogateescape"), key=salt).digest()


def parse_passwords(text: str, salt: bytes) -> Passwords:
    """Parse one `principal secret` pair per line, which `granted` may follow. Raises ValueError."""
    hashes: dict[str, bytes] = {}
    granted: set[str] = set()
    # Secrets may contain any other character, including Unicode line breaks and spaces.
    for number, line in enumerate(text.split("\n"), 1):
        words = _WORD.findall(line)
        if not words:
            continue
        if words[2:] == ["granted"]:
            granted.add(words[0])
            words.pop()
        if len(words) != 2 or ":" in words[0]:
            # Do not quote the line: it may contain a secret.
            raise ValueError(
                f"line {number}: expected `principal secret` without a colon in `principal`"
                "; to choose a level, append `granted` and use `trimast grant`"
            )
        if words[0] in hashes:
            raise ValueError(f"line {number}: {words[0]} is listed twice")
        hashes[words[0]] = hash_password(words[1], salt)
    if not hashes:
        raise ValueError("the file has no credentials, so no client could connect")
    return Passwords(salt, tuple(sorted(hashes.items())), tuple(sorted(granted)))
