"""Finds and reads the files of launches, which are in a pack, in a sandbox, or in both.

A pack has precedence. The sandbox of a sealed attempt contributes only its scratch files.
All methods block, and any thread may call them.
"""

import os
import stat
import threading
from collections.abc import Callable, Collection, Generator, Iterable, Iterator
from contextlib import closing
from fnmatch import fnmatchcase
from itertools import chain
from pathlib import Path
from typing import Any, Final

from msgspec import Struct

from trimast.agent.packs.format import PackDamaged, Row, Summary, yield_zeros
from trimast.agent.packs.records import PackDeleted, Record
from trimast.agent.packs.store import PackStore, Sealed
from trimast.agent.sandbox.contents import Contents, FileKind, validate_not_deleted
from trimast.agent.sandbox.output_files import ResultFile, read_results
from trimast.agent.sandbox.sandboxes import Sandboxes, SandboxRecord, Stage
from trimast.auth.principal import current_principal
from trimast.model.access import Verb
from trimast.model.ids import JOBS, JobName, TaskKey
from trimast.model.jobs.info import InstanceId, task_id_of
from trimast.model.jobs.patterns import BOTH_STREAMS, unescape_pattern
from trimast.output.protocol import STREAMS, WHOLE, FileQuery
from trimast.process.user_paths import parts_of

INTERRUPTED: Final = "its machine has restarted, and the files had not reached the disk"

Prepare = Callable[[JobName, Collection[int] | None], None]
"""Makes the results of some instances, or with None of all, findable."""


class Run(Struct):
    """A launch of a task, which may be an attempt of an instance.

    Attributes:
        fence: 0 for a task that shares the sandbox of its executor.
    """

    key: TaskKey
    number: int
    attempt: int
    fence: int
    sandbox: SandboxRecord | None = None
    sealed: Sealed | None = None

    def can_serve(self, *, may_be_partial: bool = False) -> bool:
        """Return whether a route may send its contents. Otherwise it reports `INTERRUPTED`."""
        if self.sealed is not None or may_be_partial:
            return True
        return self.sandbox is not None and self.sandbox.stage is not Stage.INTERRUPTED


