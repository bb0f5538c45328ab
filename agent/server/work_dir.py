"""Creates and locks the agent's work directory, and defines its layout."""

import fcntl
import os
from pathlib import Path
from typing import Final

from trimast.agent.launcher.journal import NAME as LAUNCHER_JOURNAL
from trimast.agent.launcher.journal_format import HEADER_BYTES, JournalVersionError, check_version
from trimast.agent.migrations import validate_sandboxes
from trimast.process.durable_files import sync_directory

VOLUMES: Final = "volumes"
_JOURNAL: Final = "meta/journal"
_LAUNCHER: Final = "launcher"


class WorkDirUnusable(Exception):
    """The work directory cannot be used. The message names the directory and the problem."""


class WorkDir:
    """The work directory, which is locked from `open_work_dir` until `close` or process exit."""

    def __init__(self, path: Path, lock: int) -> None:
        self.path = path
        self._lock = lock

    @property
    def journal(self) -> Path:
        return self.path / _JOURNAL

    @property
    def incarnation(self) -> Path:
        return self.path / "meta" / "incarnation"

    @property
    def failures(self) -> Path:
        return self.path / "meta" / "failures"

    @property
    def launcher(self) -> Path:
        return self.path / _LAUNCHER

    @property
    def fetcher(self) -> Path:
        return self.path / "fetch"

    @property
    def caches(self) -> Path:
        return self.path / "caches"

    @property
    def packs(self) -> Path:
        return self.path / "packs"

    @property
    def logs(self) -> Path:
        return self.path / "logs"

    @property
    def sandboxes(self) -> Path:
        return self.path / "slaves"

    @property
    def volumes(self) -> Path:
        return self.path / VOLUMES

    def close(self) -> None:
        """Release the lock."""
        os.close(self._lock)


def open_work_dir(path: Path) -> WorkDir:
    """Create missing directories, and lock the work directory. Raises WorkDirUnusable."""
    path = path.absolute()
    try:
        _check_format(path)
        for directory in (path / "meta", path / "slaves"):
            directory.mkdir(parents=True, exist_ok=True)
        # Users of tasks can reach their sandboxes, but cannot list those of others.
        os.chmod(path / "slaves", 0o711)
        for directory in (path / "meta", path, path.parent):
            sync_directory(directory)
        lock = os.open(path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise WorkDirUnusable(f"work_dir {path} cannot be used: {error}") from error
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        os.close(lock)
        raise WorkDirUnusable(f"work_dir {path} is in use by another agent") from error
    return WorkDir(path, lock)


def _check_format(path: Path) -> None:
    """Refuse the directory of an incompatible version before anything in it is changed."""
    if reason := validate_sandboxes(path / "slaves"):
        raise WorkDirUnusable(f"work_dir {path} {reason}")
    for journal in (path / _JOURNAL, path / _LAUNCHER / LAUNCHER_JOURNAL):
        try:
            with journal.open("rb") as file:
                check_version(file.read(HEADER_BYTES))
        except FileNotFoundError:
            continue
        except JournalVersionError as error:
            raise WorkDirUnusable(
                f"work_dir {path} was written by an incompatible version of Trimast, and was left"
                f" unchanged: {error}. Stop its tasks by running that version's agent with"
                " --recover cleanup, then delete the directory or choose another --work-dir"
            ) from error
