"""Credentials of HTTP clients, read from a file."""

import hashlib
import hmac
import os
import re
import secrets
import stat
from collections.abc import Mapping
from pathlib import Path
from typing import Final, Self

_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO
_BYTES_MAX: Final = 1024 * 1024
_WORD: Final = re.compile(r"[^ \t\r]+")


class CredentialsRefused(Exception):
    """The credentials file is unusable. The message names the file and the remedy."""


class Credentials:
    """Principals with salted hashes of their secrets. The secrets themselves are not kept."""

    def __init__(self, secret_of: Mapping[str, str]) -> None:
        self._salt = secrets.token_bytes(32)
        self._hashes = {name: self._hash(secret) for name, secret in secret_of.items()}
        self._unknown = self._hash(secrets.token_hex())

    def __len__(self) -> int:
        return len(self._hashes)

    @classmethod
    def read(cls, path: Path) -> Self:
        """Read a file with one `principal secret` pair per line.

        Raises:
            CredentialsRefused: The file is unreadable, malformed or accessible to other users.
        """
        return cls(_parse_secrets(path, _read_private_file(path)))

    def is_valid(self, principal: str, secret: str) -> bool:
        """Return whether the secret is correct.

        The check takes the same time for an unknown principal as for a wrong secret.
        """
        known = self._hashes.get(principal, self._unknown)
        return hmac.compare_digest(known, self._hash(secret)) and principal in self._hashes

    def _hash(self, secret: str) -> bytes:
        return hashlib.blake2b(secret.encode("utf-8", "surrogateescape"), key=self._salt).digest()


def _read_private_file(path: Path) -> str:
    try:
        file = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
    except OSError as error:
        raise CredentialsRefused(f"{path} cannot be read: {error.strerror}") from error
    try:
        # Check the open file instead of the path, which could be swapped in the meantime.
        mode = os.fstat(file).st_mode
        if not stat.S_ISREG(mode):
            raise CredentialsRefused(f"{path} is not a regular file")
        if mode & _OTHERS:
            raise CredentialsRefused(f"{path} is readable by other users: chmod 600 {path}")
        return os.read(file, _BYTES_MAX).decode("utf-8")
    except UnicodeDecodeError:
        raise CredentialsRefused(f"{path} is not UTF-8 text") from None
    finally:
        os.close(file)


def _parse_secrets(path: Path, text: str) -> dict[str, str]:
    found: dict[str, str] = {}
    # Secrets may contain any other character, including Unicode line breaks and spaces.
    for number, line in enumerate(text.split("\n"), 1):
        words = _WORD.findall(line)
        if not words:
            continue
        if len(words) != 2 or ":" in words[0]:
            # Do not quote the line: it may contain a secret.
            raise CredentialsRefused(
                f"{path}, line {number}: expected `principal secret` without a colon in `principal`"
            )
        if words[0] in found:
            raise CredentialsRefused(f"{path}, line {number}: {words[0]} is listed twice")
        found[words[0]] = words[1]
    if not found:
        raise CredentialsRefused(f"{path} has no credentials, so no client could connect")
    return found