class Reader:
    """The one reader of an agent.

    Args:
        rotation: The lock of the log rotation, which changes offsets in files.
    """

    def __init__(
        self,
        sandboxes: Sandboxes,
        store: PackStore,
        rotation: threading.Lock,
        prepare: Prepare = lambda _job, _numbers: None,
    ) -> None:
        self.sandboxes: Final = sandboxes
        self.store: Final = store
        self.rotation: Final = rotation
        self._prepare = prepare

    def list_launches(self, key: TaskKey) -> list[Run]:
        """Return the launches of a task, newest first. Any id is safe to look up."""
        instance = parse_instance(key)
        if instance is None:
            records = self.sandboxes.list_records(key)
            runs = [Run(key, 0, 0, record.fence, record) for record in records]
        else:
            runs = self._list_attempts(instance.job, [instance.number], instance.attempt)
        return sorted(runs, key=lambda run: -run.fence)

    def find_launch(self, key: TaskKey, fence: int | None = None) -> Run | None:
        """Return the launch with this fence, by default the newest."""
        for run in self.list_launches(key):
            if fence in (None, run.fence):
                return run
        host = self.sandboxes.find_host(key, fence)
        return None if host is None else Run(key, 0, 0, fence or 0, host)

    def find_attempts(
        self, job: JobName, since: int, numbers: Collection[int], attempt: int
    ) -> dict[int, Run]:
        """Return one attempt of some instances of the job with the log index `since`."""
        found: dict[int, Run] = {}
        for run in self._list_attempts(job, numbers, attempt):
            # Later jobs with the same name have later fences.
            if since <= run.fence <= found.get(run.number, run).fence:
                found[run.number] = run
        return dict(sorted(found.items()))

    def list_all(self, job: JobName, numbers: Collection[int] | None) -> list[Run]:
        """Return all attempts of some instances, or with None of all, of the jobs with a name."""
        self._prepare(job, numbers)
        records = self.sandboxes.list_records_of_job(job)
        runs = self._merge(job, records, self.store.find(job, numbers))
        return [run for run in runs if numbers is None or run.number in numbers]

    def _list_attempts(self, job: JobName, numbers: Collection[int], attempt: int) -> list[Run]:
        self._prepare(job, numbers)
        keys = (TaskKey(JOBS, task_id_of(job, number, attempt)) for number in numbers)
        # A pack is published before its sandboxes are forgotten, so this order never misses one.
        records = list(chain.from_iterable(map(self.sandboxes.list_records, keys)))
        packed = self.store.find(job, numbers)
        return self._merge(job, records, (s for s in packed if s.entry.attempt == attempt))

    def _merge(
        self, job: JobName, records: Iterable[SandboxRecord], packed: Iterable[Sealed]
    ) -> list[Run]:
        runs: dict[tuple[TaskKey, int], Run] = {}
        for sealed in packed:
            number, attempt, fence = sealed.entry[:3]
            key = TaskKey(JOBS, task_id_of(job, number, attempt))
            runs[key, fence] = Run(key, number, attempt, fence, sealed=sealed)
        for record in records:
            if run := runs.get((record.key, record.fence)):
                run.sandbox = record
                if record.stage is Stage.LOG:
                    run.sealed = None  # Its pack has only the end of its output.
            elif record.stage is not Stage.SEALED or self.find_sealed(record) is not None:
                instance = InstanceId.parse(record.key.task_id)
                run = Run(record.key, instance.number, instance.attempt, record.fence, record)
                runs[record.key, record.fence] = run
        return list(runs.values())

    def find_sealed(self, record: SandboxRecord) -> Sealed | None:
        instance = InstanceId.parse(record.key.task_id)
        for sealed in self.store.find(instance.job, [instance.number]):
            if (sealed.entry.attempt, sealed.entry.fence) == (instance.attempt, record.fence):
                return sealed
        return None

    def refresh(self, run: Run) -> None:
        """Let a run have the pack that was published since it was found."""
        if run.sealed is None and run.sandbox is not None and run.sandbox.stage is Stage.SEALED:
            run.sealed = self.find_sealed(run.sandbox)

    def owner_of(self, run: Run) -> str:
        """Return the user with access to a launch. After a handover, another has started it."""
        if run.sealed is None:
            assert run.sandbox is not None
            return self.sandboxes.current_owner_of(run.sandbox)
        pack = run.sealed.pack
        return self.sandboxes.find_recipient(pack.job, run.fence) or pack.owner

    def validate_read_access(self, run: Run) -> str | None:
        """Return why the current user may not read the files of a launch, or None if they may."""
        principal = current_principal()
        if principal.validate_permission(Verb.LOGS) is None:
            return None  # This user may read all files.
        return principal.validate_permission(Verb.LOGS, self.owner_of(run))

    def is_intact(self, run: Run, *, reads_blobs: bool) -> bool:
        """Return whether the results of an attempt are as it has written them."""
        self.refresh(run)
        if run.sealed is None:
            return run.can_serve()
        try:
            with Record(self.store, run.sealed) as record:
                record.check(reads_blobs=reads_blobs)
        except PackDamaged, PackDeleted:
            return False
        return True

    def read(
        self, run: Run, query: FileQuery, *, checks_hard_links: bool = False
    ) -> Generator[ResultFile, None, str]:
        """Yield the files that a query selects. Return why matching files may be missing, or "".

        Raises:
            PackDamaged: The file that was yielded last is damaged, or one is missing.
            PackDeleted: The collector has deleted the files meanwhile.
            OSError: See `read_results`.
        """
        if run.sealed is None:
            assert run.sandbox is not None
            with self.sandboxes.pin(run.sandbox) as is_whole:
                if is_whole:
                    return (yield from self._read_sandbox(run.sandbox, query, checks_hard_links))
            self.refresh(run)
        if run.sealed is None:
            raise PackDeleted
        with Record(self.store, run.sealed) as record:
            has_found = yield from _read_record(record, query)
        is_one_file = unescape_pattern(query.pattern) is not None
        if query.is_result or query.pattern in ("*", BOTH_STREAMS) or (has_found and is_one_file):
            return ""
        assert record.summary is not None
        return (yield from self._read_scratch(run, query, record.summary, checks_hard_links))

    def _read_sandbox(
        self, sandbox: SandboxRecord, query: FileQuery, checks_hard_links: bool
    ) -> Generator[ResultFile, None, str]:
        has_found = yield from self._read_files(sandbox.path, query, checks_hard_links)
        if sandbox.is_forgotten:  # That happens before the first file is deleted.
            raise PackDeleted
        is_one_file = unescape_pattern(query.pattern) is not None
        if query.pattern in STREAMS or query.is_result or (has_found and is_one_file):
            return ""
        return validate_not_deleted(sandbox.path, query.pattern) or ""

    def _read_scratch(
        self, run: Run, query: FileQuery, summary: Summary, checks_hard_links: bool
    ) -> Generator[ResultFile, None, str]:
        """Yield the matching files of a sealed attempt that are no results, if they still exist."""
        pattern = query.pattern
        name = unescape_pattern(pattern)
        if name is not None and os.fsencode(name) in summary.inputs:
            return f"{name} was an unchanged copy of the job's input, and was deleted"
        rule = Contents(summary.outputs, has_environment=summary.has_environment)
        if not summary.has_scratch or rule.covers(pattern):
            return ""
        sandbox = run.sandbox
        if sandbox is not None:
            try:
                has_found = yield from self._read_files(
                    sandbox.path, query, checks_hard_links, kinds=(FileKind.SCRATCH,)
                )
            except FileNotFoundError:
                has_found = False
            if has_found and name is not None:
                return ""
            if not sandbox.is_forgotten:
                return validate_not_deleted(sandbox.path, pattern) or ""
        return (
            "the files that are not results were deleted, or are on another agent; to keep"
            f" {pattern}, name it with --outputs"
        )

    def _read_files(
        self,
        sandbox: Path,
        query: FileQuery,
        checks_hard_links: bool,
        kinds: Collection[FileKind] | None = None,
    ) -> Generator[ResultFile, None, bool]:
        files = read_results(
            sandbox,
            query.pattern,
            self.rotation,
            part=query.part,
            checks_hard_links=checks_hard_links,
            is_result=query.is_result,
            has_directories=query.has_directories,
            kinds=kinds,
        )
        has_found = False
        with closing(files):
            for file in files:
                has_found = True
                yield file
        return has_found


