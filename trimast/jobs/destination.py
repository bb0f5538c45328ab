"""Copies output into a user's directory without overwriting the user's own files.

Files are downloaded to a staging directory, and moved into place only after all were checked. A
receipt in the directory tells the copies of a job's files from the files of others.
"""

import errno
import filecmp
import json
import os
import shutil
import tempfile
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, Self

from trimast.jobs.locations import JobLocations
from trimast.jobs.receipts import RECEIPT, REPLACED, STAGING, Copy, read_receipt
from trimast.net.client.responses import JobRow

PATHS_SHOWN: Final = 3


class Origin(NamedTuple):
    """The attempt that counts for an instance, and whether it has succeeded."""

    attempt: int | None = None
    is_success: bool = False


def find_origins(found: JobLocations) -> dict[str, Origin]:
    """Return the origin of each started instance's files, by its number as paths have it."""
    return {
        str(number): Origin(location.attempt, location.state == "done")
        for location in found.locations
        if location.attempt is not None
        for number in location.numbers
    }


def _replace(source: str, target: str) -> None:
    """Move a file or a directory, also through a user's link to another file system."""
    try:
        os.replace(source, target)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        with tempfile.TemporaryDirectory(prefix=STAGING, dir=os.path.dirname(target)) as beside:
            os.replace(shutil.move(source, beside), target)


