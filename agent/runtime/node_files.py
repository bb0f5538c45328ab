"""Lets the sandboxes of a job with `nodes` stand in for a shared directory.

The first node is the peer of all others. Each node knows its own files by their inodes and change
times, which no program can preserve, and remembers for each peer what has changed since the two
last agreed. All functions block. Files are read and written with the rights of the task's user.
A placeholder is never opened for reading, since that would fail its task.
"""

import errno
import os
import shutil
import stat
import threading
import zlib
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from msgspec import Struct, msgpack

from trimast.agent.sandbox.contents import CACHE, TMP, Contents, FileKind, wait_for_next_tick
from trimast.model.jobs.placeholder_files import is_placeholder
from trimast.model.jobs.sandbox_paths import is_output_name
from trimast.process.durable_files import write_all
from trimast.process.tree_walk import TreeEntry, TreeTooLarge, walk_tree
from trimast.process.user_paths import access_as, open_beneath, parts_of

STATE: Final = ".trimast-node"
"""The directory of `node.sh` in a sandbox."""
FILES_MAX: Final = 1_000_000
UNSENT_MAX: Final = 5_000_000
"""The most changes that a node remembers for all of its peers together."""
BLOCK_BYTES: Final = 1024 * 1024
_BYTECODE: Final = "__pycache__"
_LENGTH_BYTES: Final = 4
_PERMISSIONS: Final = 0o777
_PARENT: Final = os.O_PATH | os.O_DIRECTORY
_ABSENT_ERRNOS: Final = {errno.ENOENT, errno.ENOTDIR, errno.ELOOP}


class ExchangeFailed(Exception):
    """The nodes do not have the same files any more. The message is for the user."""


class _Version(Struct, gc=False):
    """One state of a file on this node. A directory has only a mode.

    Attributes:
        checksum: The CRC-32 of the contents, if they have been sent or received.
        is_initial: Whether the node had it before the command started.
    """

    stamp: tuple[int, int, int, int]
    checksum: int | None = None
    is_initial: bool = False

    @property
    def mode(self) -> int:
        return self.stamp[0]

    @property
    def inode(self) -> int:
        return self.stamp[1]

    @property
    def size(self) -> int:
        return self.stamp[2]


class _Change(Struct, array_like=True):
    """A frame of a transfer. The last one has no path, and its data is the sender's error.

    Attributes:
        mode: The type and the permissions, or 0 for a removal.
        data: A block of a file, or the target of a link.
        is_new_inode: Whether the file was created or replaced, rather than written to.
        has_more: Whether the next frame continues this file.
    """

    path: bytes = b""
    mode: int = 0
    data: bytes = b""
    mtime_ns: int = 0
    is_new_inode: bool = True
    has_more: bool = False

    def encode(self) -> bytes:
        frame = msgpack.encode(self)
        return len(frame).to_bytes(_LENGTH_BYTES) + frame


def _stamp_of(info: os.stat_result) -> tuple[int, int, int, int] | None:
    """Return what tells the versions of a file apart, or None for a socket or a pipe."""
    mode = info.st_mode
    if stat.S_ISREG(mode) or stat.S_ISLNK(mode):
        return mode, info.st_ino, info.st_size, info.st_ctime_ns
    return (mode, 0, 0, 0) if stat.S_ISDIR(mode) else None


