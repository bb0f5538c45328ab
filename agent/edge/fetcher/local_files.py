"""Opens local files for tasks to fetch, but only below the allowed directories."""

import os
import stat
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import unquote, urlsplit

from agent.edge.fetcher.rules import FetchFailed
from agent.edge.sandbox.open_beneath import open_beneath


def open_local(source: str, roots: Iterable[Path]) -> int:
    """Open a local file, and return its descriptor.

    Args:
        source: An absolute path, or a file URL.

    Raises:
        FetchFailed: The file is not below one of `roots`, is not a regular file, or does not exist.
    """
    path = Path(source if source.startswith("/") else unquote(urlsplit(source).path))
    if "\0" in str(path):
        raise FetchFailed("the path contains a zero byte")
    roots = tuple(roots)
    root = next((root for root in roots if path.is_relative_to(root)), None)
    if root is None:
        allowed = ", ".join(map(str, roots)) or "none"
        raise FetchFailed(
            "files of the agent's machine can be fetched only from the directories in its"
            f" --fetcher-file-roots: {allowed}"
        )
    try:
        return _open_regular(root, path)
    except OSError as error:
        why = os.strerror(error.errno or 0).lower()
        raise FetchFailed(f"{why}; symlinks are not followed") from None


def _open_regular(root: Path, path: Path) -> int:
    root_fd = os.open(root, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        file = open_beneath(root_fd, str(path.relative_to(root)), os.O_RDONLY)
    finally:
        os.close(root_fd)
    if not stat.S_ISREG(os.fstat(file).st_mode):
        os.close(file)
        raise FetchFailed("it is not a regular file")
    return file
