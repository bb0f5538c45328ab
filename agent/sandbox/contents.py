"""Classifies the files of a sandbox as results, input or scratch, and deletes the latter two.

The metadata of a sandbox is in sidecar files next to it, where tasks cannot write. All functions
block, and none follows a symlink.
"""

import os
import stat
import time
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from enum import Enum, StrEnum, auto
from functools import cache, partial
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from msgspec import DecodeError, Struct, field, msgpack

from trimast.agent.sandbox.file_set import FileSet
from trimast.model.jobs.choices import BUILD_LOG
from trimast.model.jobs.patterns import (
    escape_pattern,
    has_wildcard,
    is_within_outputs,
    matches_output,
)
from trimast.model.jobs.placeholder_files import PLACEHOLDER_SIDECAR, is_placeholder
from trimast.model.jobs.sandbox_paths import (
    KNOWN_HIDDEN_RESULTS,
    RESULT_FILE,
    is_output_name,
    is_within,
    list_result_paths,
)
from trimast.model.units import STAT_BLOCK_BYTES
from trimast.output.protocol import STREAMS
from trimast.process.durable_files import write_all
from trimast.process.tree_walk import TreeEntry, TreeTooLarge, skip_error, skip_forbidden, walk_tree

TMP: Final = ".tmp"
"""The directory in a sandbox that is /tmp for tasks with an allocated uid."""
CACHE: Final = ".cache"
"""The directory in a sandbox in which programs that ignore XDG_CACHE_HOME keep files and tokens."""
FILE_BYTES_MIN: Final = 4096
"""The least size of a file in `measure_entries`, so that a bound on bytes also bounds inodes."""
DELETED_NAMES_MAX: Final = 100
MEASURED_ENTRIES_MAX: Final = 10_000
"""The entries of a directory that `measure_entries` tells apart."""
UNMEASURABLE_BYTES: Final = 2**40
"""The size that `measure_entries` assumes for a tree that is too deep, so that it is evicted."""
STAMPS_BYTES_MAX: Final = 2 * 1024 * 1024
"""The memory up to which input is recorded by path."""
_CHECKS_RESULT_FILE: Final = "/checks-result-file"
"""Marks an `OUTPUTS` sidecar; see `checks_result_file`. As a pattern, it matches no path."""
_STAMP_BYTES: Final = 256
_CLOCK_REALTIME_COARSE: Final = 5
TICK_NS_MAX: Final = 10_000_000
"""The times of files lag behind the wall clock by up to one tick of the kernel."""

_Stamp = tuple[int, int, float, float]
"""The inode, size, mtime and ctime of a file. A task cannot change a file and keep all of them."""
_INPUT_SIDECAR: Final[Any] = dict[bytes, _Stamp] | tuple[FileSet]


class Sidecar(StrEnum):
    """The suffixes of the files next to a sandbox."""

    USER = ".user"
    """A symbolic link whose target names the owner. A power cut would leave a file empty."""
    OWNER = ".owner"
    """A file that names the owner of a sandbox without `USER`."""
    PASSWD = ".passwd"
    """The task's /etc/passwd."""
    ENVIRONMENT = ".environment"
    """The built environment that the task uses."""
    OUTPUTS = ".outputs"
    """The patterns of the job's `outputs`."""
    INPUT = ".input"
    """The stamp of each copy of input, or a `FileSet` of many, until those are deleted."""
    PLACEHOLDERS = PLACEHOLDER_SIDECAR
    """The placeholders that the launcher watches."""
    CHECKPOINT = ".checkpoint"
    """The contents of the checkpoint directory at the start of the task."""
    DELETED_INPUT = ".deleted"
    """The paths of some deleted copies, for error messages."""
    PRUNED = ".pruned"
    """It exists if scratch was deleted."""
    STORED = ".stored"
    """It exists if the results are in a result store."""
    FAILED = ".failed"
    """It exists if the attempt has not succeeded, so that its files are logs."""
    PARTIAL = ".partial"
    """It exists if the attempt was stopped for its files, and so is not done."""
    LAUNCH = ".launch"
    """A symbolic link to the incarnation that has started a batch attempt; see `Stage`."""
    SEALED = ".sealed"
    """It exists if the results are in a pack."""
    CARRIED = ".carried"
    """How many bytes of each stream are from the attempts that this one continues."""
    PLAN = ".plan"
    """What the runner of a range executes."""
    SPOOL = ".spool"
    """The records of that runner, which its user can write."""
    HEIR = ".heir"
    """A symbolic link to the id of the member to which the sandbox of a range belongs."""


