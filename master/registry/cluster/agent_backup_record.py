"""The record of the backups that agents keep."""

from trimast.model.value import Value


class AgentBackupRecord(Value):
    """The key that authenticates backups, and the outcome of the latest backups on agents.

    Attributes:
        authentication_keys: The public half of a recovery key with its authentication key, for the
            current recovery key and for one that is about to replace it.
        made_at_ms: The time of the newest backup on agents, or 0.
        next_ms: The cluster time at which the next backup is due.
        made_for: A digest of the facts whose change makes the next backup due at once.
        error: Why the last attempt has failed, or "" if it has not.
    """

    authentication_keys: tuple[tuple[str, bytes], ...] = ()
    made_at_ms: int = 0
    next_ms: int = 0
    made_for: bytes = b""
    error: str = ""

    def find_key(self, recipient: str) -> bytes:
        """Return the authentication key that belongs to a recovery key, or b""."""
        return dict(self.authentication_keys).get(recipient, b"")
