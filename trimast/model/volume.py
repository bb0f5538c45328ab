"""A persistent volume on its agent: a directory that exists from CREATE to DESTROY."""

from trimast.model.value import Value


class HeldVolume(Value, order=True):
    """A volume on an agent. `fence`, the log index of its CREATE, distinguishes reused names."""

    role: str
    persistence_id: str
    fence: int


class VolumeRecord(Value):
    """A volume in the registry.

    Attributes:
        is_doomed: It was destroyed, but its agent has not confirmed the removal yet.
    """

    volume: HeldVolume
    is_doomed: bool = False
