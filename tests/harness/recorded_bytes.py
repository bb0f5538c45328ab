"""Bytes that a released version has written, and that all later versions must write and read."""

import os
from collections.abc import Iterable
from pathlib import Path


def assert_as_recorded(record: Path, written: Iterable[tuple[str, bytes]]) -> None:
    """Compare bytes with their record. With RECORD_BYTES=1, replace the record first.

    Args:
        record: A file with a line for each value: its name, and the bytes as hexadecimal digits.
    """
    lines = [f"{name} {data.hex()}" for name, data in written]
    if os.environ.get("RECORD_BYTES") == "1":
        record.write_text("".join(f"{line}\n" for line in lines), encoding="ascii")
    known = record.read_text(encoding="ascii").splitlines()
    new = [line for line in lines if line not in known]
    assert not new, f"not in {record}; add it if the value is new:\n" + "\n".join(new)
    assert not set(known) - set(lines), f"{record} has lines that nothing writes any more"
