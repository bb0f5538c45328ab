"""The exception for frameworks that the masters reject permanently."""


class FrameworkRefused(Exception):
    """The masters reject this framework, and a retry would not help.

    The message comes from the master, such as "Framework has been removed", or says that the
    framework's calls crashed several leaders. Its tasks keep running for its failover timeout.
    """