def parse_instance(key: TaskKey) -> InstanceId | None:
    """Return the attempt that a task is, or None if it belongs to no job."""
    if key.framework_id != JOBS:
        return None
    try:
        return InstanceId.parse(key.task_id)
    except ValueError:
        return None


def _read_record(record: Record, query: FileQuery) -> Generator[ResultFile, None, bool]:
    """Yield the matching files of a record, and return whether there were any."""
    pattern = query.pattern
    name = unescape_pattern(pattern)
    encoded = None if name is None else os.fsencode("/".join(parts_of(name)))

    def is_wanted(row: Row) -> bool:
        if stat.S_ISDIR(row.mode) and not query.has_directories:
            return False
        if encoded is not None:
            return row.path == encoded
        return pattern == "*" or fnmatchcase(os.fsdecode(row.path), pattern)

    has_found = False
    for row, data in record.read_rows(is_wanted, is_listing=query.is_listing):
        has_found = True
        fields = describe_row(row, name or os.fsdecode(row.path), query)
        if not stat.S_ISREG(row.mode):
            yield fields, ()
        elif not row.blob:
            begin, end = query.part.clip(row.size, fields.get("dropped", 0))
            yield fields, (data[begin:end],)
        else:
            yield from _read_blob(record, row, fields, query)
        if encoded is not None:
            break
    return has_found


def _read_blob(
    record: Record, row: Row, fields: dict[str, Any], query: FileQuery
) -> Iterator[ResultFile]:
    """Yield a large file. If a later block is damaged, zeros keep the framing up to the error."""
    begin, end = query.part.clip(row.size, fields.get("dropped", 0))
    if query.is_listing:
        end = begin
    errors: list[OSError] = []

    def pad(chunks: Iterator[bytes]) -> Iterator[bytes]:
        left = end - begin
        try:
            for chunk in chunks:
                left -= len(chunk)
                yield chunk
        except PackDamaged as error:
            errors.append(error)
            yield from yield_zeros(left)

    with closing(record.read_contents(row, b"", begin, end)) as chunks:
        first = next(chunks, b"")
        yield fields, pad(chain([first], chunks))
    if errors:
        raise errors[0]


def describe_row(row: Row, path: str, query: FileQuery) -> dict[str, Any]:
    """Return the fields of the `FileHeader` of a row."""
    if stat.S_ISLNK(row.mode):
        return {"path": path, "link": os.fsdecode(row.link)}
    if stat.S_ISDIR(row.mode):
        return {"path": path, "mode": stat.S_IMODE(row.mode), "is_directory": True}
    fields: dict[str, Any] = {"path": path, "size": row.size}
    if path in STREAMS:
        fields["dropped"] = row.dropped
        if row.carried:
            fields["carried"] = row.carried
        if query.part != WHOLE:
            fields["rotated"] = 0
        return fields
    fields["mode"] = stat.S_IMODE(row.mode)
    if row.mode & stat.S_IXUSR:
        fields["is_executable"] = True
    if query.is_result:
        fields["is_written"] = True
    return fields
