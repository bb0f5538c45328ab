"""Reads and writes small JSON files with a checksum."""

import zlib
from collections.abc import Mapping
from typing import Any, Final

from msgspec import json

from trimast.replication.storage.files import Directory

_NEW_SUFFIX: Final = ".new"


class CheckedFileDamaged(Exception):
    """The checksum or the JSON is wrong."""


def write_checked(directory: Directory, name: str, fields: Mapping[str, Any]) -> None:
    """Replace the file atomically, and sync it."""
    data = json.format(json.encode(fields, order="deterministic"), indent=1) + b"\n"
    new_name = name + _NEW_SUFFIX
    if new_name in directory.names():
        directory.remove(new_name)
    directory.overwrite(new_name, data + f"{zlib.crc32(data):08x}\n".encode())
    directory.rename(new_name, name)
    directory.sync()


def read_checked(directory: Directory, name: str) -> dict[str, Any]:
    """Return the file's verified contents. Raises `CheckedFileDamaged`, which names the file."""
    data = directory.read(name)
    # The checksum is the last line: 8 digits and a line end.
    body = data[:-9]
    checksum = data[-9:]
    if checksum != f"{zlib.crc32(body):08x}\n".encode():
        raise CheckedFileDamaged(f"{name} is damaged")
    try:
        return json.decode(body, type=dict[str, Any])
    except ValueError as error:
        raise CheckedFileDamaged(f"{name} is damaged: {error}") from error