class NodeFiles:
    """The shared files of one sandbox. Threads may use it at once, but only one for each peer.

    Args:
        own_paths: Further paths that belong to this node, such as its checkpoint.

    Attributes:
        lock: It guards the attributes below.
        versions: The files as they were last seen.
        unsent: For each peer, the changed paths with the version that it has, or None for none.
    """

    def __init__(self, sandbox: Path, peers: Iterable[int], own_paths: Collection[str]) -> None:
        info = os.lstat(sandbox)
        self._sandbox = sandbox
        self._owner = (info.st_uid, info.st_gid)
        self._own_paths = {TMP, CACHE, *own_paths}
        self.lock = threading.Lock()
        self.versions: dict[str, _Version] = {}
        self.unsent: dict[int, dict[str, _Version | None]] = {peer: {} for peer in peers}

    def begin(self, *, is_first: bool) -> None:
        """Record the initial files. Only input is on all nodes, unlike resumed results."""
        contents = Contents.load(self._sandbox)
        newest_ns = 0
        for _, _, path, info in self._walk():
            stamp = _stamp_of(info)
            if stamp is None or not self.is_shared(path):
                continue
            self.versions[path] = _Version(stamp, is_initial=True)
            newest_ns = max(newest_ns, info.st_ctime_ns)
            is_written = stat.S_ISREG(info.st_mode) and is_first
            if is_written and contents.kind_of(path, info) is not FileKind.INPUT:
                for unsent in self.unsent.values():
                    unsent |= dict.fromkeys([path, *map(str, Path(path).parents[:-1])])
        wait_for_next_tick(newest_ns)

    def scan(self) -> None:
        """Find the changes since the last scan. Raises OSError."""
        newest_ns = 0
        with self.lock:
            missing = dict(self.versions)
            for _, _, path, info in self._walk():
                known = missing.pop(path, None)
                file_stamp = (info.st_mode, info.st_ino, info.st_size, info.st_ctime_ns)
                if known is not None and known.stamp == file_stamp:
                    continue  # Each step examines every file, so this case must be fast.
                stamp = _stamp_of(info) if self.is_shared(path) else None
                if stamp != (known and known.stamp):
                    self.record(path, None if stamp is None else _Version(stamp))
                    newest_ns = max(newest_ns, info.st_ctime_ns)
            for path in missing:
                self.record(path, None)
            if sum(map(len, self.unsent.values())) > UNSENT_MAX:
                raise TreeTooLarge(f"the nodes lack more than {UNSENT_MAX:,} files together")
        wait_for_next_tick(newest_ns)

    def _walk(self) -> Iterator[TreeEntry]:
        return walk_tree(self._sandbox, enters=self.is_shared, entries_max=FILES_MAX)

    def is_shared(self, path: str) -> bool:
        """Return whether all nodes have a path, if they have its parent."""
        if path in self._own_paths or path.endswith(_BYTECODE):
            return False
        return "/" in path or not (path.startswith(".trimast") or is_output_name(path))

    def record(self, path: str, version: _Version | None, source: int | None = None) -> None:
        """Record a change, which all peers but its source lack."""
        before = self.versions.pop(path, None)
        if version is not None:
            self.versions[path] = version
        for peer, unsent in self.unsent.items():
            if peer == source:
                unsent.pop(path, None)
            else:
                unsent.setdefault(path, before)

    @contextmanager
    def open_parent(self, path: str) -> Iterator[tuple[int, str]]:
        """Yield the directory and the name of a path, with the user's rights. Raises OSError."""
        directory, _, name = path.rpartition("/")
        with ExitStack() as stack:
            root = _closing(stack, os.open(self._sandbox, _PARENT | os.O_CLOEXEC))
            stack.enter_context(access_as(*self._owner))
            yield _closing(stack, open_beneath(root, directory, _PARENT)), name

    def open(self, path: str, flags: int) -> int:
        with self.open_parent(path) as (parent, name):
            return open_beneath(parent, name, flags, 0o600)

    def pack(self, peer: int) -> Iterator[bytes]:
        """Yield the changes that a peer lacks since the last scan, for its `Receiver`."""
        block = bytearray()
        error = ""
        try:
            for change in self._list_changes(peer):
                block += change.encode()
                if len(block) >= BLOCK_BYTES:
                    yield bytes(block)
                    block.clear()
        except ExchangeFailed as failure:
            error = str(failure)
        yield bytes(block) + _Change(data=os.fsencode(error)).encode()

    def _list_changes(self, peer: int) -> Iterator[_Change]:
        with self.lock:
            unsent = self.unsent[peer]
            self.unsent[peer] = {}
            present = {path: self.versions[path] for path in unsent if path in self.versions}
        for path in sorted(unsent.keys() - present.keys(), reverse=True):
            if unsent[path] is not None:
                yield _Change(os.fsencode(path))
        for path, version in sorted(present.items()):
            try:
                yield from self._read(path, version, unsent[path])
            except OSError as error:
                if error.errno not in _ABSENT_ERRNOS:
                    raise ExchangeFailed(f"cannot read {path}: {error.strerror}") from None
                with self.lock:  # A running step has removed it, which the next scan finds.
                    self.unsent[peer][path] = unsent[path]

    def _read(self, path: str, version: _Version, base: _Version | None) -> Iterator[_Change]:
        is_new_inode = base is None or base.inode != version.inode
        change = _Change(os.fsencode(path), version.mode, is_new_inode=is_new_inode)
        with ExitStack() as stack:
            file = None
            with self.open_parent(path) as (parent, name):
                info = os.lstat(name, dir_fd=parent)
                if stat.S_ISLNK(version.mode):
                    change.data = os.fsencode(os.readlink(name, dir_fd=parent))
                elif stat.S_ISREG(version.mode) and not is_placeholder(info):
                    file = _closing(stack, open_beneath(parent, name, os.O_RDONLY))
                    info = os.fstat(file)
            change.mtime_ns = info.st_mtime_ns
            if file is None:
                yield change
                return
            checksum = 0
            # The size at the opening ends the transfer of a file that keeps growing.
            for offset in range(0, info.st_size or 1, BLOCK_BYTES):
                change.data = os.read(file, min(BLOCK_BYTES, info.st_size - offset))
                change.has_more = offset + BLOCK_BYTES < info.st_size
                checksum = zlib.crc32(change.data, checksum)
                yield change
            if _stamp_of(os.fstat(file)) == version.stamp:
                version.checksum = checksum

    def remove_copies(self) -> None:
        """Delete what the first node has too, so that the job has each result once."""
        self.scan()
        for path, version in sorted(self.versions.items(), reverse=True):
            if not version.is_initial and path not in self.unsent[0]:
                remove = os.rmdir if stat.S_ISDIR(version.mode) else os.unlink
                with suppress(OSError), self.open_parent(path) as (parent, name):
                    remove(name, dir_fd=parent)


