"""Writes the files that agents send into an empty directory. No path from an agent is trusted."""

import os
import shutil
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.output.errors import ReadError
from trimast.output.protocol import FileHeader, is_stream_or_bytecode
from trimast.process.durable_files import write_all

_NEW: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC


class Staging:
    """A directory that gets each file as `<number>/<its path in the sandbox>`.

    Links are created last, so that no file is written through one. Methods raise OSError.

    Args:
        is_in_place: Leave out the number, and stdout and stderr.
    """

    def __init__(self, directory: Path, *, is_in_place: bool) -> None:
        self._root = str(directory)
        self._is_in_place = is_in_place
        self._directories = {""}
        self._written: dict[str, FileHeader] = {}

    def write(self, file: FileHeader, data: Iterator[bytes]) -> None:
        """Add an entry, or replace an earlier copy. Threads may write different instances."""
        if self._is_in_place and is_stream_or_bytecode(file.path):
            return
        path = self._locate(file)
        if file.is_directory:
            self._make_directory(path)
            # Without the owner's permissions, it could be neither moved nor updated.
            os.chmod(f"{self._root}/{path}", (file.mode or 0) & 0o777 | stat.S_IRWXU)
            return
        self._make_directory(path.rpartition("/")[0])
        self._discard(path)
        if not file.link:
            _write_file(f"{self._root}/{path}", file, data)
        self._written[path] = file

    def complete(self, broken: Collection[int]) -> list[str]:
        """Delete the files of these instances, and return the sorted paths of all others."""
        for number in broken:
            shutil.rmtree(f"{self._root}/{number}", ignore_errors=True)
        files = ((file.number, path, file.link) for path, file in self._written.items())
        paths = []
        for number, path, link in sorted(files):
            if number in broken:
                continue
            if link:
                os.symlink(link, f"{self._root}/{path}")
            paths.append(path)
        return paths

    def _locate(self, file: FileHeader) -> str:
        parts = [part for part in file.path.split("/") if part not in ("", ".")]
        if not parts or file.path.startswith("/") or ".." in parts:
            raise ReadError(f"its agent has sent the path {file.path!r}", 503)
        path = "/".join(parts)
        return path if self._is_in_place else f"{file.number}/{path}"

    def _make_directory(self, path: str) -> None:
        if path not in self._directories:
            self._make_directory(path.rpartition("/")[0])
            with suppress(FileExistsError):  # Some file systems ignore the case of names.
                os.mkdir(f"{self._root}/{path}")
            self._directories.add(path)

    def _discard(self, path: str) -> None:
        earlier = self._written.pop(path, None)
        if earlier is not None and not earlier.link:
            os.unlink(f"{self._root}/{path}")


def _write_file(path: str, header: FileHeader, data: Iterator[bytes]) -> None:
    mode = header.mode
    if mode is None:
        mode = 0o777 if header.is_executable else 0o666
    file = os.open(path, _NEW, mode & 0o777)
    try:
        if header.mode is not None:
            os.fchmod(file, mode & 0o777)  # The umask has applied when the task wrote it.
        for chunk in data:
            write_all(file, chunk)
    except BaseException:
        os.unlink(path)
        raise
    finally:
        os.close(file)
