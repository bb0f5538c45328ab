"""Decides what to do about a volume, from the master's record and the content of the disk."""

from enum import StrEnum

from trimast.model.agent import VolumeRecord


class Step(StrEnum):
    KEEP = "keep"
    """The volume exists."""
    MAKE = "make"
    """The volume was never fully created."""
    MAKE_ANEW = "make_anew"
    """The directory contains other files. Nobody asked to remove them, so they are moved aside."""
    MISS = "miss"
    """The volume's directory was removed. Creating an empty one would hide the loss."""
    REMOVE = "remove"
    FORGET = "forget"
    """The volume must be destroyed, but does not exist."""


def plan(record: VolumeRecord, made_fence: int | None, has_files: bool | None) -> Step:
    """Return the step that reconciles a volume with its record.

    Args:
        made_fence: The fence of the volume last created under this name, or None.
        has_files: Whether its directory contains anything, or None if it does not exist.
    """
    is_same_volume = made_fence == record.volume.fence
    if record.is_doomed:
        if is_same_volume:
            return Step.REMOVE
        return Step.FORGET
    if is_same_volume:
        if has_files is None:
            return Step.MISS
        return Step.KEEP
    # Tasks start only after the creation of their volume is recorded. So without that record, files
    # in the directory do not belong to this volume.
    if has_files or made_fence is not None:
        return Step.MAKE_ANEW
    return Step.MAKE
