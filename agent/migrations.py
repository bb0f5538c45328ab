"""Reads, deletes or refuses what earlier releases have left in a work directory.

No other code of an agent knows their formats.
"""

import asyncio
import os
import shutil
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple, Self
from zlib import crc32

import structlog
from msgspec import DecodeError, Struct, field, json, msgpack
from msgspec.structs import replace

from trimast.agent.core.state import AgentState
from trimast.agent.launcher.messages import Greeting
from trimast.agent.packs.store import CHECKPOINTS, PackStore
from trimast.agent.sandbox.contents import Contents, FileKind, Sidecar, is_in_cache, write_sidecar
from trimast.agent.sandbox.output_files import read_results
from trimast.agent.sandbox.sandboxes import (
    PASSABLE,
    PRIVATE,
    Sandboxes,
    SandboxRecord,
    Stage,
    read_record,
)
from trimast.agent.sandbox.trash import remove_trees
from trimast.model.ids import JOBS, AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import InstanceId
from trimast.model.jobs.patterns import escape_pattern
from trimast.model.jobs.sandbox_paths import is_output_name
from trimast.model.value import Value
from trimast.output.protocol import STREAMS
from trimast.process.durable_files import replace_file, sync_directory
from trimast.process.tree_walk import walk_tree

log = structlog.get_logger()

BOUNDS_FILE: Final = ".incarnation"
"""The file beside the sandboxes that releases 1.1 to 2.1 have written; see `_Bounds`."""
SHELF: Final = ".kept"
"""The directory in which release 2.1 has kept copies and old results, as `JOB/INDEX/TASK/FENCE`."""
CONVERTED_PER_BATCH: Final = 256
_SEALING_POLL_S: Final = 0.1
_CHECKSUM: Final = ".checksum"
_DIGESTS: Final = ".digests"
_UNSYNCED: Final = ".unsynced"
_HAD_NO_OUTPUTS: Final = "/had-no-outputs"
"""Marks the patterns of `_name_hidden_results`. It matches no path."""

_OBSOLETE_DIRECTORIES: Final = ("ballast", "python", "launcher/open-pulls")
_OBSOLETE_FILES: Final = (
    *("foreign-use.json", "sampling-seed"),
    *("launcher/shortage", "slaves/.capacity.json"),
)
"""The state of the disk accounting of release 1.2."""


def delete_obsolete_files(work_dir: Path) -> None:
    """Delete what only release 1.2 has used. This blocks."""
    for name in _OBSOLETE_DIRECTORIES:
        shutil.rmtree(work_dir / name, ignore_errors=True)
    for name in _OBSOLETE_FILES:
        with suppress(OSError):
            (work_dir / name).unlink()


def validate_sandboxes(sandboxes: Path) -> str | None:
    """Return why this release cannot take over a directory of sandboxes, or None if it can."""
    # Only this marker of a crash says which results of release 1.0 may be truncated.
    if (sandboxes / ".running").exists() and not (sandboxes / BOUNDS_FILE).exists():
        return (
            "was last used by release 1.0, and was left unchanged. Start the agent of release 1.2"
            " there, drain it, and stop it before you upgrade it"
        )
    return None


def validate_launcher(greeting: Greeting) -> str | None:
    """Return why this release can neither use nor replace a running launcher, or None."""
    if greeting.shortages is None:
        return (
            f"the launcher (process {greeting.pid}) is older than release 1.2. Its tasks keep"
            " running, and nothing was changed. Start the agent of release 1.2, drain it, and"
            " restart it, which replaces the launcher. Then upgrade it"
        )
    return None


def can_mount_sandbox(greeting: Greeting) -> bool:
    """Return `Greeting.can_mount_sandbox`, unless the launcher may be of release 1.2.

    That release has another flag at this position, and nothing tells it from release 2.0.
    """
    return greeting.can_mount_sandbox and bool(greeting.build)


