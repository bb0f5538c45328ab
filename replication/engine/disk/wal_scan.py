"""Lists the files of a log and where they are damaged, without repairing them."""

from dataclasses import dataclass

from replication.engine.disk.files import Directory
from replication.engine.disk.wal_records import RecordKind, decode, is_blank, synced_positions_after
from replication.engine.disk.wal_segments import SUFFIX


@dataclass(frozen=True, slots=True)
class Damage:
    """A damaged range of a log file.

    Attributes:
        offset: The offset of the first byte that may be damaged, or None for the whole file.
        was_synced: Whether the damaged data was synced and is therefore lost. Otherwise it is a
            torn write, which the next start truncates without loss.
    """

    file: str
    offset: int | None
    what: str
    was_synced: bool = True


@dataclass(frozen=True, slots=True)
class SegmentSummary:
    """A summary of one segment file.

    Attributes:
        size_bytes: The size without preallocated zeros.
        intact_bytes: The length of the intact prefix.
        first_index, last_index: The range of entries in the intact prefix, or 0 if it has none.
    """

    file: str
    size_bytes: int
    intact_bytes: int
    first_index: int
    last_index: int


def scan(directory: Directory) -> tuple[list[SegmentSummary], list[Damage]]:
    """Return every segment, oldest first, and all damage found. Raises only `OSError`."""
    names = [name for name in directory.names() if name.endswith(SUFFIX)]
    found: list[SegmentSummary] = []
    damages: list[Damage] = []
    expected: int | None = None
    for number, name in enumerate(names):
        start = _start_of(name)
        if start is None:
            damages.append(Damage(name, None, "its name is not a valid log file name"))
            continue
        if expected is not None and start != expected:
            what = f"begins at position {start}, but the file before it ends at {expected}"
            damages.append(Damage(name, None, what))
        data = directory.read(name)
        is_last = number == len(names) - 1
        segment = _read(name, data, start, is_last=is_last)
        found.append(segment)
        expected = start + len(data)
        if segment.intact_bytes < segment.size_bytes:
            damages.append(_damage(name, data, segment.intact_bytes, start, is_last=is_last))
    return found, damages


def _start_of(name: str) -> int | None:
    try:
        return int(name.removesuffix(SUFFIX), 16)
    except ValueError:
        return None


def _read(name: str, data: bytes, start: int, *, is_last: bool) -> SegmentSummary:
    at = first_index = last_index = 0
    while (found := decode(data, at, start + at)) is not None:
        record, at, _ = found
        if record.kind == RecordKind.ENTRY:
            first_index = first_index or record.index
            last_index = record.index
        elif record.kind not in (RecordKind.SEGMENT, RecordKind.SYNCED):
            # Other kinds drop all entries from this one on.
            last_index = record.index - 1
    size_bytes = at if is_last and is_blank(data, at) else len(data)
    return SegmentSummary(name, size_bytes, at, first_index, last_index)


def _damage(name: str, data: bytes, offset: int, start: int, *, is_last: bool) -> Damage:
    synced = max(synced_positions_after(data, offset, start), default=0)
    left_bytes = len(data) - offset
    if is_last and synced <= start + offset:
        what = (
            f"torn tail: the last {left_bytes} bytes are an unfinished write, which the next start "
            "removes"
        )
        return Damage(name, offset, what, was_synced=False)
    why = "a later file follows" if not is_last else f"the log was synced up to {synced}"
    what = f"damaged in its middle, at position {start + offset} of the log ({why})"
    return Damage(name, offset, what)