class Receiver:
    """Applies one transfer. No file that has changed here too is overwritten or removed."""

    def __init__(self, files: NodeFiles, peer: int) -> None:
        self._files = files
        self._peer = peer
        self._staged = f"{STATE}/incoming.{peer}"
        self._buffer = bytearray()
        self._is_in_file = False
        self._checksum = 0
        self._newest_ns = 0
        self._read_only: list[tuple[str, int]] = []
        self._errors: list[str] = []
        self._is_complete = False

    def feed(self, data: bytes) -> None:
        """Apply the next bytes of `NodeFiles.pack`. Raises ExchangeFailed."""
        buffer = self._buffer
        buffer += data
        while len(buffer) >= (end := _LENGTH_BYTES + int.from_bytes(buffer[:_LENGTH_BYTES])):
            change = msgpack.decode(buffer[_LENGTH_BYTES:end], type=_Change)
            del buffer[:end]
            path = os.fsdecode(change.path)
            try:
                self._take(path, change)
            except OSError as error:
                raise ExchangeFailed(f"cannot write {path}: {error.strerror}") from None
        if len(buffer) > 2 * BLOCK_BYTES:
            raise ExchangeFailed("a frame is too large")

    def finish(self) -> None:
        """Complete the transfer. Raises ExchangeFailed or OSError."""
        for path, mode in reversed(self._read_only):
            with self._files.lock, self._files.open_parent(path) as (parent, name):
                _change_mode(parent, name, mode)
                self._record(path, parent, name)
        wait_for_next_tick(self._newest_ns)
        if not self._is_complete:
            self._errors.append("the transfer was interrupted")
        if self._errors:
            raise ExchangeFailed(self._errors[0])

    def _take(self, path: str, change: _Change) -> None:
        if not path:
            self._is_complete = True
            self._errors += filter(None, [os.fsdecode(change.data)])
            return
        if "/".join(parts_of(path)) != path:
            raise ExchangeFailed(f"{path} is not a path in the sandbox")
        if stat.S_ISREG(change.mode):
            self._stage(change)
        if change.has_more:
            return
        with self._files.lock, ExitStack() as stack:
            root, _ = stack.enter_context(self._files.open_parent(STATE))
            state = _closing(stack, open_beneath(root, STATE, _PARENT))
            try:
                parent = _closing(stack, open_beneath(root, os.path.dirname(path), _PARENT))
            except OSError as error:
                if error.errno not in _ABSENT_ERRNOS:
                    raise
                if change.mode:
                    self._errors.append(_describe_removal(path))
                return
            self._apply(path, change, parent, state)

    def _stage(self, change: _Change) -> None:
        if not self._is_in_file:
            self._checksum = 0
        flags = os.O_APPEND if self._is_in_file else os.O_CREAT | os.O_EXCL
        with ExitStack() as stack:
            file = _closing(stack, self._files.open(self._staged, os.O_WRONLY | flags))
            write_all(file, change.data)
            if not change.has_more:
                _set_metadata(file, change)
        self._checksum = zlib.crc32(change.data, self._checksum)
        self._is_in_file = change.has_more

    def _apply(self, path: str, change: _Change, parent: int, state: int) -> None:
        files = self._files
        name = os.path.basename(path)
        staged = os.path.basename(self._staged)
        own = files.versions.get(path)
        stamp = _find_stamp(parent, name)
        if stamp != (own and own.stamp):
            own = None if stamp is None else _Version(stamp)
            files.record(path, own)
        unsent = files.unsent[self._peer]
        base = unsent.get(path, own)
        if own is base:
            self._write(path, change, parent, state, own)
        elif error := self._compare(path, change, parent, state, base):
            if stat.S_ISREG(change.mode):
                kept = f"{name}.node{self._peer}"
                os.rename(staged, kept, src_dir_fd=state, dst_dir_fd=parent)
            self._errors.append(error)
        else:
            del unsent[path]
            if own is not None:
                own.checksum = self._checksum
        if stat.S_ISREG(change.mode):
            with suppress(FileNotFoundError):
                os.unlink(staged, dir_fd=state)

    def _compare(
        self, path: str, change: _Change, parent: int, state: int, base: _Version | None
    ) -> str | None:
        """Return why the changes of both nodes to a path conflict, or None if they agree."""
        own = self._files.versions.get(path)
        name = os.path.basename(path)
        staged = os.path.basename(self._staged)
        if own is None or not change.mode:
            return None if own is None and not change.mode else _describe_removal(path)
        is_equal = stat.S_IFMT(own.mode) == stat.S_IFMT(change.mode)
        if stat.S_ISREG(own.mode) and (own.mode ^ change.mode) & _PERMISSIONS:
            is_equal = False
        if is_equal and stat.S_ISLNK(own.mode):
            is_equal = os.fsencode(os.readlink(name, dir_fd=parent)) == change.data
        if is_equal and _has_placeholder(parent, name):
            is_equal = _has_placeholder(state, staged)
        elif is_equal and stat.S_ISREG(own.mode):
            with ExitStack() as stack:
                file = _closing(stack, open_beneath(parent, name, os.O_RDONLY))
                other = _closing(stack, open_beneath(state, staged, os.O_RDONLY))
                # In a shared directory, the file would have the additions of both.
                is_equal = _are_equal(file, other) and not _has_only_grown(file, own, base)
        if is_equal:
            return None
        return (
            f"several nodes have written {path}, and the version of node {self._peer} is in"
            f" {path}.node{self._peer}; put the rank into the file's name, or write it to $TMPDIR"
        )

    def _write(
        self, path: str, change: _Change, parent: int, state: int, own: _Version | None
    ) -> None:
        name = os.path.basename(path)
        staged = os.path.basename(self._staged)
        kind = stat.S_IFMT(change.mode)
        own_kind = 0 if own is None else stat.S_IFMT(own.mode)
        if own_kind == stat.S_IFDIR and kind != stat.S_IFDIR:
            if not _remove_directory(parent, name):
                self._errors.append(_describe_removal(path))
                return
        elif own_kind and (kind != own_kind or kind == stat.S_IFLNK):
            os.unlink(name, dir_fd=parent)
        if kind == stat.S_IFLNK:
            os.symlink(change.data, name, dir_fd=parent)
        elif kind == stat.S_IFDIR:
            if own_kind != kind:
                os.mkdir(name, dir_fd=parent)
            _change_mode(parent, name, change.mode | stat.S_IRWXU)
            if ~change.mode & stat.S_IRWXU:
                self._read_only.append((path, change.mode))
        elif kind == stat.S_IFREG:
            keeps_inode = own_kind == kind and not change.is_new_inode
            if keeps_inode and _has_placeholder(parent, name) and _has_placeholder(state, staged):
                # To write to it would end the launcher's watch.
                _change_mode(parent, name, change.mode)
            elif not (keeps_inode and _write_into(parent, name, state, staged, change)):
                os.rename(staged, name, src_dir_fd=state, dst_dir_fd=parent)
        self._record(path, parent, name)

    def _record(self, path: str, parent: int, name: str) -> None:
        stamp = _find_stamp(parent, name)
        version = None if stamp is None else _Version(stamp, self._checksum)
        self._files.record(path, version, source=self._peer)
        if stamp is not None:
            self._newest_ns = max(self._newest_ns, stamp[-1])