def move_checkpoints(work_dir: Path, store: PackStore) -> None:
    """Move the checkpoints of releases 1.2 to 2.1 into the store. This blocks; raises OSError."""
    former = work_dir / "checkpoints"
    if not former.exists():
        return
    store.root.mkdir(PRIVATE, exist_ok=True)
    former.rename(store.root / CHECKPOINTS)
    for directory in (store.root, work_dir):
        sync_directory(directory)
    remove_trees([str(store.root / CHECKPOINTS / ".trash")])


class _Bounds(Value):
    """Watermarks that identify the sandboxes from before a reboot.

    Attributes:
        legacy_fence: The last sandbox from before checksums were recorded.
        inherited_fence: The last sandbox from before this incarnation.
        adopted, once_adopted: The launches that need a checksum despite their fences.
    """

    incarnation: str = ""
    legacy_fence: int = 0
    inherited_fence: int = 0
    adopted: frozenset[str] = frozenset()
    once_adopted: frozenset[str] = frozenset()


class _Sum(NamedTuple):
    size: int
    checksum: int


class _Digests(Struct, array_like=True):
    """The sum of each result file, which release 2.1 has recorded once there was a copy."""

    files: dict[bytes, _Sum] = field(default_factory=dict)
    is_copy: bool = False


class _Contents12(Contents, frozen=True):
    """The results of release 1.2, which include hidden files."""

    @classmethod
    def load(cls, sandbox: Path) -> Self:
        rule = super().load(sandbox)
        return replace(rule, outputs=()) if _HAD_NO_OUTPUTS in rule.outputs else rule

    def is_hidden(self, path: str) -> bool:
        return is_in_cache(path)


class _Contents20(Contents, frozen=True):
    """The results of release 2.0, which include no hidden file that `outputs` does not name."""

    def is_hidden(self, path: str) -> bool:
        return path.startswith(".") and not is_output_name(path)


_RULES: Final[dict[str, type[Contents]]] = {"": _Contents12, "2": _Contents20, "3": Contents}
"""The files that a checksum covers, by the suffix of its kind."""


