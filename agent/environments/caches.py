"""The directory of each user on this agent, which holds a cache and the built environments.

    USER.UID/
        dirty                       a marker: the caches may have data that is not yet on the disk
        cache/                      the XDG_CACHE_HOME of the user's tasks
        builds/downloads/           the cache of the user's builds
        builds/downloads.ready      a marker: its fingerprint after the last build
        environments/NAME/          an environment, named by its digest and a random suffix
        environments/NAME.ready     a marker: its build has succeeded, and left this fingerprint
        sandboxes/                  symlinks to sandboxes whose paths cannot be in PYTHONPATH

The user owns only `cache/`, `downloads/` and `NAME/`, and so can replace none of these paths. A
marker is a symlink, which cannot be half written. What no longer has its fingerprint is not used
again; see docs/decisions/0139-tasks-cannot-change-environments.md.

Neither uv nor a model hub syncs its files, so a power cut may leave them truncated under their
final names. Markers therefore name the incarnation of the agent, which changes with each boot, and
what an earlier incarnation has not synced is discarded.
"""

import os
import stat
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote
from zlib import crc32

import structlog

from trimast.agent.environments.activation import read_activation
from trimast.agent.environments.fingerprints import Fingerprints, take_fingerprint
from trimast.agent.sandbox.contents import MEASURED_ENTRIES_MAX
from trimast.agent.sandbox.fetcher.sandbox_tree import Owner
from trimast.agent.sandbox.sandboxes import PASSABLE, PRIVATE, owner_of
from trimast.agent.sandbox.trash import TRASH, empty_trash, remove_trees
from trimast.model.ids import LaunchId
from trimast.process.clock import monotonic_ms
from trimast.process.durable_files import DISK_FULL_ERRNOS, sync_directory
from trimast.process.system_calls import sync_whole
from trimast.process.tree_walk import TreeTooLarge
from trimast.process.user_paths import access_as, open_directory

log = structlog.get_logger()

CACHE_VARIABLE: Final = "XDG_CACHE_HOME"
_READY: Final = ".ready"
_DURABLE: Final = "durable"
"""Takes the place of the incarnation in the marker of an environment that has been synced."""


