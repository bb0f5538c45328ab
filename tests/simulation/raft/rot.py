"""Flips a bit of a log, in a place that the replica can know to have been synced."""

from random import Random

from tests.simulation.raft.disk import SimDisk
from trimast.replication.storage.wal_format import synced_positions_after


def rot_a_promise(disk: SimDisk, random: Random) -> bool:
    """Returns whether a bit was flipped.

    Flips only bits that a later record or segment marks as synced. Damage in the last records looks
    like a torn write, and a single log cannot tell them apart.
    """
    names = [name for name in disk.names() if name.endswith(".wal")]
    if not names:
        return False
    name = random.choice(names)
    data = disk.read(name)
    start = int(name.removesuffix(".wal"), 16)
    if name == names[-1]:
        end = max(synced_positions_after(data, 0, start), default=start) - start
    else:
        end = len(data)
    if end <= 0:
        return False
    disk.rot(before=name, position=end)
    return True
