"""Notices changes to a directory tree without reading its files.

Like the index of Git, a fingerprint relies on the ctime, which every change to a file advances and
no program can set. Like Git's fsmonitor, inotify saves the walk while nothing has happened.
"""

import hashlib
import os
import select
import threading
from collections import OrderedDict
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.process.system_calls import inotify_init, watch_for_changes
from trimast.process.tree_walk import TreeEntry, walk_tree

WATCHED_TREES_MAX: Final = 16
WATCHED_DIRECTORIES_MAX: Final = 10_000
"""The limit for one tree. All programs of the agent's Unix user share a budget of watches."""
_BYTECODE: Final = "__pycache__"


class _Watch:
    """Watches directories. If the kernel refuses any of them, the watch is never quiet."""

    def __init__(self) -> None:
        self._events: int | None = None
        self._directory_count = 0
        with suppress(OSError):
            self._events = inotify_init()

    def __del__(self) -> None:
        self._close()  # Another thread may still poll a watch that has been dropped.

    def add(self, directory: Path) -> None:
        self._directory_count += 1
        if self._directory_count > WATCHED_DIRECTORIES_MAX:
            self._close()
        if self._events is None:
            return
        try:
            watch_for_changes(self._events, directory)
        except OSError:
            self._close()

    def is_quiet(self) -> bool:
        if self._events is None:
            return False
        poller = select.poll()
        poller.register(self._events, select.POLLIN)
        return not poller.poll(0)

    def _close(self) -> None:
        if self._events is not None:
            os.close(self._events)
            self._events = None


class Fingerprints:
    """The fingerprints of the most recently used trees. It is thread-safe."""

    def __init__(self) -> None:
        self._known = OrderedDict[Path, tuple[str, _Watch]]()
        self._lock = threading.Lock()

    def take(self, root: Path) -> str:
        """Return the result of `take_fingerprint`, if possible without a walk. Raises OSError."""
        with self._lock:
            fingerprint, watch = self._known.get(root, ("", None))
        if watch is None or not watch.is_quiet():
            watch = _Watch()
            fingerprint = take_fingerprint(root, watch)
        with self._lock:
            self._known[root] = (fingerprint, watch)
            self._known.move_to_end(root)
            if len(self._known) > WATCHED_TREES_MAX:
                self._known.popitem(last=False)
        return fingerprint


def take_fingerprint(root: Path, watch: _Watch | None = None) -> str:
    """Return a string that changes with any name, content, mode or owner in a tree.

    This blocks, and raises OSError.
    """

    def enter(path: str) -> bool:
        # A directory is watched before it is read, so no change falls between the two.
        if watch is not None:
            watch.add(root / path)
        return True

    enter("")
    # The order of a directory's entries is arbitrary, and does not affect XOR.
    fingerprint = root.lstat().st_mode
    for entry in walk_tree(root, enters=enter):
        if not _is_derived(entry):
            fingerprint ^= _hash_entry(entry)
    return f"{fingerprint:x}"


def _is_derived(entry: TreeEntry) -> bool:
    """Return whether this is a cache that mere use creates, as with Numba, pytest or `python -O`.

    Ordinary bytecode is none, because the build has compiled it.
    """
    if entry.is_directory:
        return entry.name == _BYTECODE
    if not entry.path.endswith(f"/{_BYTECODE}/{entry.name}"):
        return False
    _module, _, suffix = entry.name.partition(".")
    return not suffix.endswith(".pyc") or suffix.count(".") > 1


def _hash_entry(entry: TreeEntry) -> int:
    info = entry.info
    facts = f"{entry.path}\0{info.st_mode}:{info.st_uid}"
    if not entry.is_directory:  # A temporary file changes the ctime of its directory.
        facts += f":{info.st_size}:{info.st_ctime_ns}"
    return int.from_bytes(hashlib.blake2b(os.fsencode(facts), digest_size=8).digest())
