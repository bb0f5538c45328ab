"""The ways in which a master can run without being fit for the quorum."""

from enum import StrEnum


class Impairment(StrEnum):
    """The reason why the quorum cannot rely on a replica that is running.

    "Slow" means far slower than a majority of the members, so only a minority is ever slow.
    """

    DISK_FULL = "disk_full"
    DISK_STALLED = "disk_stalled"
    DISK_SLOW = "disk_slow"
    CPU_STARVED = "cpu_starved"
    OUT_OF_FILES = "out_of_files"
    LINKS_SLOW = "links_slow"
    """It leads, and is far from the others. A distant follower is healthy."""
    LINK_DOWN = "link_down"
    """It cannot reach a running member, so the two could not elect the next leader together."""

    @property
    def prevents_writes(self) -> bool:
        return self in (Impairment.DISK_FULL, Impairment.DISK_STALLED)
