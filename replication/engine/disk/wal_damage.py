"""Distinguishes a torn write at the end of the log, which is truncated, from corruption."""

from replication.engine.disk.wal_records import synced_positions_after


class WalDamaged(Exception):
    """The disk has lost or changed records that were synced."""


def check_torn_write(data: bytes, end: int, start: int, *, was_synced: bool) -> None:
    """Check that the damaged end of a segment is only a torn write.

    Args:
        data: The whole segment.
        end: The offset at which its intact part ends.
        start: The log position of its first byte.
        was_synced: Whether another segment follows, which means that this one was synced.

    Raises:
        WalDamaged: The data after the intact part was synced. It may have been acknowledged, so
            this replica must not vote without it.
    """
    damaged_position = start + end
    synced = max(synced_positions_after(data, end, start), default=0)
    if was_synced or synced > damaged_position:
        raise WalDamaged(
            f"the log is damaged at position {damaged_position}, which had been synced: the disk "
            "has lost entries"
        )
