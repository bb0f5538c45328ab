"""Deletes whole sandboxes, so that none is ever found half deleted. All functions block."""

import io
import math
import os
import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog

from trimast.agent.sandbox.sandboxes import PRIVATE, Sandboxes, SandboxRecord

log = structlog.get_logger()

TRASH: Final = ".trash"
"""The directory, among the sandboxes, to which they are moved before they are deleted."""
PROCESSES_MAX: Final = 16
PATHS_PER_PROCESS: Final = 32
_ERROR_BYTES_MAX: Final = 500


def move_to_trash(sandboxes: Sandboxes, forgotten: Sequence[SandboxRecord]) -> str:
    """Move sandboxes to the trash, and return the prefix of their names there."""
    batch = os.urandom(4).hex()
    for number, sandbox in enumerate(forgotten):
        with sandboxes.lock_task(sandbox.host or sandbox.key) as has_other_runs:
            # One rename is enough for the only run of a task, with its sidecars and parents.
            path = sandbox.path if has_other_runs else sandbox.path.parent.parent
            move_tree_to_trash(sandboxes.root, path, f"{batch}.{number}")
        if has_other_runs:
            for sidecar in sandbox.path.parent.glob(f"{sandbox.fence}.*"):
                with suppress(OSError):
                    sidecar.unlink()
    # The path of a sandbox ends with FRAMEWORK/executors/TASK/runs/RUN.
    for executors in {sandbox.path.parents[2] for sandbox in forgotten}:
        with suppress(OSError):  # The framework has other tasks.
            executors.rmdir()
            executors.parent.rmdir()
    return batch


def move_tree_to_trash(root: Path, path: Path, name: str) -> None:
    """Move a directory to the trash, or delete it if that is impossible."""
    target = f"{root}/{TRASH}/{name}"
    if not _try_move(path, target):
        empty_trash(root)  # A full disk may have no room for another name.
        if not _try_move(path, target):
            remove_trees([str(path)])


def empty_trash(root: Path, prefix: str = "") -> None:
    """Delete the names in the trash that have a prefix, and create the trash if there is none."""
    trash = root / TRASH
    try:
        trash.mkdir(PRIVATE, exist_ok=True)
        directory = os.open(trash, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            if names := [name for name in os.listdir(directory) if name.startswith(prefix)]:
                # Make the renames durable first. Otherwise a power failure could move a sandbox
                # back to its old path after some of its files were deleted.
                os.fsync(directory)
                remove_trees([f"{trash}/{name}" for name in names])
        finally:
            os.close(directory)
    except OSError as error:
        log.warning("sandboxes_not_deleted", path=str(trash), error=error.strerror)


def _try_move(path: Path, target: str) -> bool:
    """Rename a path, and return whether it is gone. A path that was missing counts as moved."""
    try:
        os.rename(path, target)
    except OSError:
        return not os.path.lexists(path)
    return True


def remove_trees(paths: list[str]) -> None:
    """Delete in parallel, since a disk may wait for a discard after each directory."""
    count = min(PROCESSES_MAX, math.ceil(len(paths) / PATHS_PER_PROCESS))
    with ThreadPoolExecutor(count, thread_name_prefix="rm") as pool:
        list(pool.map(_run_rm, (paths[number::count] for number in range(count))))


def _run_rm(paths: list[str]) -> None:
    """Delete directory trees with `rm`.

    A Python thread would wait for the GIL after every system call while the event loop is busy.
    """
    if _run(["rm", "-rf", "--", *paths]):
        # A task may leave read-only directories. Those do not stop root, whose `chmod` could reach
        # the files of others through the links of a user who is still running.
        if os.geteuid() != 0:
            _run(["chmod", "-R", "u+rwX", "--", *paths])
        if error := _run(["rm", "-rf", "--", *paths]):
            log.warning("sandboxes_not_deleted", error=error)


def _run(command: list[str]) -> str:
    """Run a command, and return its first error, or "" if it succeeds."""
    try:
        with subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
        ) as process:
            assert process.stderr is not None
            first_line = process.stderr.readline(_ERROR_BYTES_MAX).decode(errors="replace").strip()
            while process.stderr.read(io.DEFAULT_BUFFER_SIZE):
                pass  # There may be an error for each file of a user, so they are not kept.
    except OSError as error:
        return str(error)
    if process.returncode == 0:
        return ""
    return first_line or f"{command[0]} has failed"
