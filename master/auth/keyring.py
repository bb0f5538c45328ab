"""A master's copy of the registry key, which a lockout replaces through the log."""

from contextlib import suppress

from msgspec.structs import replace

from trimast.auth.authority import Seal
from trimast.auth.identity_directory import SEAL_FILE, TlsFilesRefused, write_private
from trimast.auth.key_wrap import unwrap_key
from trimast.auth.own_identity import OwnIdentity
from trimast.master.registry.access.auth_state import LockoutRecord
from trimast.model.access import AuthorityRecord


class Keyring:
    """Derives the registry key from the registry, so that both change in the same instant.

    Attributes:
        stored: The key in the identity directory, which opens the copy of the authority there.

    Raises:
        TlsFilesRefused: The identity directory has no valid key.
    """

    def __init__(self, identity: OwnIdentity) -> None:
        self._identity = identity
        self.stored = Seal.in_directory(identity.directory)
        self._cached: tuple[LockoutRecord | None, Seal] = (None, self.stored)

    def seal_after(self, lockout: LockoutRecord | None) -> Seal:
        """Return the key of a registry with this latest lockout. Any thread may call this."""
        cached_lockout, seal = self._cached
        if lockout is cached_lockout:
            return seal
        key = self.stored.key  # A master that has joined after the lockout got the key then.
        wrapped_keys = {} if lockout is None else dict(lockout.wrapped_keys)
        if wrapped := wrapped_keys.get(self._identity.key_digest):
            key = unwrap_key(wrapped, self._identity.private_key)
        seal = with_former_keys(key, lockout)
        self._cached = (lockout, seal)
        return seal

    def store(self, seal: Seal) -> None:
        """Write the key to the identity directory if it is new. This blocks. Raises OSError."""
        if seal.key != self.stored.key:
            write_private(self._identity.directory / SEAL_FILE, seal.key)
            self.stored = seal


def with_former_keys(key: bytes, lockout: LockoutRecord | None) -> Seal:
    """Return a seal that also opens the secrets that a lockout has not encrypted again yet."""
    seal = Seal(key)
    if lockout is not None:
        # A new master replays lockouts whose keys it never had. It opens nothing meanwhile.
        with suppress(TlsFilesRefused):
            return Seal(key, tuple(map(seal.open, lockout.former_keys)))
    return seal


def reseal_authority(record: AuthorityRecord, old_seal: Seal, seal: Seal) -> AuthorityRecord:
    return replace(record, sealed_key=seal.close(old_seal.open(record.sealed_key)))