class Conversion:
    """Verifies the results of releases 1.2 to 2.1, and hands them to the sealer.

    A result is converted in the background, or when somebody asks for it. From then on it is read
    like any unsealed sandbox. It keeps its old checksums until it is sealed, so after a crash all
    this happens again.
    """

    def __init__(self, sandboxes: Sandboxes, state: AgentState) -> None:
        self._sandboxes = sandboxes
        self._state = state
        self._shelf = sandboxes.root / SHELF
        self._bounds = _Bounds()
        self._pending: dict[JobName, dict[int, list[SandboxRecord]]] = {}
        self._locks: dict[JobName, threading.Lock] = {}
        self._shelved_jobs: set[JobName] = set()
        """The jobs on the shelf whose sandboxes are not in `_pending` yet."""

    def take_over(self, records: list[SandboxRecord]) -> list[SandboxRecord]:
        """Implement the argument `convert` of `Sandboxes`."""
        with suppress(OSError, DecodeError):
            data = (self._sandboxes.root / BOUNDS_FILE).read_bytes()
            self._bounds = json.decode(data, type=_Bounds)
        with suppress(FileNotFoundError):
            self._shelved_jobs = {JobName(name) for name in os.listdir(self._shelf)} - {".fence"}
        ready: list[SandboxRecord] = []
        for record in records:
            task = self._state.tasks.get(record.key)
            if task is None or task.fence != record.fence:
                self._add_pending(record)
                continue
            ready.append(record)
            if not task.is_live and not task.metadata.is_service:
                record.stage = self._judge(record.path)
            elif self._state.is_inherited(task.metadata) and not task.metadata.is_service:
                record.stage = Stage.INTERRUPTED
            else:
                with suppress(OSError):  # The disk is full. The stage is set all the same.
                    self._sandboxes.mark_launch(record, is_service=task.metadata.is_service)
        return ready

    def _add_pending(self, record: SandboxRecord) -> None:
        with suppress(ValueError):  # An operator has created the directory.
            instance = InstanceId.parse(record.key.task_id)
            self._pending.setdefault(instance.job, {}).setdefault(instance.number, []).append(
                record
            )

    def convert(self, job: JobName, numbers: Collection[int] | None) -> None:
        """Implement `Prepare`. This blocks, and raises OSError."""
        if job not in self._shelved_jobs and job not in self._pending:
            return
        with self._locks.setdefault(job, threading.Lock()):
            if job in self._shelved_jobs:
                for record in list(self._list_shelved(job)):
                    self._add_pending(record)
                self._shelved_jobs.remove(job)
            pending = self._pending.get(job, {})
            for number in list(pending if numbers is None else numbers):
                while pending.get(number):
                    self._convert_one(pending[number][-1])
                    pending[number].pop()
                pending.pop(number, None)
            if not pending:
                self._pending.pop(job, None)

    async def run(self, count_unsealed: Callable[[], int]) -> None:
        """Convert all results, as fast as they are sealed, and then delete the shelf."""
        jobs = self._shelved_jobs | self._pending.keys()
        for job in jobs:
            while job in self._shelved_jobs or job in self._pending:
                try:
                    await asyncio.to_thread(self._convert_batch, job)
                except OSError as error:
                    log.warning("results_not_converted", job=job, error=error.strerror)
                    await asyncio.sleep(60)
                while count_unsealed() >= CONVERTED_PER_BATCH:  # noqa: ASYNC110 - it has no event
                    await asyncio.sleep(_SEALING_POLL_S)
        if self._shelf.exists():
            await asyncio.to_thread(self._delete_shelf)
        if jobs:
            log.info("results_converted", jobs=len(jobs))

    def _convert_batch(self, job: JobName) -> None:
        numbers = list(islice(self._pending.get(job, {}).copy(), CONVERTED_PER_BATCH))
        self.convert(job, numbers)

    def _delete_shelf(self) -> None:
        os.sync()  # No rename out of the shelf may be undone after its sidecars are gone.
        remove_trees([str(self._shelf)])

    def _list_shelved(self, job: JobName) -> Iterator[SandboxRecord]:
        for task in (self._shelf / job).glob("*/*/"):
            key = TaskKey(JOBS, TaskId(task.name))
            names = set(os.listdir(task))
            for name in filter(str.isdecimal, names):
                yield read_record(key, task / name, names, self._sandboxes.clock)

    def _convert_one(self, record: SandboxRecord) -> None:
        if record.path.is_relative_to(self._shelf) and not self._move_from_shelf(record):
            return
        record.stage = self._judge(record.path)
        self._sandboxes.adopt(record)

    def _move_from_shelf(self, record: SandboxRecord) -> bool:
        """Move a sandbox to its usual path, unless the agent has the same attempt there.

        The directory goes last, so that a crash never parts it from a sidecar.
        """
        target = self._sandboxes.path(
            self._state.agent_id or AgentId(SHELF), record.key, record.fence
        )
        with self._sandboxes.lock_task(record.key):
            for parent in reversed(target.relative_to(self._sandboxes.root).parents):
                (self._sandboxes.root / parent).mkdir(PASSABLE, exist_ok=True)
            if target.exists():
                return False
            for sidecar in record.path.parent.glob(f"{record.fence}.*"):
                if not sidecar.is_dir(follow_symlinks=False):
                    with suppress(FileExistsError):
                        os.link(sidecar, target.with_name(sidecar.name), follow_symlinks=False)
            record.path.rename(target)
        record.path = target
        return True

    def _judge(self, sandbox: Path) -> Stage:
        """Return the stage of a finished sandbox, and record which of its files are results."""
        kind = digits = ""
        with suppress(OSError):
            kind, _, digits = os.readlink(f"{sandbox}{_CHECKSUM}").partition(":")
        if kind == "exempt":
            return Stage.LOG
        try:
            digests = _read_digests(sandbox)
            is_intact = self._is_intact(sandbox, kind, digits, digests)
        except OSError, DecodeError:
            return Stage.INTERRUPTED
        if not is_intact:
            return Stage.INTERRUPTED
        is_copy = digests is not None and digests.is_copy
        if is_copy:
            with suppress(OSError):  # It only lets a reader know why other files are missing.
                write_sidecar(sandbox, Sidecar.PRUNED, b"")
        if is_copy or kind in ("contents", "sizes"):
            _name_hidden_results(sandbox)
        return Stage.OPEN

    def _is_intact(self, sandbox: Path, kind: str, digits: str, digests: _Digests | None) -> bool:
        if digests is not None:
            return _matches_digests(sandbox, digests)
        bounds = self._bounds
        fence = int(sandbox.name)
        if bounds.incarnation == self._state.incarnation.id and fence > bounds.inherited_fence:
            return True  # It has not been through a reboot.
        if not kind:
            name = str(sandbox.relative_to(self._sandboxes.root))
            is_adopted = name in bounds.once_adopted | bounds.adopted
            is_unsynced = os.path.exists(f"{sandbox}{_UNSYNCED}")
            return fence <= bounds.legacy_fence and not (is_adopted or is_unsynced)
        covered, _, version = kind.partition(".")
        if covered == "silent":
            return True
        if covered not in ("contents", "sizes") or version not in _RULES:
            return False
        rule = _RULES[version].load(sandbox)
        return _compute_checksum(sandbox, rule, has_contents=covered == "contents") == digits