class UserCache:
    """The directory of one user. It is thread-safe. Methods that raise OSError block.

    Attributes:
        holders: The launches that use the cache, each with the name of its environment or "".
            Until `claim` has succeeded, the digest stands for the name.
        change_count: Grows whenever somebody begins or ceases to use the directory.
        used_ms: The monotonic time of the last use, or None if there was none since the start.
        is_overfull: What is in use exceeds the bound by far; see `CacheCollector`.
    """

    def __init__(self, path: Path, incarnation: str, fingerprints: Fingerprints) -> None:
        self.path: Final = path
        self.home: Final = path / "cache"
        self.environments: Final = path / "environments"
        self.builds: Final = path / "builds"
        self.downloads: Final = self.builds / "downloads"
        self.holders: Final[dict[LaunchId, str]] = {}
        self.change_count = 0
        self.used_ms: int | None = None
        self.is_overfull = False
        self._incarnation = incarnation
        self._fingerprints = fingerprints
        self._downloads_marker = self.downloads.with_suffix(_READY)
        self._dirty = path / "dirty"
        self._links = path / "sandboxes"
        self._is_marked_dirty = False
        self._reserved: set[str] = set()
        self._released_s: dict[str, float] = {}
        self._holders_lock = threading.Lock()
        # No launch can begin to use what is being evicted. The event loop never takes this lock.
        self._lock = threading.Lock()

    @property
    def owner(self) -> tuple[str, int]:
        """The cluster user or "", and the uid. A directory with a foreign name is root's."""
        name, _, uid = self.path.name.rpartition(".")
        if not uid.isdecimal():
            return "", 0
        user = "" if name == "_" else unquote(name)
        return user, int(uid)

    @property
    def is_active(self) -> bool:
        return bool(self.holders or self._reserved)

    def acquire(self, launch: LaunchId, digest: str, owner: Owner) -> None:
        """Make the cache usable, and keep an environment until `release`. Raises OSError."""
        with self._lock:
            self.holders[launch] = digest
            self.change_count += 1
            if self._is_marked_dirty and os.path.isdir(self.home):
                return
            for directory in (self.path.parent, self.path, self.environments, self.builds):
                make_passable(directory)
            (self.path / TRASH).mkdir(PRIVATE, exist_ok=True)
            self._discard_unsynced_cache()
            make_private(self.home, owner)
            _write_marker(self._dirty, self._incarnation)
            sync_directory(self.path)
            self._is_marked_dirty = True

    def release(self, launch: LaunchId) -> None:
        self.used_ms = monotonic_ms()
        self.change_count += 1
        if name := self.holders.get(launch):
            # The event loop must not wait for the disk, so `_record_releases` writes this later.
            self._released_s[name] = time.time()
        with self._holders_lock:
            self.holders.pop(launch, None)

    def link_to(self, sandbox: Path) -> Path:
        """Return another path to a sandbox, which lasts as long as the sandbox. Raises OSError."""
        make_passable(self._links)
        link = self._links / os.urandom(8).hex()
        link.symlink_to(sandbox)
        return link

    # Building.

    def venv_of(self, name: str) -> Path:
        return self.environments / name / "venv"

    def find_ready(self, digest: str) -> str | None:
        """Return the name of an environment that is as its build has left it, if there is one.

        This counts as a use of the environment. Raises OSError.
        """
        for name in self._list_environments():
            if _digest_of(name) != digest or not self._is_complete(name):
                continue
            if self._is_unchanged(name):
                self._record_use(name, time.time())
                return name
            log.warning("environment_changed", path=str(self.environments / name))
            with self._lock:
                self._remove_marker(name)  # A sweep deletes the files after their last task.
        return None

    def claim(self, launch: LaunchId, digest: str) -> str | None:
        """Return the result of `find_ready`, and keep it for a launch. Raises OSError."""
        name = self.find_ready(digest)
        with self._lock:
            if name is None or not self._is_complete(name):
                return None
            with self._holders_lock:
                if launch in self.holders:  # A cancelled launch is released without waiting.
                    self.holders[launch] = name
        return name

    @contextmanager
    def reserve(self, name: str) -> Iterator[Path]:
        """Yield a path among the environments. Afterwards it is garbage, unless it is ready."""
        self._reserved.add(name)
        try:
            yield self.environments / name
        finally:
            self._reserved.remove(name)
            self.change_count += 1

    def begin_build(self, name: str, owner: Owner) -> None:
        """Give a reserved environment a directory, and unchanged downloads. Raises OSError."""
        are_downloads_intact = False
        with suppress(OSError):
            fingerprint = take_fingerprint(self.downloads)
            are_downloads_intact = fingerprint == _read_marker(self._downloads_marker)
        with self._lock:
            if not are_downloads_intact:
                self._move_to_trash(self.downloads)
            for directory in (self.environments / name, self.downloads):
                make_passable(directory.parent)
                make_private(directory, owner)
        self.sweep()

    def record_downloads(self) -> None:
        """Let the next build use the downloads as they are now. This blocks."""
        with suppress(OSError):  # The next build then downloads its packages again.
            _write_marker(self._downloads_marker, take_fingerprint(self.downloads))

    def finish_build(self, name: str) -> None:
        """Mark an environment as complete. Raises OSError."""
        fingerprint = self._take_fingerprint(name)
        with self._lock:
            _write_marker(self._marker_of(name), f"{self._incarnation}/{fingerprint}")

    # Maintenance.

    def last_use_of(self, name: str) -> float:
        """Return the Unix time at which an environment was last used, or 0. Raises OSError."""
        try:
            return self._marker_of(name).lstat().st_mtime
        except FileNotFoundError:
            return 0.0

    def list_unused(self) -> list[Path]:
        """Return the environments and the entries of the cache that can go. Raises OSError."""
        paths = [self.environments / name for name in self._list_environments()]
        if self.downloads.exists():
            paths.append(self.downloads)
        with suppress(FileNotFoundError):
            paths += self._list_home(MEASURED_ENTRIES_MAX)
        unused = [path for path in paths if not self._is_needed(path)]
        self._record_releases()  # A task may have finished since the last sweep.
        return unused

    def evict(self, path: Path, *, only_if_idle: bool) -> bool:
        """Move a path from `list_unused` to the trash. Return False if it is needed by now.

        Args:
            only_if_idle: Keep an entry of the cache while the user has any task.

        Raises OSError.
        """
        with self._lock:
            if self._is_needed(path):
                return False
            if path.parent == self.environments:
                self._discard_environment(path.name)
            elif only_if_idle and self.is_active:
                return False
            else:
                self._move_to_trash(path)
            return True

    def sweep(self) -> None:
        """Delete the trash, and what tasks, builds and power cuts have left. Raises OSError."""
        self._record_releases()
        with self._lock:
            self._discard_unsynced_cache()
            for name in self._list_environments():
                if not self._is_complete(name) and not self._is_needed(self.environments / name):
                    self._discard_environment(name)
        with suppress(FileNotFoundError):
            for link in self._links.iterdir():
                if not link.exists():
                    link.unlink(missing_ok=True)
        empty_trash(self.path)

    def delete(self, change_count: int) -> None:
        """Delete the directory, unless it was used since it had this count. Raises OSError."""
        # Entries go through the trash, so that a crash leaves none of them partial.
        for path in self.list_unused():
            self.evict(path, only_if_idle=True)
        self.sweep()
        with self._lock:
            if not self.is_active and self.change_count == change_count:
                remove_trees([str(self.path)])

    def sync(self) -> None:
        """Let new environments, and the cache if it is idle, survive a reboot. Raises OSError."""
        with self._lock:
            change_count = self.change_count
            cleans_cache = not self.is_active and _read_marker(self._dirty) == self._incarnation
            names = self._list_environments()
            unsynced = [name for name in names if self._read_state(name) == self._incarnation]
        if unsynced or (cleans_cache and (self._list_home(1) or self.downloads.exists())):
            _sync_file_system(self.path)
        # Whatever has begun meanwhile may have written data that the sync has missed.
        with self._lock:
            for name in filter(self._is_complete, unsynced):
                used_s = self.last_use_of(name)
                _write_marker(self._marker_of(name), f"{_DURABLE}/{self._read_fingerprint(name)}")
                self._record_use(name, used_s)
            if cleans_cache and self.change_count == change_count:
                self._is_marked_dirty = False
                self._dirty.unlink(missing_ok=True)

    def _record_releases(self) -> None:
        with self._lock:
            while self._released_s:
                self._record_use(*self._released_s.popitem())

    def _record_use(self, name: str, used_s: float) -> None:
        # Touching the directory itself would wake its watch, and cost the next start a walk.
        with suppress(FileNotFoundError):  # Its build has failed, or it was changed.
            os.utime(self._marker_of(name), (used_s, used_s), follow_symlinks=False)

    def _is_needed(self, path: Path) -> bool:
        if path.parent != self.environments:
            return path == self.downloads and bool(self._reserved)
        held = list(self.holders.values())
        if path.name in self._reserved or path.name in held:
            return True
        return _digest_of(path.name) in held and self._is_complete(path.name)

    def _list_home(self, limit: int) -> list[Path]:
        with os.scandir(self.home) as entries:
            return [Path(entry) for entry in islice(entries, limit)]

    def _list_environments(self) -> list[str]:
        with os.scandir(self.environments) as entries:
            return [entry.name for entry in entries if not entry.is_symlink()]

    def _marker_of(self, name: str) -> Path:
        return self.environments / f"{name}{_READY}"

    def _read_state(self, name: str) -> str:
        return _read_marker(self._marker_of(name)).partition("/")[0]

    def _is_complete(self, name: str) -> bool:
        is_trusted = self._read_state(name) in {_DURABLE, self._incarnation}
        return is_trusted and (self.environments / name).is_dir()

    def _read_fingerprint(self, name: str) -> str:
        return _read_marker(self._marker_of(name)).partition("/")[2]

    def _is_unchanged(self, name: str) -> bool:
        try:
            return self._read_fingerprint(name) == self._take_fingerprint(name)
        except FileNotFoundError, PermissionError, TreeTooLarge:
            return False

    def _take_fingerprint(self, name: str) -> str:
        """Return a string that changes with the files, the path or the Python of an environment."""
        venv = self.venv_of(name)
        interpreter = ""
        directory = venv.parent.lstat()
        # The user chooses where the link leads, and must not learn what root would find there.
        with suppress(OSError, RuntimeError), access_as(directory.st_uid, directory.st_gid):
            interpreter = (venv / "bin" / "python").resolve(strict=True).name
        location = crc32(os.fsencode(f"{venv}:{interpreter}"))
        return f"{location}.{self._fingerprints.take(venv.parent)}"

    def _discard_unsynced_cache(self) -> None:
        if _read_marker(self._dirty) not in {"", self._incarnation}:
            self._move_to_trash(self.home)
            self._move_to_trash(self.downloads)

    def _remove_marker(self, name: str) -> None:
        # If it returns after a power cut, its fingerprint still matches only intact files.
        self._marker_of(name).unlink(missing_ok=True)

    def _discard_environment(self, name: str) -> None:
        self._remove_marker(name)
        self._move_to_trash(self.environments / name)

    def _move_to_trash(self, path: Path) -> None:
        if not os.path.lexists(path):
            return
        if not stat.S_ISDIR(path.lstat().st_mode):
            path.unlink()
            return
        trash = self.path / TRASH
        try:
            trash.mkdir(PRIVATE, exist_ok=True)
            # Only root can move a directory that is not writable. Any other agent has the uid of
            # its tasks, so they would gain nothing by replacing the path with a symlink.
            if os.geteuid() != 0:
                path.chmod(PRIVATE)
            path.rename(trash / os.urandom(8).hex())
        except OSError as error:
            if error.errno in DISK_FULL_ERRNOS:  # There is no room even for another name.
                remove_trees([str(path)])
            if os.path.lexists(path):
                raise


