"""Decides whether a file is missing from a store, or is only hidden by the cache of a mount.

No system call makes every file system forget a listing, a failed lookup or a size. But all of them
expire. So a reader believes that a file is missing once it has known of the file for longer than
the mount caches, by its own monotonic clock. See docs/decisions/0122-caches-and-mixed-inputs.md.
"""

import math
import os
import re
import time
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final

from trimast.model.units import duration_ms, duration_text
from trimast.process.mounts import find_mount
from trimast.stores.errors import InvalidSettings, Missing, NotVisibleYet, StoreError
from trimast.stores.result_store import FILE_SCHEME

CACHE_TIME_VARIABLE: Final = "TRIMAST_STORE_CACHE_TIME"
_UPLOAD_MARGIN_MS: Final = 60_000
"""The writer's mount may upload a file only after it was closed."""
_DEFAULT_CACHE_MS: Final = 300_000 + _UPLOAD_MARGIN_MS
"""By default, rclone caches a directory for five minutes."""
_RCLONE_OPTION: Final = re.compile(r"dir[-_]cache[-_]time[=\0]([^\0,]+)", re.IGNORECASE)
_NFS_DEFAULT_S: Final = 60
_NFS_MARGIN_S: Final = 10
_MISSES_MAX: Final = 10_000
_LOCAL_FILE_SYSTEMS: Final = frozenset(
    {
        *("bcachefs", "btrfs", "exfat", "ext2", "ext3", "ext4", "f2fs", "fuseblk", "ntfs3"),
        *("fuse.fuse-overlayfs", "overlay", "ramfs", "rootfs", "tmpfs", "vfat", "xfs", "zfs"),
    }
)


def find_cache_time_ms(url: str) -> int:
    """Return for how long this machine may not see what another one has written to a store.

    Raises:
        InvalidSettings: The variable is malformed.
    """
    if not url.startswith(FILE_SCHEME):
        return 0
    if configured := os.environ.get(CACHE_TIME_VARIABLE):
        try:
            return duration_ms(configured)
        except ValueError as error:
            raise InvalidSettings(f"{CACHE_TIME_VARIABLE}: {error}") from None
    mount = find_mount(Path(url.removeprefix(FILE_SCHEME)))
    if mount is None:
        return _DEFAULT_CACHE_MS
    if mount.kind in _LOCAL_FILE_SYSTEMS:
        return 0
    if mount.kind in ("nfs", "nfs4"):
        return _find_nfs_cache_time_ms(mount.options)
    if mount.kind == "fuse.rclone":
        return _find_rclone_cache_time_ms(mount.path, tuple(mount.options), int(time.monotonic()))
    return _DEFAULT_CACHE_MS


@lru_cache(16)
def _find_rclone_cache_time_ms(mount_point: str, options: tuple[str, ...], _second: int) -> int:
    """Return the default, or more if the process of this mount is visible and asks for more."""
    longest_ms = _DEFAULT_CACHE_MS
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        process = Path("/proc", pid)
        with suppress(OSError, ValueError):
            # The process of another user must not be able to postpone the report of a loss.
            if f"user_id={process.stat().st_uid}" not in options:
                continue
            if "rclone" not in (process / "comm").read_text():
                continue
            settings = os.fsdecode((process / "cmdline").read_bytes())
            if mount_point not in map(os.path.normpath, settings.split("\0")):
                continue
            with suppress(PermissionError):
                settings += os.fsdecode((process / "environ").read_bytes())
            if option := _RCLONE_OPTION.search(settings):
                longest_ms = max(longest_ms, duration_ms(option[1]) + _UPLOAD_MARGIN_MS)
    return longest_ms


def _find_nfs_cache_time_ms(options: list[str]) -> int:
    """Return the lifetime of attributes, which also bounds that of lookups; see nfs(5)."""
    limits_s = {"acdirmax": _NFS_DEFAULT_S, "acregmax": _NFS_DEFAULT_S}
    for option in options:
        name, _, value = option.partition("=")
        if name in limits_s:
            limits_s[name] = int(value)
    return (max(limits_s.values()) + _NFS_MARGIN_S) * 1000


def allow_for_cache(
    error: StoreError, url: str, subject: str, known_since_s: float = math.inf
) -> StoreError:
    """Return the error to report, which is NotVisibleYet while a cache can explain it. This blocks.

    Args:
        subject: What was written before this call, such as the prefix of an attempt. The process
            remembers when it first missed each subject.
        known_since_s: An earlier monotonic time at which the subject had been written, if any.
    """
    if not isinstance(error, Missing):
        return error
    try:
        cache_ms = find_cache_time_ms(url)
    except InvalidSettings as invalid:
        return invalid
    if not cache_ms:
        return error
    known_since_s = min(known_since_s, _record_first_miss(url, subject))
    limit = duration_text(cache_ms)
    if time.monotonic() < known_since_s + cache_ms / 1000:
        return NotVisibleYet(
            f"a file is not visible here yet; the cache of the mount can hide it for up to {limit}"
        )
    return type(error)(f"{error} (if the mount caches for over {limit}, set {CACHE_TIME_VARIABLE})")


@lru_cache(_MISSES_MAX)
def _record_first_miss(_url: str, _subject: str) -> float:
    """Return the time of the first call with these arguments. An eviction only prolongs a wait."""
    return time.monotonic()


def describe_listing_delay(url: str) -> str:
    """Return a clause for a message about what a listing lacks, or "". Raises InvalidSettings."""
    cache_ms = find_cache_time_ms(url)
    if not cache_ms:
        return ""
    return f" (the cache of the mount can hide new files for up to {duration_text(cache_ms)})"