def _read_digests(sandbox: Path) -> _Digests | None:
    try:
        return msgpack.decode(Path(f"{sandbox}{_DIGESTS}").read_bytes(), type=_Digests)
    except FileNotFoundError:
        return None
    except DecodeError:  # It was not synced on the agent of the attempt, which has a checksum.
        if os.path.lexists(f"{sandbox}{_CHECKSUM}"):
            return None
        raise


def _matches_digests(sandbox: Path, digests: _Digests) -> bool:
    for path, recorded in digests.files.items():
        observed = None
        pattern = escape_pattern(os.fsdecode(path))
        for fields, chunks in read_results(sandbox, pattern, threading.Lock()):
            checksum = crc32(os.fsencode(fields.get("link", "")))
            for chunk in chunks:
                checksum = crc32(chunk, checksum)
            observed = recorded if fields.get("dropped") else _Sum(fields.get("size", 0), checksum)
        if observed != recorded:
            return False
    return True


def _list_results(sandbox: Path, rule: Contents) -> Iterator[str]:
    """Yield the files and links that a checksum covers, in its order."""
    with closing(walk_tree(sandbox, enters=rule.may_have_results, is_sorted=True)) as entries:
        for entry in entries:
            is_part = entry.path not in STREAMS and is_output_name(entry.path)
            is_result = rule.kind_of(entry.path, entry.info) is FileKind.RESULT
            if is_result and not (entry.is_directory or is_part):
                yield entry.path


def _compute_checksum(sandbox: Path, rule: Contents, *, has_contents: bool) -> str:
    checksum = 0
    for path in _list_results(sandbox, rule):
        for fields, chunks in read_results(sandbox, escape_pattern(path), threading.Lock()):
            size = fields.get("size", 0) + fields.get("dropped", 0)
            checksum = crc32(os.fsencode(f"{path}\0{size}\0{fields.get('link', '')}\0"), checksum)
            if has_contents:
                for chunk in chunks:
                    checksum = crc32(chunk, checksum)
    return f"{checksum:08x}"


def _name_hidden_results(sandbox: Path) -> None:
    """Add the hidden results of release 1.2 to the `outputs` of a sandbox. Raises OSError."""
    rule = Contents.load(sandbox)
    former = _list_results(sandbox, _Contents12.load(sandbox))
    hidden = {path for path in former if not rule.is_result_name(path)}
    if not hidden:
        return
    if not rule.outputs:
        hidden = {path.partition("/")[0] for path in hidden}
    patterns = [*(rule.outputs or [_HAD_NO_OUTPUTS, "*"]), *map(escape_pattern, sorted(hidden))]
    draft = f"{sandbox}.converted"
    replace_file(f"{sandbox}{Sidecar.OUTPUTS}", msgpack.encode(patterns), draft=draft, sync=True)