class FileKind(Enum):
    RESULT = auto()
    INPUT = auto()
    SCRATCH = auto()


class Size(NamedTuple):
    """An amount of the two things that a disk can run out of."""

    bytes: int = 0
    files: int = 0

    def plus(self, other: Size, factor: int = 1) -> Size:
        return Size(self.bytes + factor * other.bytes, self.files + factor * other.files)

    def minus(self, other: Size) -> Size:
        """Return the difference, but at least 0 in each unit."""
        return Size(max(0, self.bytes - other.bytes), max(0, self.files - other.files))


def sum_sizes(sizes: Iterable[Size]) -> Size:
    return Size(*map(sum, zip(*sizes, strict=True)))


def sum_by_user(sizes: Iterable[tuple[str, Size]]) -> dict[str, Size]:
    by_user = defaultdict[str, list[Size]](list)
    for user, size in sizes:
        by_user[user].append(size)
    return {user: sum_sizes(own) for user, own in by_user.items()}


class EntryUsage(Struct):
    """The size of a file or a tree, and the Unix time of its last known use."""

    size_bytes: int = 0
    used_s: float = 0.0


class Contents(Struct, frozen=True):
    """The rule that says which files of one sandbox are its results."""

    outputs: Collection[str]
    inputs: dict[bytes, _Stamp] | FileSet = field(default_factory=dict)
    has_environment: bool = False

    @classmethod
    def load(cls, sandbox: Path) -> Self:
        """Read the sidecars of a sandbox. Without them, all files are results. Raises OSError."""
        return cls(
            outputs=read_sidecar(sandbox, Sidecar.OUTPUTS, list[str]) or (),
            inputs=_read_inputs(sandbox),
            has_environment=os.path.exists(f"{sandbox}{Sidecar.ENVIRONMENT}"),
        )

    def is_hidden(self, path: str) -> bool:
        """Return whether a path or a pattern begins with a name for which no wildcard stands.

        The sandbox is also HOME, where tools keep their caches and settings in such files.
        """
        if path.partition("/")[0] in KNOWN_HIDDEN_RESULTS:
            return False
        return path.startswith(".") and not is_output_name(path)

    def kind_of(self, path: str, info: os.stat_result) -> FileKind:
        """Classify a file. An input that the task has changed is like any file that it wrote."""
        if is_placeholder(info):  # The task may have moved it.
            return FileKind.INPUT
        is_result = self.is_result_name(path)
        if is_result and self.outputs and not self._is_result_file(path):
            return FileKind.RESULT
        if stat.S_ISDIR(info.st_mode) and self.is_input_directory(path):
            return FileKind.INPUT
        if self._is_unchanged_input(path, _stamp(info)):
            return FileKind.INPUT
        if is_result:
            return FileKind.RESULT
        return FileKind.SCRATCH

    def _is_result_file(self, path: str) -> bool:
        """Return whether a file is for the table of results, which must not show an old copy."""
        if os.path.basename(path) != RESULT_FILE or not self.checks_result_file:
            return False
        return escape_pattern(path) in self.outputs

    @property
    def checks_result_file(self) -> bool:
        """Whether an unchanged `RESULT_FILE` is input, even if `outputs` matches it."""
        return not self.outputs or _CHECKS_RESULT_FILE in self.outputs

    def is_input_directory(self, path: str) -> bool:
        if isinstance(self.inputs, FileSet):
            return path in self.inputs
        return os.fsencode(path) in self.inputs

    def _is_unchanged_input(self, path: str, stamp: _Stamp) -> bool:
        if isinstance(self.inputs, FileSet):
            return _input_key(path, stamp) in self.inputs
        return self.inputs.get(os.fsencode(path)) == stamp

    def is_result_name(self, path: str) -> bool:
        """Return whether a file is a result if the task writes it."""
        if path.partition("/")[0] == TMP:
            return False
        if self.is_hidden(path):
            explicit = filter(self.is_hidden, self.outputs)
            return any(matches_output(path, pattern) for pattern in explicit)
        is_named = any(matches_output(path, pattern) for pattern in self.outputs)
        if self.has_environment and "__pycache__" in path.split("/"):
            return is_named  # Each instance compiles the modules of its project again.
        return is_named or not self.outputs or is_output_name(path)

    def may_have_results(self, directory: str) -> bool:
        """Return whether a walk for the results must enter a directory."""
        if directory.partition("/")[0] == TMP:
            return False
        return not self.is_hidden(directory) or any(map(self.is_hidden, self.outputs))

    def covers(self, pattern: str) -> bool:
        """Return whether a reader's pattern asks only for results. `*` means all results."""
        if self.is_hidden(pattern):
            return is_within_outputs(pattern, list(filter(self.is_hidden, self.outputs)))
        if has_wildcard(pattern) and self.outputs:
            return not pattern.startswith(TMP) and is_within_outputs(pattern, self.outputs)
        return self.is_result_name(pattern)