class UserCaches:
    """The directories of all users, and the launches that use them.

    Args:
        incarnation: Changes whenever the machine may have lost data that was not synced.
    """

    def __init__(self, root: Path, incarnation: str) -> None:
        self.root: Final = root
        self._incarnation = incarnation
        self._fingerprints = Fingerprints()
        self._caches: dict[str, UserCache] = {}
        self._by_launch: dict[LaunchId, UserCache] = {}
        self._lock = threading.Lock()
        """Keeps `forget` from dropping a cache that a launch has just found."""

    def __iter__(self) -> Iterator[UserCache]:
        return iter(list(self._caches.values()))

    def open(self) -> None:
        """Find the directories from before a restart. Raises OSError."""
        for environments in self.root.glob("*/environments"):
            path = environments.parent
            self._caches[path.name] = UserCache(path, self._incarnation, self._fingerprints)

    def acquire(self, launch: LaunchId, user: str, owner: Owner, digest: str = "") -> UserCache:
        """Return the cache for a launch, which must be released even after an OSError. This blocks.

        Args:
            user: The cluster user, or "".
            owner: The Unix user of the task.
            digest: The environment that must not be evicted, or "".
        """
        name = _name_directory(user, owner[0])
        with self._lock:
            cache = self._caches.get(name)
            if cache is None:
                cache = UserCache(self.root / name, self._incarnation, self._fingerprints)
                self._caches[name] = cache
            self._by_launch[launch] = cache
        cache.acquire(launch, digest, owner)
        return cache

    def forget(self, cache: UserCache) -> bool:
        """Drop a cache that has no directory and no launch; return whether it did. This blocks."""
        with self._lock:
            if cache in list(self._by_launch.values()) or cache.path.exists():
                return False
            del self._caches[cache.path.name]
            return True

    def keep(self, launch: LaunchId, sandbox: Path) -> None:
        """Note what a task from before a restart uses. Call this before anything is evicted."""
        with suppress(OSError):  # The task has never got its sandbox.
            cache = self._caches.get(_name_directory(owner_of(sandbox), sandbox.lstat().st_uid))
            if cache is not None:
                activation = read_activation(sandbox)
                cache.holders[launch] = "" if activation is None else activation.name
                self._by_launch[launch] = cache

    def cache_of(self, launch: LaunchId) -> UserCache:
        return self._by_launch[launch]

    def find_excess(self, launch: LaunchId) -> tuple[Path, ...]:
        """Return the environment of a task if it counts toward the task's own disk limit.

        An environment is never evicted while its task runs, and not every agent can stop writes.
        """
        cache = self._by_launch.get(launch)
        if cache is None or not cache.is_overfull or not cache.holders.get(launch):
            return ()
        return (cache.environments / cache.holders[launch],)

    def release(self, launch: LaunchId) -> None:
        cache = self._by_launch.pop(launch, None)
        if cache is not None:
            cache.release(launch)


