"""Removes the cgroups that a killed launcher leaves behind when no other launcher follows."""

import os
from glob import glob


def leftover_cgroups(root: str) -> list[str]:
    """Return the names of the cgroups below `root`, and the name of `root` itself."""
    places = glob(f"/sys/fs/cgroup/**/{root}/**/", recursive=True)
    return sorted({os.path.basename(place.rstrip("/")) for place in places})


def remove_left_groups(root: str) -> None:
    """Remove the cgroups of `root`, and the parent of all agents' cgroups if it is empty."""
    places = sorted(glob(f"/sys/fs/cgroup/**/{root}/**/", recursive=True), reverse=True)
    parents = glob(f"/sys/fs/cgroup/**/{os.path.dirname(root)}/", recursive=True)
    for place in [*places, *parents]:
        try:
            os.rmdir(place)
        except OSError:
            continue