def is_in_cache(path: str) -> bool:
    """Return whether a path or a pattern begins with `CACHE`."""
    return path.partition("/")[0] == CACHE


def validate_not_deleted(sandbox: Path, pattern: str) -> str | None:
    """Return an error if a reader's pattern may name files that the agent has deleted, or None.

    Call this after reading, since sidecars are written before any deletion. Raises OSError.
    """
    if os.fsencode(pattern) in (read_sidecar(sandbox, Sidecar.DELETED_INPUT, list[bytes]) or ()):
        return f"{pattern} was an unchanged copy of the job's input, and was deleted"
    if is_pruned(sandbox) and not Contents.load(sandbox).covers(pattern):
        return (
            "the files that are not results were deleted to free disk space; to keep"
            f" {pattern}, name it with --outputs"
        )
    return None


def is_pruned(sandbox: Path) -> bool:
    return os.path.exists(f"{sandbox}{Sidecar.PRUNED}")


def read_carried(sandbox: Path) -> dict[str, int]:
    """Return the `CARRIED` sidecar. Raises OSError."""
    return read_sidecar(sandbox, Sidecar.CARRIED, dict[str, int]) or {}


def record_outputs(sandbox: Path, outputs: Collection[str], cwd: str = "") -> None:
    """Record the patterns of a task's `outputs`, and of its `RESULT_FILE`. Raises OSError."""
    patterns = [*outputs, *map(escape_pattern, list_result_paths(cwd)), _CHECKS_RESULT_FILE]
    write_sidecar(sandbox, Sidecar.OUTPUTS, msgpack.encode(patterns))


def replace_outputs(recorded: Collection[str], outputs: Collection[str]) -> list[str]:
    """Return what `record_outputs` would have recorded for another instance of the same job."""
    return [*outputs, *list(recorded)[len(outputs) :]]


def is_result_file_checked(sandbox: Path) -> bool:
    """Return whether a task's `OUTPUTS` sidecar has `_CHECKS_RESULT_FILE`. Raises OSError."""
    return _CHECKS_RESULT_FILE in (read_sidecar(sandbox, Sidecar.OUTPUTS, list[str]) or ())


def record_input(sandbox: Path, checkpoint: str = "") -> None:
    """Record all that is in a sandbox as input, before its task starts. Raises OSError.

    Args:
        checkpoint: A directory whose files count as written by the task, even if it changes none.
    """
    try:
        sidecar, newest_ns = _encode_stamps(sandbox, checkpoint)
    except TreeTooLarge:
        sidecar, newest_ns = _encode_digests(sandbox, checkpoint)
    write_sidecar(sandbox, Sidecar.INPUT, sidecar)
    wait_for_next_tick(newest_ns)


def wait_for_next_tick(newest_ns: int) -> None:
    """Wait until a changed file gets a later time than this one. File times advance in ticks."""
    while 0 <= newest_ns - time.clock_gettime_ns(_CLOCK_REALTIME_COARSE) <= TICK_NS_MAX:
        time.sleep(0.001)


def _walk_input(sandbox: Path, checkpoint: str) -> Iterator[TreeEntry]:
    for entry in walk_tree(sandbox, on_error=skip_error):
        is_for_writing = entry.path == TMP or is_within(entry.path, checkpoint)
        if not is_output_name(entry.path) and not is_for_writing:
            yield entry


