"""Stores the current term and vote in two copies.

A replica that forgets its vote may vote twice in a term, and a term with two leaders loses
committed entries (Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 3.8). So the
vote is synced before it is sent (`replication/transport/outbox.py`), and the copies are written and
synced one after the other. After a torn write or a later bit flip, one copy is intact and holds the
newest vote that was sent.
"""

import struct
import zlib
from typing import Final

from msgspec import Struct

from trimast.replication.storage.files import Directory

COPIES: Final = ("term.a", "term.b")
_HEADER: Final = struct.Struct("<4sIQQB")
_MAGIC: Final = b"TmT1"
_COPY_BYTES: Final = 512


class TermFileDamaged(Exception):
    """Neither copy of the term and vote is intact: this replica could vote twice."""


class Ballot(Struct, frozen=True):
    term: int
    voted_for: str | None


class TermFile:
    def __init__(self, directory: Directory, sequence: int, ballot: Ballot) -> None:
        self._directory = directory
        self._sequence = sequence
        self.ballot = ballot

    @classmethod
    def create(cls, directory: Directory) -> TermFile:
        created = cls(directory, 0, Ballot(0, None))
        created.store(Ballot(0, None))
        return created

    @classmethod
    def open(cls, directory: Directory) -> TermFile:
        present = set(directory.names())
        copies = [_decode(directory.read(name)) for name in COPIES if name in present]
        intact = [copy for copy in copies if copy is not None]
        if not intact:
            raise TermFileDamaged(
                f"{' and '.join(COPIES)} are missing or damaged; restore this replica's data "
                "directory, or replace the replica"
            )
        sequence, ballot = max(intact, key=lambda copy: copy[0])
        opened = cls(directory, sequence, ballot)
        if len(intact) < len(COPIES) or intact[0] != intact[1]:
            opened.store(ballot)
        return opened

    def store(self, ballot: Ballot) -> None:
        """Write and sync both copies."""
        self._sequence += 1
        data = _encode(self._sequence, ballot)
        for name in COPIES:
            self._directory.overwrite(name, data)
        self.ballot = ballot


def _encode(sequence: int, ballot: Ballot) -> bytes:
    vote = b"" if ballot.voted_for is None else ballot.voted_for.encode()
    body = _HEADER.pack(_MAGIC, 0, sequence, ballot.term, len(vote))[8:] + vote
    body = body.ljust(_COPY_BYTES - 8, b"\0")
    return _MAGIC + zlib.crc32(body).to_bytes(4, "little") + body


def _decode(data: bytes) -> tuple[int, Ballot] | None:
    if len(data) < _COPY_BYTES:
        return None
    magic, crc, sequence, term, vote_bytes = _HEADER.unpack_from(data)
    if magic != _MAGIC or zlib.crc32(data[8:_COPY_BYTES]) != crc:
        return None
    vote = data[_HEADER.size : _HEADER.size + vote_bytes].decode()
    return sequence, Ballot(term, vote or None)
