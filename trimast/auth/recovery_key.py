"""The recovery key, an age identity whose public half the masters encrypt backups for."""

from typing import Final

from msgspec import Struct

KEY_PATTERN: Final = r"AGE-SECRET-KEY-1[0-9A-Z]+"


class RecoveryKey(Struct, frozen=True):
    """A new recovery key.

    Attributes:
        secret: The half that decrypts. It is printed once, and never stored or sent.
        recipient: The half that encrypts.
    """

    secret: str
    recipient: str

    def format_notice(self) -> str:
        """Return the paragraph that hands the key to its owner."""
        return (
            "The recovery key decrypts the backups of this cluster, and is shown only once. Keep "
            "it\noutside the cluster, for example in a password manager:\n"
            f"    {self.secret}"
        )


def new_recovery_key() -> RecoveryKey:
    from pyrage import x25519

    identity = x25519.Identity.generate()
    return RecoveryKey(str(identity), str(identity.to_public()))


def is_recipient(text: str) -> bool:
    """Return whether the string is the public half of a recovery key."""
    from pyrage import RecipientError, x25519

    try:
        x25519.Recipient.from_str(text)
    except RecipientError, ValueError:
        return False
    return True
