"""A write-ahead log on a simulated disk."""

from random import Random

from tests.simulation.raft.disk import SimDisk
from trimast.replication.storage.files import Directory
from trimast.replication.storage.term_file import TermFile
from trimast.replication.storage.wal import Wal
from trimast.replication.storage.wal_segments import flush_now

SEGMENT_BYTES = 65_536


def new_disk(*, ahead_bytes: int = 0, seed: int = 0) -> SimDisk:
    disk = SimDisk(Random(seed), ahead_bytes=ahead_bytes)
    TermFile.create(disk)
    return disk


def open_wal(directory: Directory) -> Wal:
    return Wal(directory, segment_bytes_max=SEGMENT_BYTES)


def add(wal: Wal, *payloads: bytes, term: int = 1) -> None:
    for payload in payloads:
        wal.add(b"\x01" + payload, wal.last_index + 1, term)


def sync(wal: Wal) -> None:
    assert not wal.is_flushed
    flush_now(wal)


def payloads(wal: Wal) -> list[bytes]:
    return [command[1:] for command, _, _ in wal[:]]


def segment_names(disk: SimDisk) -> list[str]:
    return [name for name in disk.names() if name.endswith(".wal")]
