"""The ways in which a task can hold files whose size the agent cannot find out."""

from enum import StrEnum


class HiddenFiles(StrEnum):
    """Each value is the remedy, for the message of a stopped task."""

    SOCKET = "receive the descriptors that wait in a Unix socket"
    RING = "register no deleted files with an io_uring, and keep its descriptor open"
    MAPPING = "keep a deleted file open for as long as it is mapped"
    UNDUMPABLE = "stop processes that forbid inspection, such as ssh-agent, after use"
    TOO_MANY = "use fewer descriptors, mappings and threads"