def _encode_stamps(sandbox: Path, checkpoint: str) -> tuple[bytes, int]:
    """Return the sidecar for little input, and the newest mtime of a file. Raises TreeTooLarge."""
    stamps: dict[bytes, _Stamp] = {}
    memory_bytes = 0
    newest_ns = 0
    for entry in _walk_input(sandbox, checkpoint):
        path = os.fsencode(entry.path)
        memory_bytes += len(path) + _STAMP_BYTES
        if memory_bytes > STAMPS_BYTES_MAX:
            raise TreeTooLarge(f"more than {STAMPS_BYTES_MAX} bytes of stamps")
        stamps[path] = _stamp(entry.info)
        if not entry.is_directory:
            newest_ns = max(newest_ns, entry.info.st_mtime_ns)
    return msgpack.encode(stamps), newest_ns


def _encode_digests(sandbox: Path, checkpoint: str) -> tuple[bytes, int]:
    """Return the sidecar for much input, and the newest mtime of a file. Raises TreeTooLarge."""
    inputs = FileSet()
    newest_ns = 0
    for entry in _walk_input(sandbox, checkpoint):
        if entry.is_directory:
            inputs.add(entry.path)
        else:
            inputs.add(_input_key(entry.path, _stamp(entry.info)))
            newest_ns = max(newest_ns, entry.info.st_mtime_ns)
    return msgpack.encode([inputs]), newest_ns


def _read_inputs(sandbox: Path) -> dict[bytes, _Stamp] | FileSet:
    sidecar: dict[bytes, _Stamp] | tuple[FileSet] = (
        read_sidecar(sandbox, Sidecar.INPUT, _INPUT_SIDECAR) or {}
    )
    if isinstance(sidecar, tuple):
        return sidecar[0]
    return sidecar


def _input_key(path: str, stamp: _Stamp) -> str:
    return f"{path}\0{stamp}"


def delete_input(sandbox: Path) -> None:
    """Delete the unchanged copies of input after the task has terminated. Raises OSError."""
    contents = Contents.load(sandbox)
    # Classify all files first: deleting one changes the ctime of its other hard links.
    doomed = FileSet()
    files = deque[bytes](maxlen=DELETED_NAMES_MAX)
    for entry in walk_tree(sandbox, enters=contents.is_input_directory, on_error=skip_error):
        if entry.is_directory:
            if contents.is_input_directory(entry.path):
                doomed.add(entry.path)
        elif contents.kind_of(entry.path, entry.info) is FileKind.INPUT:
            doomed.add(entry.path)
            if "/" not in entry.path:  # Users most likely ask for these files.
                files.appendleft(os.fsencode(entry.path))
            elif len(files) < DELETED_NAMES_MAX:
                files.append(os.fsencode(entry.path))
    with suppress(OSError):  # The disk may be full.
        write_sidecar(sandbox, Sidecar.DELETED_INPUT, msgpack.encode(list(files)))
    _delete(sandbox, lambda path, _: path in doomed, doomed.__contains__)
    os.unlink(f"{sandbox}{Sidecar.INPUT}")


def delete_partial_input(sandbox: Path) -> None:
    """Delete what was fetched for a task that will never start."""
    with suppress(OSError):
        _delete(sandbox, lambda path, _: not is_output_name(path) and path != BUILD_LOG)


def delete_directory(sandbox: Path, directory: str) -> None:
    """Delete whatever is at a path of a sandbox, and all below it. Raises OSError."""
    for entry in walk_toward(sandbox, directory):
        if is_within(entry.path, directory):
            remove = os.rmdir if entry.is_directory else os.unlink
            remove(entry.name, dir_fd=entry.parent)


def walk_toward(sandbox: Path, directory: str) -> Iterator[TreeEntry]:
    """Yield the contents of a directory, the directory, and its parents. Raises OSError."""

    def is_related(path: str) -> bool:
        return is_within(path, directory) or is_within(directory, path)

    return (entry for entry in walk_tree(sandbox, enters=is_related) if is_related(entry.path))


def delete_scratch(sandbox: Path) -> None:
    """Delete all files that are not results. Raises OSError."""
    contents = Contents.load(sandbox)
    write_sidecar(sandbox, Sidecar.PRUNED, b"")
    _delete(sandbox, lambda path, info: contents.kind_of(path, info) is not FileKind.RESULT)


def delete_sealed(sandbox: Path) -> None:
    """Delete all but the scratch files of a sandbox whose results are in a pack. Raises OSError."""
    contents = Contents.load(sandbox)
    write_sidecar(sandbox, Sidecar.SEALED, b"")
    _delete(sandbox, lambda path, info: contents.kind_of(path, info) is not FileKind.SCRATCH)
    Path(f"{sandbox}{Sidecar.INPUT}").unlink(missing_ok=True)