def name_environment(digest: str) -> str:
    """Return the name for a new build. Tasks may still run in the result of an earlier one."""
    return f"{digest}-{os.urandom(4).hex()}"


def _digest_of(name: str) -> str:
    return name.partition("-")[0]


def make_passable(directory: Path) -> None:
    """Provide a directory that users can only traverse, whatever the umask. Raises OSError."""
    directory.mkdir(PASSABLE, exist_ok=True)
    directory.chmod(PASSABLE)


def make_private(directory: Path, owner: Owner) -> None:
    """Provide a directory of a user, in a directory of the agent. Raises OSError."""
    directory.mkdir(PRIVATE, exist_ok=True)
    info = directory.stat()
    # Both calls change the file time, which the search for failed writes takes for a task's write.
    if stat.S_IMODE(info.st_mode) != PRIVATE:
        directory.chmod(PRIVATE)
    if (info.st_uid, info.st_gid) != owner:
        os.chown(directory, *owner)


def _name_directory(user: str, uid: int) -> str:
    return f"{quote(user, safe='') or '_'}.{uid}"


def _read_marker(path: Path) -> str:
    try:
        return os.readlink(path)
    except FileNotFoundError:
        return ""


def _write_marker(path: Path, value: str) -> None:
    draft = path.with_name("marker.new")
    draft.unlink(missing_ok=True)
    draft.symlink_to(value)
    draft.replace(path)


def _sync_file_system(path: Path) -> None:
    directory = open_directory(path)
    try:
        sync_whole(directory)
    finally:
        os.close(directory)
