"""Reads the files of a sandbox for a client or a store, and joins the rotated files of streams."""

import errno
import os
import stat
import threading
from collections.abc import Collection, Generator, Iterable, Iterator, Mapping
from contextlib import ExitStack, suppress
from fnmatch import fnmatchcase
from itertools import count
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from trimast.agent.sandbox.contents import TMP, Contents, FileKind, read_carried
from trimast.agent.sandbox.log_rotation import dropped_bytes
from trimast.model.jobs.choices import ROTATED
from trimast.model.jobs.patterns import unescape_pattern
from trimast.model.jobs.placeholder_files import is_placeholder
from trimast.model.jobs.sandbox_paths import is_output_name, is_within
from trimast.output.protocol import STREAMS, WHOLE, FileRange
from trimast.process.tree_walk import TreeEntry, TreeTooLarge, walk_tree
from trimast.process.user_paths import (
    are_hard_links_protected,
    check_hard_link,
    open_beneath,
    open_directory,
)

_NOT_A_FILE: Final = {errno.ENOENT, errno.ENOTDIR, errno.ENXIO}
BATCH_BYTES: Final = 256 * 1024
"""Each response holds several copies of a batch on its way through HTTP and TLS."""
SHORT_RANGE_BYTES: Final = 1024 * 1024
SHORT_BYTES: Final = 32 * 1024
ROTATION_RETRIES: Final = 2
PARTS_MAX: Final = 1_000
"""A task can create files with the names of rotated ones, each of which takes a descriptor."""

ResultFile = tuple[Mapping[str, Any], Iterable[bytes]]
"""The fields of a file's header, and its contents, which must be consumed before the next file."""


def read_results(
    sandbox: Path,
    pattern: str,
    rotation: threading.Lock,
    outputs: Collection[str] = (),
    entries_max: int | None = None,
    part: FileRange = WHOLE,
    *,
    checks_hard_links: bool = False,
    is_result: bool = False,
    has_directories: bool = False,
    kinds: Collection[FileKind] | None = None,
) -> Generator[ResultFile]:
    """Yield the matching files and links, without following the sandbox's untrusted symlinks.

    Args:
        pattern: `*` for the results. Another pattern also selects scratch, and a name any file.
        outputs: The job's `outputs`, if the caller knows them.
        entries_max: The most files and directories to examine.
        part: The range of each file whose contents are wanted.
        checks_hard_links: Refuse hard links to files that the sandbox's user does not own, even
            if the kernel protects them. The files of an image's own user would be refused too.
        is_result: Skip a regular file that is not a result, even if the pattern is its name.
        has_directories: Also yield the directories that match a wildcard.
        kinds: Yield only files of these kinds.

    Raises:
        OSError: The sandbox, or a file that exists, cannot be read, or there are too many.
    """
    # The rule is loaded first, since its record of the input is deleted after the input.
    if is_result:
        kinds = (FileKind.RESULT,)
    rule = None if kinds is None else Contents.load(sandbox)
    root = open_directory(sandbox)
    try:
        owner_uid: int | None = None
        if checks_hard_links or not are_hard_links_protected():
            owner_uid = os.fstat(root).st_uid
        paths: Iterable[str]
        if (name := unescape_pattern(pattern)) is not None:
            paths = [name]
        else:
            entries = walk_results(sandbox, pattern, outputs, entries_max, kinds)
            paths = (entry.path for entry in entries if has_directories or not entry.is_directory)
        for path in paths:
            file = _open_or_read_link(root, path)
            if not isinstance(file, int):
                if file:
                    yield {"path": path, "link": file}, ()
                continue
            try:
                info = os.fstat(file)
                mode = stat.S_IMODE(info.st_mode)
                if stat.S_ISDIR(info.st_mode) and has_directories:
                    yield {"path": path, "mode": mode, "is_directory": True}, ()
                if not stat.S_ISREG(info.st_mode):
                    continue
                # Input that has just been deleted no longer has its recorded ctime.
                if rule and kinds and not (info.st_nlink and rule.kind_of(path, info) in kinds):
                    continue
                if owner_uid is not None:
                    check_hard_link(info, owner_uid)
                if path in STREAMS:
                    fields, chunks = _read_stream(root, path, file, rotation, part, owner_uid)
                    if carried := read_carried(sandbox).get(path):
                        fields = {**fields, "carried": carried}
                    yield fields, chunks
                    continue
                fields = {"path": path, "size": info.st_size, "mode": mode}
                if info.st_mode & stat.S_IXUSR:
                    fields["is_executable"] = True
                if is_result and rule and rule.checks_result_file:
                    fields["is_written"] = True
                yield fields, _contents(file, path, *part.clip(info.st_size))
            finally:
                os.close(file)
    finally:
        os.close(root)