def measure(sandbox: Path) -> tuple[Size, Size]:
    """Return the size of a sandbox, and of the files in it that are not results.

    Raises OSError, which is a `TreeTooLarge` if the user has made the sandbox unmeasurable.
    """
    load_contents = cache(partial(Contents.load, sandbox))  # Many sandboxes have only streams.
    # Two parent directories, a link and the sidecars are deleted with the sandbox.
    total = Size(3 * os.lstat(sandbox).st_blocks * STAT_BLOCK_BYTES, 4)
    runs, _, fence = str(sandbox).rpartition("/")
    for name in os.listdir(runs):
        if name.startswith(f"{fence}."):
            with suppress(FileNotFoundError):
                total = total.plus(Size(os.lstat(f"{runs}/{name}").st_blocks * STAT_BLOCK_BYTES, 1))
    other = Size()
    for entry in walk_tree(sandbox, on_error=skip_forbidden):
        _, _, path, info = entry
        is_directory = entry.is_directory
        size_bytes = info.st_blocks * STAT_BLOCK_BYTES
        if not is_directory:
            size_bytes //= info.st_nlink or 1  # The hard links of a file share its blocks.
        size = Size(size_bytes, 1)
        total = total.plus(size)
        if is_directory or path in STREAMS:
            continue
        if load_contents().kind_of(path, info) is not FileKind.RESULT:
            other = other.plus(size)
    return total, other


def measure_entries(directory: Path) -> dict[Path, EntryUsage]:
    """Return the usage of each entry of a directory. Hard links share a size. Raises OSError.

    All entries after the first `MEASURED_ENTRIES_MAX` are summed up under the directory itself.
    """
    entries = defaultdict[str, EntryUsage](EntryUsage)

    def find_entry(path: str) -> EntryUsage:
        name = path.partition("/")[0]
        if name not in entries and len(entries) >= MEASURED_ENTRIES_MAX:
            return entries[""]
        return entries[name]

    def on_error(path: str, error: OSError) -> None:
        if isinstance(error, TreeTooLarge):
            find_entry(path).size_bytes = UNMEASURABLE_BYTES

    for _, _, path, info in walk_tree(directory, on_error=on_error):
        entry = find_entry(path)
        size_bytes = max(info.st_blocks * STAT_BLOCK_BYTES, FILE_BYTES_MIN)
        entry.used_s = max(entry.used_s, info.st_mtime)
        if stat.S_ISREG(info.st_mode):  # This walk itself changes the atime of directories.
            size_bytes //= info.st_nlink or 1
            entry.used_s = max(entry.used_s, info.st_atime)
        entry.size_bytes += size_bytes
    return {directory / name: entry for name, entry in entries.items()}


def is_silent(sandbox: str | Path) -> bool:
    """Return whether a sandbox has nothing but empty streams and `TMP`. Raises OSError."""
    with os.scandir(sandbox) as entries:
        for entry in entries:
            if entry.name != TMP and (entry.name not in STREAMS or os.lstat(entry).st_size):
                return False
    return True


def write_sidecar(sandbox: Path, sidecar: Sidecar, data: bytes) -> None:
    """Write a sidecar next to a sandbox. Raises OSError."""
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
    file = os.open(f"{sandbox}{sidecar}", flags, 0o600)
    try:
        write_all(file, data)
    finally:
        os.close(file)


def read_sidecar[T](sandbox: Path, sidecar: Sidecar, kind: type[T]) -> T | None:
    """Return a sidecar, or None if it is missing or a power failure has truncated it."""
    try:
        with open(f"{sandbox}{sidecar}", "rb", buffering=0) as file:
            return msgpack.decode(file.read(), type=kind)
    except FileNotFoundError, DecodeError:
        return None


def _stamp(info: os.stat_result) -> _Stamp:
    return info.st_ino, info.st_size, info.st_mtime, info.st_ctime


def _delete(
    sandbox: Path,
    is_doomed: Callable[[str, os.stat_result], bool],
    enters: Callable[[str], bool] = lambda _path: True,
) -> None:
    """Delete the doomed files, and the doomed directories that are empty afterwards."""
    for entry in walk_tree(sandbox, enters=enters, on_error=skip_error):
        if is_doomed(entry.path, entry.info):
            remove = os.rmdir if entry.is_directory else os.unlink
            with suppress(OSError):
                remove(entry.name, dir_fd=entry.parent)
