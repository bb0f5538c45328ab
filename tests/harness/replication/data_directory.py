"""The data directory of a replica, on a simulated disk."""

from random import Random

from tests.harness.replication.wal import add, sync
from tests.simulation.raft.commands import CapturedCommands, RestoredCommands
from tests.simulation.raft.disk import SimDisk
from trimast.replication.config import PeerAddress
from trimast.replication.membership import Configuration, Member
from trimast.replication.recovery.inspection import Findings
from trimast.replication.state_machine import Restoration
from trimast.replication.storage.configuration_codec import store_configuration
from trimast.replication.storage.identity import Identity, store_identity
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.storage.term_file import Ballot, TermFile
from trimast.replication.storage.wal import Wal

IDENTITY = Identity("prod", "m1", "d" * 32, 3)
CONFIGURATION = Configuration(4, {"m1": Member("d" * 32, PeerAddress("h", 5053), "n")}, {}, 2, 1)


class Commands:
    """A `StateMachine` that keeps a list."""

    def __init__(self) -> None:
        self.all: list[bytes] = []

    def apply(self, index: int, command: bytes) -> object:
        self.all.append(command)
        return None

    def capture(self) -> CapturedCommands:
        return CapturedCommands(self.all)

    def restore(self, index: int) -> Restoration:
        return RestoredCommands(self._replace)

    def _replace(self, commands: list[bytes]) -> None:
        self.all = commands


def entry_of(*commands: bytes) -> bytes:
    from trimast.replication.storage.entry import pack

    return pack(commands)


def write_snapshot(disk: SimDisk, index: int, commands: list[bytes]) -> None:
    for _ in SnapshotStore(disk).write(CapturedCommands(commands), index, 1):
        pass


def a_data_directory(seed: int = 0) -> SimDisk:
    """Return a disk with entries 1 to 6, a snapshot after entry 3, and a commit index of 5."""
    disk = SimDisk(Random(seed))
    store_identity(disk, IDENTITY)
    store_configuration(disk, CONFIGURATION)
    TermFile.create(disk).store(Ballot(2, "m1"))
    wal = Wal(disk, segment_bytes_max=200)
    for number in range(1, 7):
        add(wal, entry_of(b"%d" % number))
        sync(wal)
        wal.setRaftCommitIndex(number - 1)
        sync(wal) if wal._pending else None
    wal.close()
    write_snapshot(disk, 3, [b"1", b"2", b"3"])
    return disk


def replay_to(findings: Findings, index: int) -> list[bytes]:
    machine = Commands()
    findings.replay_to(index, machine)
    return machine.all