def _read_stream(
    root: int,
    name: str,
    file: int,
    rotation: threading.Lock,
    part: FileRange,
    owner_uid: int | None,
) -> ResultFile:
    """Return a stream that may have rotated files."""
    if (data := _read_short(root, name, file, rotation)) is not None:
        return {"path": name, "size": len(data), "dropped": 0}, (
            data[slice(*part.clip(len(data)))],
        )

    def open_stream() -> ResultFile:
        stream = WholeOutput(root, name, rotation, is_contiguous=part != WHOLE, owner_uid=owner_uid)
        fields = {"path": name, "size": stream.kept_bytes, "dropped": stream.dropped_bytes}
        if part != WHOLE:
            fields["rotated"] = stream.rotated_bytes
        return fields, stream.contents(part)

    # A follower that lags behind reads what the next rotation deletes. So a short range is read
    # before its entry is sent, while it is still possible to start again.
    if part.length <= SHORT_RANGE_BYTES:
        for _ in range(ROTATION_RETRIES):
            with suppress(OSError):
                fields, contents = open_stream()
                return fields, list(contents)
    return open_stream()


def _read_short(root: int, name: str, file: int, rotation: threading.Lock) -> bytes | None:
    """Return an output at once if it is short and was never rotated, as most are."""
    with rotation:
        if _has_rotated(root, name, file):
            return None
        data = os.pread(file, SHORT_BYTES, 0)
    if len(data) < SHORT_BYTES:
        return data
    return None


def is_rotated(root: int, name: str, file: int, rotation: threading.Lock) -> bool:
    """Return whether the open file of a stream lacks the beginning of that stream."""
    with rotation:
        return _has_rotated(root, name, file)


def _has_rotated(root: int, name: str, file: int) -> bool:
    has_parts = os.access(f"{name}{ROTATED}1", os.F_OK, dir_fd=root, follow_symlinks=False)
    return has_parts or dropped_bytes(file) > 0


