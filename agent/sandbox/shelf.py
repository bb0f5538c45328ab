"""The finished sandboxes of jobs that the agent knows only by their place on the disk.

These are the copies from other agents, and the agent's own unfetched results beyond a number. So
neither its memory nor its start grows with them. The path of one is `JOB/INDEX/TASK/FENCE`, with
its notes beside it as usual. All methods block, and any thread may call them.
"""

import os
import re
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import DecodeError, Struct, json

from trimast.agent.sandbox.contents import Size
from trimast.model.ids import JobName, TaskId
from trimast.process.durable_files import write_all

SHELF: Final = ".kept"
"""The name of its directory among the sandboxes."""
_LEDGER: Final = ".ledger"
_HIGHEST_FENCE: Final = ".fence"
_PRIVATE: Final = 0o700
_TASK_ID: Final = re.compile(r"([^./\0][^/\0]*)\.\d+\.\d+", re.ASCII)


class Section(NamedTuple):
    """The sandboxes of one job, which are deleted together.

    Attributes:
        job_index: The log index of the job, since names are reused; 0 if no master knows the job.
    """

    job: JobName
    job_index: int


class Addition(Struct, frozen=True, array_like=True):
    """A line in the ledger of a section. It is not synced, since it only serves the accounting.

    Attributes:
        fence: The highest fence among the added sandboxes.
        scratch: The part of `size` that is no result. Both are negative after its deletion.
    """

    owner: str
    fence: int
    count: int
    size: Size
    scratch: Size = Size()


_decode_addition: Final = json.Decoder(Addition).decode


class Shelf:
    def __init__(self, sandboxes: Path) -> None:
        self.root: Final = sandboxes / SHELF
        self._fence_lock = threading.Lock()

    def path_of(self, section: Section) -> Path:
        return self.root / section.job / str(section.job_index)

    def find(self, task_id: TaskId) -> dict[int, Path]:
        """Return the sandboxes of a task by their fences. Any string is safe to look up."""
        parsed = _TASK_ID.fullmatch(task_id)
        found: dict[int, Path] = {}
        if parsed is None:
            return found
        job = f"{self.root}/{parsed[1]}"
        for index in _list_numbers(job):
            task = f"{job}/{index}/{task_id}"
            found |= {fence: Path(f"{task}/{fence}") for fence in _list_numbers(task)}
        return found

    def list_jobs(self) -> Iterator[JobName]:
        """Yield the names of the jobs, without keeping all of them in memory."""
        with suppress(FileNotFoundError), os.scandir(self.root) as entries:
            yield from (JobName(entry.name) for entry in entries if entry.name != _HIGHEST_FENCE)

    def list_sections(self, job: JobName) -> list[Section]:
        if "/" in job or job.startswith("."):
            return []
        return [Section(job, index) for index in _list_numbers(f"{self.root}/{job}")]

    def list_sandboxes(self, section: Section) -> Iterator[Path]:
        with suppress(FileNotFoundError), os.scandir(self.path_of(section)) as tasks:
            for task in tasks:
                yield from (Path(f"{task.path}/{fence}") for fence in _list_numbers(task.path))

    def create(self, section: Section) -> Path:
        """Return the directory of a section, which is created if necessary. Raises OSError."""
        path = self.path_of(section)
        self.root.mkdir(_PRIVATE, parents=True, exist_ok=True)
        path.mkdir(parents=True, exist_ok=True)
        return path

    def add(self, section: Section, addition: Addition) -> None:
        """Append to the ledger of a section, if the disk has room."""
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
        with suppress(OSError):
            ledger = os.open(self.path_of(section) / _LEDGER, flags, 0o600)
            try:
                write_all(ledger, b"\n" + json.encode(addition))
            finally:
                os.close(ledger)

    def read_ledger(self, section: Section) -> tuple[list[Addition], float]:
        """Return the intact lines of a ledger, and the Unix time of the section's last growth."""
        path = self.path_of(section)
        additions: list[Addition] = []
        changed_s = 0.0
        with suppress(OSError):
            changed_s = path.stat().st_mtime
            for line in (path / _LEDGER).read_bytes().split(b"\n")[1:]:
                with suppress(DecodeError):
                    additions.append(_decode_addition(line))
        return additions, changed_s

    def read_highest_fence(self) -> int:
        """Return a bound on the fences of the sandboxes that were moved here."""
        try:
            return int(os.readlink(self.root / _HIGHEST_FENCE))
        except OSError, ValueError:
            return 0

    def raise_highest_fence(self, fence: int) -> None:
        """Call this before sandboxes are moved here. Raises OSError."""
        with self._fence_lock:
            if fence > self.read_highest_fence():
                draft = self.root.with_name(SHELF + _HIGHEST_FENCE)
                draft.unlink(missing_ok=True)
                draft.symlink_to(str(fence))
                draft.rename(self.root / _HIGHEST_FENCE)


def is_shelved(sandbox: Path) -> bool:
    shelf, _job, _index, task, _fence = sandbox.parts[-5:]
    return shelf == SHELF and task != "runs"


def _list_numbers(directory: str) -> list[int]:
    try:
        return [int(name) for name in os.listdir(directory) if name.isdecimal()]
    except OSError, ValueError:
        return []
