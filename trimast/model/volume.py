"""A persistent volume on its agent: a directory that exists from CREATE to DESTROY."""

from trimast.model.value import Value


class HeldVolume(Value, order=True):
    """
    Attributes:
        fence: log index of the CREATE. It tells volumes apart that had the same name.
    """

    role: str
    persistence_id: str
    fence: int


class VolumeRecord(Value):
    """
    Attributes:
        is_doomed: destroyed, but its agent has not confirmed the removal yet.
    """

    volume: HeldVolume
    is_doomed: bool = False
