"""Merges two copies of an audit log, either of which may have gaps.

A gap is a line of its own. It says that the entries after the previous line, up to its own log
index, may be missing.
"""

import json
import re
from bisect import bisect_left
from collections.abc import Iterable, Mapping
from typing import Final

from trimast.auth.hash_chain import unchain

Position = tuple[int, int]
"""The index of a log entry, and the place of a command in it."""
Records = Mapping[Position, bytes]
"""Lines without their digests, in the order of their positions."""

GAP_PLACE: Final = 1 << 32
"""The place of a gap, which is after all commands of its log entry."""
_POSITION: Final = re.compile(rb', "index": (\d+), "place": (\d+), "by": ')
_TIME: Final = re.compile(rb'"at": "([ -!#-~]*)"')


def describe_gap(index: int, time: str) -> dict[str, str | int]:
    """Return the record of a gap that reaches up to a log index."""
    action = "entries before this one are missing"
    return {"at": time, "index": index, "place": GAP_PLACE, "by": "", "action": action}


def find_position(line: bytes) -> Position | None:
    found = _POSITION.search(line)
    if found is None:
        return None
    return int(found[1]), int(found[2])


def is_gap(position: Position) -> bool:
    return position[1] == GAP_PLACE


def parse_records(lines: Iterable[bytes]) -> Records:
    """Return the records that the hash chain vouches for, with a gap wherever it is broken.

    So a copy never gives a changed entry a valid digest. Rotation breaks the chain at its start.
    """
    records: dict[Position, bytes] = {}
    last = (0, 0)
    for record, is_linked in unchain(lines):
        position = find_position(record)
        if position is None:
            continue
        if not is_linked:
            if records and not is_gap(last):
                del records[last]  # This may be the line that was changed.
            last = max(last, (position[0], GAP_PLACE))
            records[last] = _encode_gap(last[0], record)
        if position > last:
            records[position] = record
            last = position
    return records


def merge_records(own: Records, other: Records, last_index: int, bytes_max: int) -> Records:
    """Return the entries of both copies, with a gap only where both have one.

    Args:
        other: A copy that reaches `last_index`, with its next line if there is one. Beyond that
            index, `own` stays as it is.
        bytes_max: The size beyond which the oldest entries are dropped.
    """
    both = {**other, **own}
    copies = (list(own), list(other))

    def is_kept(position: Position) -> bool:
        if position[0] > last_index:
            return position in own
        return not is_gap(position) or all(_lacks(copy, position) for copy in copies)

    positions = filter(is_kept, sorted(both))
    return _keep_newest({position: both[position] for position in positions}, bytes_max)


def _lacks(copy: list[Position], position: Position) -> bool:
    """Return whether a position lies within a gap of a copy."""
    following = bisect_left(copy, position)
    return following < len(copy) and is_gap(copy[following])


def _keep_newest(records: Records, bytes_max: int) -> Records:
    excess = sum(map(len, records.values())) - bytes_max
    if excess <= 0:
        return records
    for position, record in records.items():
        excess -= len(record)
        if excess <= 0:
            gap = (position[0], GAP_PLACE)
            newer = {later: records[later] for later in records if later > gap}
            return {gap: _encode_gap(gap[0], record), **newer}
    raise AssertionError("the limit is negative")


def _encode_gap(index: int, neighbor: bytes) -> bytes:
    """Return a gap that has the time of the entry at its end."""
    time = _TIME.search(neighbor)
    return json.dumps(describe_gap(index, "" if time is None else time[1].decode())).encode()