class Destination:
    """A directory that receives files of one job. All paths are relative to it.

    Args:
        overwrites: Also replace the files of other jobs, and those that the user has changed.
        may_mix: Accept other files that could be taken for results.
        is_in_place: The directory stands for the sandbox. Files from before the submission are
            replaced, as if the job had run there, and kept in `REPLACED`. Later jobs get the
            copies, which have no receipt.

    Attributes:
        staging: Where to write the new files. It exists inside the `with` statement.
    """

    def __init__(
        self,
        directory: Path,
        job: JobRow,
        *,
        overwrites: bool,
        may_mix: bool,
        is_in_place: bool = False,
    ) -> None:
        self._replaces_before_ns = job["submitted_at_ms"] * 10**6 if is_in_place else None
        self.directory: Final = directory
        self._name = job["name"]
        self._job = f"{os.path.basename(job['name'])} {job['index']} {job['submitted_at_ms']}"
        self._overwrites = overwrites
        self._may_mix = may_mix or job["is_service"]
        self._receipt: dict[str, Copy] = {}

    def __enter__(self) -> Self:
        self._is_new = not self.directory.exists()
        if not self._is_new and not self.directory.is_dir():
            raise FileExistsError(
                f"nothing was copied, because {self.directory} is not a directory; name another"
                " directory for the results"
            )
        self.directory.mkdir(parents=True, exist_ok=True)
        self.staging = Path(tempfile.mkdtemp(prefix=STAGING, dir=self.directory))
        return self

    def __exit__(self, *_error: object) -> None:
        shutil.rmtree(self.staging, ignore_errors=True)
        if self._is_new:
            with suppress(OSError):  # It stays unless it is empty.
                self.directory.rmdir()

    def commit(
        self, staged: Mapping[str, Origin], existing: Mapping[str, Origin | None]
    ) -> str | None:
        """Move the staged files into place, and return a warning about the files that were there.

        Args:
            staged: The attempt that has written each file in `staging`.
            existing: The files that could be taken for results, each with the deciding attempt of
                its instance, if that was just read completely.

        Raises:
            FileExistsError: Files are in the way. Nothing was changed.
            OSError: A file cannot be written.
        """
        self._receipt = read_receipt(self.directory)
        others = existing.keys() - staged.keys()
        superseded = {path for path in others if self._is_superseded(path, existing[path])}
        foreign = [path for path in others if not self._is_own(path)]
        mixture = (
            f"mixed with files that were there before: {self._format(foreign)}; delete them, or"
            " use an empty directory"
        )
        if foreign and not self._may_mix:
            raise FileExistsError(f"nothing was copied, because {self._name} would be {mixture}")
        obstacles = self._find_obstacles(staged)
        precious = [path for path in obstacles if not self._is_replaceable(path, staged.get(path))]
        if precious and not self._overwrites:
            raise FileExistsError(
                f"nothing was copied, because {self._name} would overwrite other results, or files"
                f" of your own: {self._format(precious)}; use another directory, or pass"
                " --overwrite (in Python: overwrite=True)"
            )
        warning = None
        if self._replaces_before_ns is not None:
            warning = self._set_aside(obstacles)
        for path in (superseded | obstacles) - staged.keys():
            (self.directory / path).unlink(missing_ok=True)
            self._receipt.pop(path, None)
        try:
            self._move(staged)
        except OSError as error:
            if warning is None:
                raise
            raise OSError(f"{error}; {warning}") from error
        if foreign:
            return f"the output of {self._name} was copied, but is {mixture}"
        return warning

    def _set_aside(self, paths: Iterable[str]) -> str | None:
        """Keep the files that would change. The job has not seen those that Git ignores."""
        changing = [path for path in paths if not self._is_identical(path)]
        if not changing:
            return None
        (self.directory / REPLACED).mkdir(exist_ok=True)
        prefix = f"{os.path.basename(self._name)}."
        place = Path(tempfile.mkdtemp(prefix=prefix, dir=self.directory / REPLACED))
        for path in changing:
            (place / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.move(self.directory / path, place / path)
        place.with_name(".gitignore").write_text("*\n", encoding="ascii")
        return f"the earlier contents of {self._format(changing)} are in {place}"

    def _find_obstacles(self, staged: Iterable[str]) -> set[str]:
        """Return the files and links in the place of a new file, or of one of its parents."""
        tops = set(os.listdir(self.directory))
        obstacles = set[str]()
        for path in staged:
            top, *names = path.split("/")
            if top not in tops:
                continue
            place = top
            while names and self._is_directory(place):
                place += f"/{names.pop(0)}"
            if self._is_directory(place):
                raise FileExistsError(
                    f"nothing was copied, because the directory {self.directory / place} is in the"
                    " place of a file; move it away"
                )
            if os.path.lexists(self.directory / place):
                obstacles.add(place)
        return obstacles

    def _is_directory(self, path: str) -> bool:
        """Follow only the links at the top, which are the user's. A task may have made the rest."""
        target = self.directory / path
        return target.is_dir() and not ("/" in path and target.is_symlink())

    def _is_own(self, path: str) -> bool:
        """Return whether a file is an unchanged copy from this job."""
        copy = self._receipt.get(path)
        return copy is not None and copy == self._describe(
            f"{self.directory}/{path}", Origin(copy.attempt, copy.is_success)
        )

    def _yields_to(self, path: str, origin: Origin | None) -> bool:
        """Return whether a file is from this job, and no better than those of another attempt."""
        if not self._is_own(path):
            return False
        # The copy of a lost result is the only one, and the retry may have failed.
        return not self._receipt[path].is_success or (origin is not None and origin.is_success)

    def _is_superseded(self, path: str, origin: Origin | None) -> bool:
        """Return whether a file is left from an attempt that no longer counts."""
        if origin is None or not self._yields_to(path, origin):
            return False
        return self._receipt[path].attempt != origin.attempt

    def _is_replaceable(self, path: str, origin: Origin | None) -> bool:
        if self._yields_to(path, origin):
            return True
        old = self.directory / path
        limit_ns = self._replaces_before_ns
        is_file = origin is not None and not old.is_symlink()
        if limit_ns is not None and is_file and old.stat().st_mtime_ns < limit_ns:
            return True
        return self._is_identical(path)

    def _is_identical(self, path: str) -> bool:
        old = self.directory / path
        new = self.staging / path
        if old.is_symlink() or new.is_symlink():
            return old.is_symlink() and new.is_symlink() and old.readlink() == new.readlink()
        return filecmp.cmp(old, new, shallow=False)

    def _move(self, staged: Mapping[str, Origin]) -> None:
        if not any(self.staging.iterdir()):
            return
        staging = str(self.staging)
        copies = {path: self._describe(f"{staging}/{path}", each) for path, each in staged.items()}
        try:
            self._move_entries("")
        except BaseException:
            copies = {
                p: copy for p, copy in copies.items() if not os.path.lexists(f"{staging}/{p}")
            }
            raise
        finally:
            self._receipt |= copies
            if self._replaces_before_ns is None:
                (self.staging / RECEIPT).write_text(json.dumps(self._receipt), encoding="ascii")
                (self.staging / RECEIPT).replace(self.directory / RECEIPT)

    def _move_entries(self, prefix: str) -> None:
        """Move the contents of a staged directory. A new directory takes one rename."""
        for entry in list(os.scandir(f"{self.staging}/{prefix}")):
            path = prefix + entry.name
            target = f"{self.directory}/{path}"
            if entry.is_dir(follow_symlinks=False) and os.path.isdir(target):
                self._move_entries(f"{path}/")
            elif not (entry.is_dir(follow_symlinks=False) and os.path.lexists(target)):
                _replace(entry.path, target)  # An empty directory displaces no file.

    def _describe(self, path: str, origin: Origin) -> Copy:
        status = os.lstat(path)
        return Copy(self._job, *origin, status.st_size, status.st_mtime_ns)

    def _format(self, paths: Collection[str]) -> str:
        shown = ", ".join(str(self.directory / path) for path in sorted(paths)[:PATHS_SHOWN])
        if len(paths) > PATHS_SHOWN:
            shown += f", ... ({len(paths):,} in all)"
        return shown
