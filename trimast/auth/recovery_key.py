"""The recovery key, an age identity whose public half the masters encrypt backups for."""

import hmac
from typing import Final

from msgspec import Struct

KEY_PATTERN: Final = r"AGE-SECRET-KEY-1[0-9A-Z]+"
_AUTHENTICATING_PREFIX: Final = "AGE-SECRET-KEY-1MAC"
"""The beginning of a key whose backups are authenticated.

A restore has nothing else that it can trust. Without this mark, a forger would leave the
authentication code out, and the file would pass for a backup with an older key.
"""


class RecoveryKey(Struct, frozen=True):
    """A new recovery key.

    Attributes:
        secret: The half that decrypts. It is printed once, and never stored or sent.
        recipient: The half that encrypts.
    """

    secret: str
    recipient: str

    @property
    def authentication_key(self) -> bytes:
        return derive_authentication_key(self.secret)

    def format_notice(self) -> str:
        """Return the paragraph that hands the key to its owner."""
        return (
            "The recovery key decrypts the backups of this cluster, and is shown only once. Keep "
            "it\noutside the cluster, for example in a password manager:\n"
            f"    {self.secret}"
        )


def new_recovery_key() -> RecoveryKey:
    from pyrage import x25519

    while True:  # One key in 32,768 has the mark, so this takes about 0.1 s.
        identity = x25519.Identity.generate()
        if expects_authentication(str(identity)):
            return RecoveryKey(str(identity), str(identity.to_public()))


def expects_authentication(secret: str) -> bool:
    """Return whether the backups for this recovery key should have an authentication code."""
    return secret.startswith(_AUTHENTICATING_PREFIX)


def derive_authentication_key(secret: str) -> bytes:
    """Return the key with which masters authenticate backups, since age does not do that."""
    return hmac.digest(secret.encode(), b"trimast backup authentication", "sha256")


def is_recipient(text: str) -> bool:
    """Return whether the string is the public half of a recovery key."""
    from pyrage import RecipientError, x25519

    try:
        x25519.Recipient.from_str(text)
    except RecipientError, ValueError:
        return False
    return True