def _closing(stack: ExitStack, descriptor: int) -> int:
    stack.callback(os.close, descriptor)
    return descriptor


def _find_stamp(parent: int, name: str) -> tuple[int, int, int, int] | None:
    try:
        return _stamp_of(os.lstat(name, dir_fd=parent))
    except FileNotFoundError:
        return None


def _has_placeholder(parent: int, name: str) -> bool:
    return is_placeholder(os.lstat(name, dir_fd=parent))


def _describe_removal(path: str) -> str:
    return f"one node has removed {path} or its directory, and another has written there"


def _change_mode(parent: int, name: str, mode: int) -> None:
    """Change the permissions of a file or a directory, without opening its contents."""
    with ExitStack() as stack:
        file = _closing(stack, open_beneath(parent, name, os.O_PATH))
        os.chmod(f"/proc/self/fd/{file}", mode & _PERMISSIONS)


def _set_metadata(file: int, change: _Change) -> None:
    os.fchmod(file, change.mode & _PERMISSIONS)
    os.utime(file, ns=(change.mtime_ns, change.mtime_ns))


def _remove_directory(parent: int, name: str) -> bool:
    """Remove a directory, unless it has files that the nodes share."""
    with ExitStack() as stack:
        directory = _closing(stack, open_beneath(parent, name, os.O_RDONLY | os.O_DIRECTORY))
        left = (child for child in os.listdir(directory) if child != _BYTECODE)
        if any(_find_stamp(directory, child) for child in left):
            return False
    shutil.rmtree(name, dir_fd=parent)
    return True


