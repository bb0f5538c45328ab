"""Writes files that survive a crash. Imports only `os`, because the keeper must stay small."""

import os


def write_all(file: int, data: "bytes | memoryview") -> None:
    """Write all of `data`, continuing after partial writes. Raises OSError."""
    left = memoryview(data)
    while left:
        left = left[os.write(file, left) :]


def sync_directory(path: "str | os.PathLike[str]") -> None:
    """Fsync a directory, so that changes to its entries survive a power failure."""
    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
