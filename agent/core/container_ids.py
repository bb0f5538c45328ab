"""The names of launches: container ids for Mesos tools and run directories, and cgroups."""

import hashlib
from zlib import crc32

from trimast.agent.launcher.json_codec import encode
from trimast.model.ids import LaunchId, TaskKey

_DIGITS_MAX = 20


def container_id(key: TaskKey, fence: int) -> str:
    """Return an id that is unique in the cluster, even among tasks that share a fence."""
    return f"{fence}-{crc32(f'{key.framework_id}/{key.task_id}'.encode()):08x}"


def fence_of(name: str, key: TaskKey) -> int | None:
    """Return the fence in a container id or run directory name of this task, or None."""
    digits = name.partition("-")[0]
    if not (digits.isascii() and digits.isdecimal() and len(digits) <= _DIGITS_MAX):
        return None
    fence = int(digits)
    if name not in {digits, container_id(key, fence)}:
        return None
    return fence


def cgroup_name(launch: LaunchId) -> str:
    """Return a task's cgroup name: a digest, since ids may be too long or invalid as file names."""
    return f"task-{hashlib.sha256(encode(launch)).hexdigest()[:32]}"