def _write_into(parent: int, name: str, state: int, staged: str, change: _Change) -> bool:
    """Copy into an existing file, which a program may hold open, or return False if it cannot."""
    with ExitStack() as stack:
        try:
            target = _closing(stack, open_beneath(parent, name, os.O_WRONLY))
        except OSError as error:
            if error.errno in {errno.EACCES, errno.ETXTBSY}:
                return False
            raise
        if os.fstat(target).st_nlink > 1:
            return False  # On the other node, its other names are separate files.
        os.utime(target)  # A write to the placeholder of a database would count as a read.
        source = _closing(stack, open_beneath(state, staged, os.O_RDONLY))
        while block := os.read(source, BLOCK_BYTES):
            write_all(target, block)
        os.ftruncate(target, os.fstat(source).st_size)
        _set_metadata(target, change)
    return True


def _are_equal(file: int, other: int) -> bool:
    size = os.fstat(file).st_size
    return size == os.fstat(other).st_size and all(
        os.pread(file, BLOCK_BYTES, offset) == os.pread(other, BLOCK_BYTES, offset)
        for offset in range(0, size, BLOCK_BYTES)
    )


def _has_only_grown(file: int, own: _Version, base: _Version | None) -> bool:
    """Return whether a file may be its former version with something appended."""
    if base is None or not stat.S_ISREG(base.mode) or own.size <= base.size:
        return False
    if base.checksum is None:
        return own.inode == base.inode
    checksum = 0
    for offset in range(0, base.size, BLOCK_BYTES):
        block = os.pread(file, min(BLOCK_BYTES, base.size - offset), offset)
        checksum = zlib.crc32(block, checksum)
    return checksum == base.checksum
