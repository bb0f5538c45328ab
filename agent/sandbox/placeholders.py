"""Creates the placeholders of a task, after its files and before its start."""

import os
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from trimast.agent.launcher.json_codec import DecodeError, Decoder, encode
from trimast.agent.sandbox.contents import Sidecar, write_sidecar
from trimast.agent.sandbox.fetcher.sandbox_tree import SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.model.jobs.placeholder_files import (
    DIRECTORIES_MAX,
    FILES_MAX,
    PLACEHOLDER_TIME_S,
    OmittedPath,
    PlaceholderKind,
)
from trimast.model.jobs.sandbox_paths import PLACEHOLDER_LIST
from trimast.process.durable_files import DISK_FULL_ERRNOS

LIST_BYTES_MAX: Final = 4 * 1024 * 1024
_LIST: Final = Decoder[list[OmittedPath]](list[OmittedPath])
_UNWATCHED: Final = (PlaceholderKind.DIRECTORY, PlaceholderKind.EMPTY)


def create_placeholders(sandbox: Path, owner: tuple[int, int] | None) -> None:
    """Replace the fetched list with its placeholders. This blocks. Raises FetchFailed, OSError."""
    with closing(SandboxTree(sandbox, owner)) as tree:
        with open(tree.read(PLACEHOLDER_LIST), "rb") as file:
            data = file.read(LIST_BYTES_MAX)
        tree.remove(PLACEHOLDER_LIST)
        try:
            listed = _LIST.decode(data)
        except DecodeError:
            raise FetchFailed(f"{PLACEHOLDER_LIST} is not a list of placeholders") from None
        room = FILES_MAX + DIRECTORIES_MAX
        watched = []
        for omitted in listed:
            wanted = list(islice(omitted.placeholders, room))
            room -= len(wanted)
            created = [(path, kind) for path, kind in wanted if _create(tree, path, kind)]
            if files := tuple((path, kind) for path, kind in created if kind not in _UNWATCHED):
                watched.append(replace(omitted, placeholders=files))
    write_sidecar(sandbox, Sidecar.PLACEHOLDERS, encode(watched))


def _create(tree: SandboxTree, path: str, kind: PlaceholderKind) -> bool:
    """Return False if the task has something else in that place. Raises OSError."""
    try:
        if tree.has(path):
            return False
        if kind is PlaceholderKind.DIRECTORY:
            tree.directory(path)
            return True
        mode = 0o755 if kind is PlaceholderKind.PROGRAM else 0o644
        file = tree.file(path, mode)
    except (FetchFailed, OSError) as error:
        if isinstance(error, OSError) and error.errno in DISK_FULL_ERRNOS:
            raise
        return False
    try:
        tree.set_task_mode(file, mode)
        if kind is not PlaceholderKind.EMPTY:
            os.utime(file, (PLACEHOLDER_TIME_S, PLACEHOLDER_TIME_S))
    finally:
        os.close(file)
    return True
