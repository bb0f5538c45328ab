"""Copies a package for its build, since backends write beside the source and reuse old output."""

import os
import shutil
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from trimast.jobs.environments.inputs import BUILD_OUTPUT

_COPIED_BYTES_MAX: Final = 8 * 2**20
"""A larger file is taken for data, which builds only read, and is linked."""
_GIT_TIMEOUT_S: Final = 120


@contextmanager
def copy_for_build(directory: Path, files: Iterable[Path], project: Path | None) -> Iterator[Path]:
    """Yield a temporary directory with these files of `directory`. Raises OSError.

    The copy has the surroundings of the original, up to the top of its repository or project, so
    that a backend finds `../README.md` and derives the same version from Git.
    """
    repository = _find_repository(directory)
    enclosing = [path for path in (repository, project) if path and directory.is_relative_to(path)]
    top = min([directory, *enclosing])
    with TemporaryDirectory(prefix="trimast-") as temporary:

        def mirror(path: Path) -> Path:
            return Path(temporary, path.relative_to(top.parent))

        mirror(directory).mkdir(parents=True, exist_ok=True)
        for file in files:
            if file.name != "CMakeCache.txt":  # It would lead the build to the original.
                _copy_file(file, mirror(file))
        for parent in directory.relative_to(top).parents:
            for neighbor in (top / parent).iterdir():
                if neighbor.name not in (".git", *BUILD_OUTPUT) and not mirror(neighbor).exists():
                    mirror(neighbor).symlink_to(neighbor)
        if repository is not None:
            # A backend that needs Git reports its absence.
            with suppress(FileNotFoundError, subprocess.SubprocessError):
                _share_history(repository, mirror(repository))
        yield mirror(directory)


def list_history_files(directory: Path) -> list[Path]:
    """Return the paths that change with the commit or the tags of a directory's repository."""
    try:
        private, common = _find_git_directories(directory)
    except OSError, subprocess.SubprocessError:
        return []
    references = [common / name for name in ("refs/heads", "refs/tags", "packed-refs", "reftable")]
    return [private / "HEAD", *references]


def _copy_file(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    with suppress(FileNotFoundError):  # It was a temporary file, or is a broken link.
        if source.stat().st_size > _COPIED_BYTES_MAX:
            target.symlink_to(source)
        else:
            shutil.copy2(source, target)


def _find_repository(directory: Path) -> Path | None:
    candidates = (directory, *directory.parents)
    return next((path for path in candidates if os.path.exists(path / ".git")), None)


def _share_history(repository: Path, copy: Path) -> None:
    """Make a copy a working tree of a repository, without writing to that repository.

    Source: gitrepository-layout(5), "commondir".
    """
    private, common = _find_git_directories(repository)
    (copy / ".git").mkdir()
    (copy / ".git/commondir").write_bytes(bytes(common))
    for pattern in ("HEAD", "index", "sharedindex.*", "reftable/*"):
        for file in private.glob(pattern):
            target = copy / ".git" / file.relative_to(private)
            target.parent.mkdir(exist_ok=True)
            shutil.copy2(file, target)
    # The copy lacks files, but must be dirty only if the original is.
    tracked = _run_git(repository, "ls-files", "-z").split(b"\0")
    modified = _run_git(repository, "ls-files", "-z", "--modified").split(b"\0")
    unchanged = b"\0".join(set(tracked) - set(modified))
    _run_git(copy, "update-index", "--assume-unchanged", "-z", "--stdin", stdin=unchanged)


def _find_git_directories(directory: Path) -> tuple[Path, Path]:
    """Return the Git directory of a working tree, and the one that all working trees share."""
    output = _run_git(directory, "rev-parse", "--git-dir", "--git-common-dir")
    private, common = os.fsdecode(output).splitlines()
    return directory / private, directory / common


def _run_git(directory: Path, *arguments: str, stdin: bytes = b"") -> bytes:
    # In a hook, variables such as GIT_INDEX_FILE would lead from the copy to the original.
    variables = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    return subprocess.check_output(
        ["git", *arguments],
        cwd=directory,
        env=variables,
        input=stdin,
        stderr=subprocess.DEVNULL,
        timeout=_GIT_TIMEOUT_S,
    )
