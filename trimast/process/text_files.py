"""Decodes the text files that users write: UTF-8 with or without a BOM, and any line endings."""

import io
import os
from typing import Any, BinaryIO, Final

FILE_BYTES_MAX: Final = 8 * 1024 * 1024
DEPTH_MAX: Final = 64
TOO_DEEP: Final = f"it is nested more than {DEPTH_MAX} levels deep"
NOT_UTF8: Final = "is not UTF-8 text; save the file as UTF-8"


def decode_text(data: bytes, errors: str = "strict") -> str:
    """Return the text of a file, with LF as its line ending. Raises ValueError."""
    try:
        text = io.TextIOWrapper(io.BytesIO(data), encoding="utf-8-sig", errors=errors).read()
    except UnicodeDecodeError as error:
        number = error.object.count(b"\n", 0, error.start) + 1
        raise ValueError(f"line {number} {NOT_UTF8}") from None
    if "\0" in text:  # ASCII in UTF-16 without a BOM is valid UTF-8.
        raise ValueError(f"it has NUL bytes, so it {NOT_UTF8}")
    return text


def read_stream(file: BinaryIO, bytes_max: int = FILE_BYTES_MAX) -> str:
    """Return the text of an open file. Raises OSError, or ValueError."""
    data = file.read(bytes_max + 1)
    if len(data) > bytes_max:
        raise ValueError(f"it exceeds the limit of {bytes_max >> 20} MiB")
    return decode_text(data)


def read_file(path: str | os.PathLike[str], bytes_max: int = FILE_BYTES_MAX) -> str:
    """Return the text of a file. Raises OSError, or ValueError."""
    with open(path, "rb") as file:
        return read_stream(file, bytes_max)


def read_first_line(file: BinaryIO) -> str:
    """Return the first line that is not blank, or "", without waiting for the end of a pipe."""
    while data := file.readline(FILE_BYTES_MAX):
        if text := decode_text(data).strip():
            return text.partition("\n")[0]
    return ""


def load_toml(text: str, **options: Any) -> dict[str, Any]:
    """Parse TOML with the options of `tomllib.loads`. Raises ValueError."""
    import tomllib  # Most commands read no TOML.

    try:
        document = tomllib.loads(text, **options)
    except RecursionError:
        raise ValueError(TOO_DEEP) from None
    check_depth(document)
    return document


def check_depth(value: object, depth: int = 0) -> None:
    """Raise ValueError if a parsed document is nested so deeply that other code might overflow."""
    if depth > DEPTH_MAX:
        raise ValueError(TOO_DEEP)
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, list):
        for element in value:
            check_depth(element, depth + 1)
