"""The errors of reading from an agent or a result store."""

from trimast.net.errors import ClusterError


class ReadError(ClusterError):
    """An agent or a store has not delivered what was requested.

    Attributes:
        status: The HTTP status that describes the error.
        is_lost: Whether only another attempt can bring the files back.
        is_transient: Whether the same request may succeed later.
    """

    def __init__(
        self, message: str, status: int = 404, *, is_lost: bool = False, is_transient: bool = False
    ) -> None:
        super().__init__(message)
        self.status = status
        self.is_lost = is_lost
        self.is_transient = is_transient

    @property
    def is_refused(self) -> bool:
        return self.status == 403


class AgentUnreachable(ReadError):
    """An agent has not responded, or its response was truncated or malformed."""

    def __init__(self, address: str, reason: str) -> None:
        message = f"the agent at {address} cannot be reached: {reason}"
        super().__init__(message, 503, is_transient=True)
        self.reason = reason


class HiddenByCache(ReadError):
    """The cache of a mount may hide stored files. A later try delivers them, or finds them lost."""

    def __init__(self, message: str) -> None:
        super().__init__(message, 503, is_transient=True)


class NoSandbox(ReadError):
    """An agent has responded, but has no sandbox for the task."""
