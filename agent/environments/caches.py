"""The directory of each user on this agent, which holds a cache and the built environments.

    USER.UID/
        dirty                       a marker: `cache/` may have data that is not yet on the disk
        cache/                      the XDG_CACHE_HOME of the user's tasks
        environments/DIGEST/        an environment
        environments/DIGEST.ready   a marker: its build has succeeded
        sandboxes/                  symlinks to sandboxes whose paths cannot be in PYTHONPATH

The user owns only `cache/` and `DIGEST/`, and so can replace none of these paths. A marker is a
symlink, which cannot be half written.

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

from trimast.agent.environments.activation import read_activation
from trimast.agent.sandbox.collector.trash import TRASH, empty_trash, remove_trees
from trimast.agent.sandbox.contents import MEASURED_ENTRIES_MAX
from trimast.agent.sandbox.fetcher.sandbox_tree import Owner
from trimast.agent.sandbox.sandboxes import PASSABLE, PRIVATE, owner_of
from trimast.model.ids import LaunchId
from trimast.process.clock import monotonic_ms
from trimast.process.durable_files import DISK_FULL_ERRNOS, sync_directory
from trimast.process.system_calls import sync_whole
from trimast.process.user_paths import access_as, open_directory

CACHE_VARIABLE: Final = "XDG_CACHE_HOME"
UV_CACHE: Final = "uv"
"""The entry of a cache in which uv keeps its downloads."""
_READY: Final = ".ready"
_DURABLE: Final = "durable"
"""Takes the place of the incarnation in the marker of an environment that has been synced."""


class UserCache:
    """The directory of one user. It is thread-safe. Methods that raise OSError block.

    Attributes:
        holders: The launches that use the cache, each with the digest of its environment or "".
        change_count: Grows whenever somebody begins or ceases to use the directory.
        used_ms: The monotonic time of the last use, or None if there was none since the start.
        is_overfull: What is in use exceeds the bound by far; see `CacheCollector`.
    """

    def __init__(self, path: Path, incarnation: str) -> None:
        self.path: Final = path
        self.home: Final = path / "cache"
        self.environments: Final = path / "environments"
        self.holders: Final[dict[LaunchId, str]] = {}
        self.change_count = 0
        self.used_ms: int | None = None
        self.is_overfull = False
        self._incarnation = incarnation
        self._dirty = path / "dirty"
        self._links = path / "sandboxes"
        self._is_marked_dirty = False
        self._reserved: set[str] = set()
        self._released_s: dict[str, float] = {}
        self._build_count = 0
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
            for directory in (self.path.parent, self.path, self.environments):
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
        if digest := self.holders.get(launch):
            # The event loop must not wait for the disk, so `_record_releases` writes this later.
            self._released_s[digest] = time.time()
        self.holders.pop(launch, None)

    def link_to(self, sandbox: Path) -> Path:
        """Return another path to a sandbox, which lasts as long as the sandbox. Raises OSError."""
        make_passable(self._links)
        link = self._links / os.urandom(8).hex()
        link.symlink_to(sandbox)
        return link

    # Building.

    def venv_of(self, digest: str) -> Path:
        return self.environments / digest / "venv"

    def is_ready(self, digest: str) -> bool:
        """Return whether an environment is complete, and its Python is still installed.

        This counts as a use of the environment. Raises OSError.
        """
        if not self._is_complete(digest):
            return False
        os.utime(self.environments / digest)
        return self._read_fingerprint(digest) == self._take_fingerprint(digest)

    @contextmanager
    def reserve(self, name: str) -> Iterator[Path]:
        """Yield a path among the environments. Afterwards it is garbage, unless it is ready."""
        self._reserved.add(name)
        try:
            yield self.environments / name
        finally:
            self._reserved.remove(name)
            self.change_count += 1

    def begin_build(self, digest: str, owner: Owner) -> None:
        """Give a reserved environment an empty directory. Raises OSError."""
        with self._lock:
            self._build_count += 1
            self._discard_environment(digest)
            make_passable(self.environments)
            make_private(self.environments / digest, owner)
        self.sweep()

    def finish_build(self, digest: str) -> None:
        """Mark an environment as complete. Raises OSError."""
        fingerprint = self._take_fingerprint(digest)
        with self._lock:
            _write_marker(self._marker_of(digest), f"{self._incarnation}/{fingerprint}")

    # Maintenance.

    def list_unused(self) -> list[Path]:
        """Return the environments and the entries of the cache that can go. Raises OSError."""
        paths = [self.environments / name for name in self._list_environments()]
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
                if name not in self._reserved and not self._is_complete(name):
                    self._discard_environment(name)
        with suppress(FileNotFoundError):
            for link in self._links.iterdir():
                if not link.exists():
                    link.unlink(missing_ok=True)
        empty_trash(self.path)

    def sync(self) -> None:
        """Let new environments, and the cache if it is idle, survive a reboot. Raises OSError."""
        with self._lock:
            build_count = self._build_count
            change_count = self.change_count
            cleans_cache = not self.is_active and _read_marker(self._dirty) == self._incarnation
            names = self._list_environments()
            unsynced = [name for name in names if self._read_state(name) == self._incarnation]
        if unsynced or (cleans_cache and self._list_home(1)):
            _sync_file_system(self.path)
        # Whatever has begun meanwhile may have written data that the sync has missed.
        with self._lock:
            if self._build_count == build_count:
                for digest in filter(self._is_complete, unsynced):
                    fingerprint = self._read_fingerprint(digest)
                    _write_marker(self._marker_of(digest), f"{_DURABLE}/{fingerprint}")
            if cleans_cache and self.change_count == change_count:
                self._is_marked_dirty = False
                self._dirty.unlink(missing_ok=True)

    def _record_releases(self) -> None:
        """Set the mtime of released environments, which eviction takes for their last use."""
        with self._lock:
            while self._released_s:
                digest, released_s = self._released_s.popitem()
                with suppress(FileNotFoundError):  # Its build has failed.
                    os.utime(self.environments / digest, (released_s, released_s))

    def _is_needed(self, path: Path) -> bool:
        if path.parent == self.environments:
            return path.name in self._reserved or path.name in list(self.holders.values())
        return path.name == UV_CACHE and bool(self._reserved)

    def _list_home(self, limit: int) -> list[Path]:
        with os.scandir(self.home) as entries:
            return [Path(entry) for entry in islice(entries, limit)]

    def _list_environments(self) -> list[str]:
        with os.scandir(self.environments) as entries:
            return [entry.name for entry in entries if not entry.is_symlink()]

    def _marker_of(self, digest: str) -> Path:
        return self.environments / f"{digest}{_READY}"

    def _read_state(self, digest: str) -> str:
        return _read_marker(self._marker_of(digest)).partition("/")[0]

    def _is_complete(self, digest: str) -> bool:
        is_trusted = self._read_state(digest) in {_DURABLE, self._incarnation}
        return is_trusted and (self.environments / digest).is_dir()

    def _read_fingerprint(self, digest: str) -> str:
        return _read_marker(self._marker_of(digest)).partition("/")[2]

    def _take_fingerprint(self, digest: str) -> str:
        """Return a string that changes if an environment is moved, or its Python is replaced."""
        venv = self.venv_of(digest)
        interpreter = ""
        directory = venv.parent.lstat()
        # The user chooses where the link leads, and must not learn what root would find there.
        with suppress(OSError, RuntimeError), access_as(directory.st_uid, directory.st_gid):
            interpreter = (venv / "bin" / "python").resolve(strict=True).name
        return str(crc32(os.fsencode(f"{venv}:{interpreter}")))

    def _discard_unsynced_cache(self) -> None:
        if _read_marker(self._dirty) not in {"", self._incarnation}:
            self._move_to_trash(self.home)

    def _discard_environment(self, name: str) -> None:
        with suppress(FileNotFoundError):
            self._marker_of(name).unlink()
            # Otherwise the marker could return after a power cut, and mark a later build as ready.
            sync_directory(self.environments)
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
        self._caches: dict[str, UserCache] = {}
        self._by_launch: dict[LaunchId, UserCache] = {}

    def __iter__(self) -> Iterator[UserCache]:
        return iter(list(self._caches.values()))

    def open(self) -> None:
        """Find the directories from before a restart. Raises OSError."""
        for environments in self.root.glob("*/environments"):
            path = environments.parent
            self._caches[path.name] = UserCache(path, self._incarnation)

    def acquire(self, launch: LaunchId, user: str, owner: Owner, digest: str = "") -> UserCache:
        """Return the cache for a launch, which must be released even after an OSError. This blocks.

        Args:
            user: The cluster user, or "".
            owner: The Unix user of the task.
            digest: The environment that must not be evicted, or "".
        """
        name = _name_directory(user, owner[0])
        cache = self._caches.get(name)
        if cache is None:
            cache = self._caches.setdefault(name, UserCache(self.root / name, self._incarnation))
        self._by_launch[launch] = cache
        cache.acquire(launch, digest, owner)
        return cache

    def keep(self, launch: LaunchId, sandbox: Path) -> None:
        """Note what a task from before a restart uses. Call this before anything is evicted."""
        with suppress(OSError):  # The task has never got its sandbox.
            cache = self._caches.get(_name_directory(owner_of(sandbox), sandbox.lstat().st_uid))
            if cache is not None:
                activation = read_activation(sandbox)
                cache.holders[launch] = "" if activation is None else activation.digest
                self._by_launch[launch] = cache

    def cache_of(self, launch: LaunchId) -> UserCache:
        return self._by_launch[launch]

    def find_excess(self, launch: LaunchId) -> tuple[Path, ...]:
        """Return the environment of a task if it counts toward the task's own disk limit.

        A task can write to its environment, which is never evicted while the task runs.
        """
        cache = self._by_launch.get(launch)
        if cache is None or not cache.is_overfull or not cache.holders.get(launch):
            return ()
        return (cache.environments / cache.holders[launch],)

    def release(self, launch: LaunchId) -> None:
        cache = self._by_launch.pop(launch, None)
        if cache is not None:
            cache.release(launch)


def make_passable(directory: Path) -> None:
    """Provide a directory that users can only traverse, whatever the umask. Raises OSError."""
    directory.mkdir(PASSABLE, exist_ok=True)
    directory.chmod(PASSABLE)


def make_private(directory: Path, owner: Owner) -> None:
    """Provide a directory of a user, in a directory of the agent. Raises OSError."""
    directory.mkdir(PRIVATE, exist_ok=True)
    directory.chmod(PRIVATE)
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