def _open_or_read_link(root: int, path: str) -> int | str | None:
    """Return a descriptor, the target of a symlink, or None if there is no such file.

    A placeholder counts as absent, since to open it would fail its task.

    Raises:
        OSError: The file cannot be read, or one of its parents is a symlink.
    """
    try:
        if is_placeholder(_stat_beneath(root, path)):
            return None
        return open_beneath(root, path, os.O_RDONLY)
    except OSError as error:
        if error.errno in _NOT_A_FILE:
            return None
        if error.errno != errno.ELOOP:
            raise
    parent, name = os.path.split(path)
    directory = open_beneath(root, parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        return os.readlink(name, dir_fd=directory)
    finally:
        os.close(directory)


def _stat_beneath(root: int, path: str) -> os.stat_result:
    file = open_beneath(root, path, os.O_PATH)
    try:
        return os.fstat(file)
    finally:
        os.close(file)


def _contents(file: int, path: str, begin: int, end: int) -> Iterator[bytes]:
    while begin < end:
        data = os.pread(file, min(BATCH_BYTES, end - begin), begin)
        if not data:
            raise OSError(f"{path} became shorter while it was read")
        begin += len(data)
        yield data


def walk_results(
    sandbox: Path,
    pattern: str = "*",
    outputs: Collection[str] = (),
    entries_max: int | None = None,
    kinds: Collection[FileKind] | None = None,
) -> Iterator[TreeEntry]:
    """Yield the files, links and directories that match a wildcard; see `read_results`."""
    if kinds is None:
        kinds = (FileKind.RESULT,) if pattern == "*" else (FileKind.RESULT, FileKind.SCRATCH)
    rule = Contents.load(sandbox)
    rule = replace(rule, outputs={*outputs, *rule.outputs})

    def enters(path: str) -> bool:
        if is_within(path, TMP):
            return pattern.startswith(TMP)  # `*` does not match temporary files.
        return rule.is_hidden(pattern) or rule.may_have_results(path)

    for number, entry in enumerate(walk_tree(sandbox, enters=enters, is_sorted=True)):
        if number == entries_max:
            raise OSError(errno.E2BIG, "too many files")
        path = entry.path
        is_part = path not in STREAMS and is_output_name(path)
        if not is_part and fnmatchcase(path, pattern) and rule.kind_of(path, entry.info) in kinds:
            yield entry


class _Part(Struct, frozen=True):
    """An open file with the output from `begin` to `end`, counted from the start of the task."""

    file: int
    begin: int
    end: int


class WholeOutput:
    """The retained output of one stream.

    Args:
        sandbox: The descriptor of the sandbox directory.
        name: "stdout" or "stderr".
        rotation: The lock of the log rotation.
        is_contiguous: Count the files before a gap as dropped, so that all offsets are exact.
        owner_uid: The user who must own each file that has hard links, or None for any user.

    Attributes:
        kept_bytes: The total size of the current files.
        rotated_bytes: The size of the rotated files among them.
        dropped_bytes: The output that rotation has deleted before or between these files.

    Raises:
        OSError: The file does not exist.
    """

    def __init__(
        self,
        sandbox: int,
        name: str,
        rotation: threading.Lock,
        *,
        is_contiguous: bool = False,
        owner_uid: int | None = None,
    ) -> None:
        self._owner_uid = owner_uid
        self._sandbox = sandbox
        self._name = name
        self._rotation = rotation
        with ExitStack() as files:
            parts = self._parts(files)
        self._ranges: list[tuple[int, int]] = []
        previous_end = 0
        for part in parts:
            if is_contiguous and part.begin != previous_end:
                self._ranges.clear()
            self._ranges.append((part.begin, part.end))
            previous_end = part.end
        self.rotated_bytes = sum(end - begin for begin, end in self._ranges[:-1])
        self.kept_bytes = sum(end - begin for begin, end in self._ranges)
        self.dropped_bytes = self._ranges[-1][1] - self.kept_bytes

    def contents(self, part: FileRange = WHOLE) -> Iterator[bytes]:
        """Yield the kept output in chunks. Raises OSError if a part is deleted meanwhile."""
        first, last = part.clip(self.kept_bytes, self.dropped_bytes)
        for start, stop in self._ranges:
            begin = start + max(0, first)
            end = min(stop, start + last)
            first = first - (stop - start)
            last = last - (stop - start)
            while begin < end:
                data = self._read(begin, min(BATCH_BYTES, end - begin))
                begin += len(data)
                yield data

    def _read(self, begin: int, length: int) -> bytes:
        """Read a range, locating its part each time because a rotation moves it to another file."""
        with ExitStack() as files:
            for part in self._parts(files):
                is_there = part.begin <= begin < part.end
                if is_there and (data := os.pread(part.file, length, begin - part.begin)):
                    return data
        raise OSError(f"{self._name} became shorter while it was read")

    def _parts(self, files: ExitStack) -> list[_Part]:
        """Return the parts, oldest first. They stay open and unrotated until `files` is closed."""
        files.enter_context(self._rotation)
        opened = [self._open(self._name, files)]
        for number in count(1):
            if number > PARTS_MAX:
                raise TreeTooLarge(f"{self._name} has {PARTS_MAX} or more rotated files")
            try:
                opened.append(self._open(f"{self._name}{ROTATED}{number}", files))
            except OSError:
                break
        parts: list[_Part] = []
        for file in reversed(opened):
            # Some file systems cannot store what was dropped: there, one file follows the other.
            previous_end = parts[-1].end if parts else 0
            begin = max(dropped_bytes(file), previous_end)
            parts.append(_Part(file, begin, begin + os.fstat(file).st_size))
        return parts

    def _open(self, name: str, files: ExitStack) -> int:
        file = open_beneath(self._sandbox, name, os.O_RDONLY)
        files.callback(os.close, file)
        info = os.fstat(file)
        if not stat.S_ISREG(info.st_mode):
            raise FileNotFoundError(2, "not a regular file")
        if self._owner_uid is not None:
            check_hard_link(info, self._owner_uid)
        return file
