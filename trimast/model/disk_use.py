"""The use of an agent's disk, as the agent reports it to the leader."""

import heapq
import shlex
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import Struct

from trimast.model.strings import pluralize
from trimast.model.units import format_mib
from trimast.model.value import Value

REPORTED_USERS_MAX: Final = 16
REPORTED_VOLUMES_MAX: Final = 2_000
NAMED_USERS_MAX: Final = 3
DISK_USE_REMEDY: Final = (
    "free space on the disk of its work directory, or enlarge it; "
    "see: trimast volume list --agent {agent_id}"
)


class UserDiskUse(Struct, frozen=True):
    """The total that one user keeps on the disk of an agent.

    Attributes:
        user: The name of the user, or "" if the owner is unknown.
        used_bytes: The space that the user's files take.
        used_inodes: The number of the user's files and directories.
        is_over_share: Whether the disk is nearly full, and refuses the tasks of this largest user.
        unfetched_bytes: The part of `used_bytes` that is results which nobody has fetched.
    """

    user: str
    used_bytes: int
    used_inodes: int
    is_over_share: bool = False
    unfetched_bytes: int = 0


class VolumeDiskUse(Value):
    """The measured size of a named volume.

    Attributes:
        volume_id: Its persistence id, which is also the name of its directory.
    """

    volume_id: str
    used_bytes: int
    used_inodes: int


class DiskUse(Value):
    """The use of an agent's disk. `summarize_disk_use` keeps it within its bounds.

    Attributes:
        users: Those over their share come first, and then those who use the most.
        volumes: They are sorted by id. A volume whose size is unknown is absent.
        needs_quotas: Whether several users share the disk, and the kernel does not limit them.
    """

    users: tuple[UserDiskUse, ...] = ()
    volumes: tuple[VolumeDiskUse, ...] = ()
    needs_quotas: bool = False

    def find_volume(self, volume_id: str) -> VolumeDiskUse | None:
        """Return the measurement of a volume, or None if its size is unknown."""
        index = bisect_left(self.volumes, volume_id, key=lambda use: use.volume_id)
        if index < len(self.volumes) and self.volumes[index].volume_id == volume_id:
            return self.volumes[index]
        return None


def summarize_disk_use(users: Iterable[UserDiskUse], volumes: Iterable[VolumeDiskUse]) -> DiskUse:
    """Return a report of the largest users and volumes, from measurements in any order."""
    all_users = list(users)
    total_bytes = max(1, sum(use.used_bytes for use in all_users))
    total_inodes = max(1, sum(use.used_inodes for use in all_users))

    def rank(use: UserDiskUse) -> tuple[bool, float]:
        # Many empty files fill a disk as well as a few large ones.
        dominant_share = max(use.used_bytes / total_bytes, use.used_inodes / total_inodes)
        return use.is_over_share, dominant_share

    largest_users = heapq.nlargest(REPORTED_USERS_MAX, all_users, key=rank)
    largest_volumes = heapq.nlargest(REPORTED_VOLUMES_MAX, volumes, key=lambda use: use.used_bytes)
    largest_volumes.sort(key=lambda use: use.volume_id)
    return DiskUse(tuple(largest_users), tuple(largest_volumes))


def format_disk_use(users: Sequence[UserDiskUse]) -> str:
    """Describe the first few users, such as `ann has 90.0 MiB in 3 files`."""
    return ", ".join(
        f"{use.user or 'an unknown user or program'} has {format_mib(use.used_bytes)} "
        f"in {pluralize(use.used_inodes, 'file')}"
        for use in users[:NAMED_USERS_MAX]
    )


def find_hoarder(users: Iterable[UserDiskUse]) -> UserDiskUse | None:
    """Return the user with the most unfetched results, if anybody has some."""
    owners = (use for use in users if use.unfetched_bytes)
    return max(owners, key=lambda use: use.unfetched_bytes, default=None)


def advise_on_disk(agent_id: str, users: Iterable[UserDiskUse]) -> str:
    """Return how to make room on the disk of an agent."""
    remedy = DISK_USE_REMEDY.format(agent_id=agent_id)
    hoarder = find_hoarder(users)
    if hoarder is None:
        return remedy
    return f"{remedy}. {advise_on_results(hoarder.user, hoarder.unfetched_bytes)}"


def advise_on_results(user: str, size_bytes: int) -> str:
    """Return the sentence that names the owner of unfetched results, and what releases them."""
    owner = f" --owner {shlex.quote(user)}" if user else ""
    results = f"Unfetched results of {user}" if user else "Unfetched results"
    return (
        f"{results} take {format_mib(size_bytes)}; fetch them, or give up those of all finished"
        f" jobs: trimast job forget --older-than 0s{owner}"
    )
