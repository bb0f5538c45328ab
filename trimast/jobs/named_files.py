"""Notices that a generator of jobs rewrites a file, which is read only after the last job."""

import os
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from hashlib import sha256
from typing import Any, Final

from trimast.model.units import MIB

_COMPARED_BYTES: Final = MIB
"""A file can change within one tick of the clock, so its beginning is compared too."""


class NamedFiles:
    """The files that the jobs so far have in `files`, or as a word of their command."""

    def __init__(self) -> None:
        self._first_seen: dict[str, tuple[int, object]] = {}

    def add(self, position: int, job: Mapping[str, Any]) -> None:
        for path in _list_words(job):
            if path not in self._first_seen and (version := _describe(path)):
                self._first_seen[path] = position, version

    def check_unchanged(self) -> None:
        """Raise ValueError if a job would get other contents than it was generated with."""
        for path, (position, version) in self._first_seen.items():
            if _describe(path) != version:
                raise ValueError(
                    f"jobs[{position}]: {path} has changed while the later jobs were generated;"
                    " give each job a file of its own, or call `submit` for each"
                )


def _list_words(job: Mapping[str, Any]) -> Iterator[str]:
    command, files = job["command"], job.get("files")
    words: list[object] = []
    words += command.split() if isinstance(command, str) else command or ()
    words.extend(files if isinstance(files, list | tuple) else [files])
    for word in words:
        if isinstance(word, str | os.PathLike):
            yield os.fsdecode(word).rpartition("=")[2]


def _describe(path: str) -> object:
    """Return the version of a regular file, or None."""
    with suppress(OSError, ValueError):
        info = os.stat(path)
        if stat.S_ISREG(info.st_mode):
            with open(path, "rb") as file:
                digest = sha256(file.read(_COMPARED_BYTES)).digest()
            return digest, info.st_size, info.st_size > _COMPARED_BYTES and info.st_mtime_ns
    return None
