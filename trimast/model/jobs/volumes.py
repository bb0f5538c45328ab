"""The volumes that jobs claim, and the names under which agents keep them."""

import re
from typing import Annotated, Final
from urllib.parse import quote, unquote

from trimast.model.agent import HeldVolume
from trimast.model.ids import validate_id
from trimast.model.jobs.additions import Since
from trimast.model.releases import FeatureGate
from trimast.model.value import Value

VOLUME_ROLE: Final = "-jobs"
"""Agents keep the volumes of jobs under this name. No framework can have it as its role."""
HOST_SUFFIX: Final = "@host"
"""Ends the name of the claim that stands for the host paths of a service."""
_ID: Final = re.compile("([A-Za-z0-9_.@-]{1,200})[+]([0-9]{1,9})[+]([0-9]{1,19})[+]([^+]{0,200})")
_FENCE_MAX: Final = (1 << 63) - 1


class VolumeClaim(Value):
    """Data that each instance of a job keeps on one machine.

    Attributes:
        path: Where the instance finds a named volume. It is "" for the claim that stands for the
            writable host paths of a service, which only ties the instance to its machine.
        number: The instance whose volume a job with a single instance takes, or None for its own.
    """

    name: str
    path: str = ""
    size_mib: int = 0
    number: Annotated[int | None, Since(FeatureGate.VOLUMES_OF_OTHER_INSTANCES)] = None

    def key_for(self, owner: str, number: int) -> VolumeKey:
        return VolumeKey(owner, self.name, number if self.number is None else self.number)


class VolumeKey(Value, order=True):
    """Identifies a volume by its user, its name and the number of the instances that get it."""

    owner: str
    name: str
    number: int

    def __str__(self) -> str:
        return f"volume {self.name} of instance {self.number}"

    def held_since(self, fence: int) -> HeldVolume:
        """Return the name on the agent. It has the fence, so no directory is ever used twice."""
        owner = quote(self.owner, safe="@")
        return HeldVolume(VOLUME_ROLE, f"{self.name}+{self.number}+{fence}+{owner}", fence)


def parse_volume_id(volume_id: str) -> tuple[VolumeKey, HeldVolume] | None:
    """Reverse `VolumeKey.held_since`, or return None if it cannot have produced this id."""
    found = _ID.fullmatch(volume_id)
    if found is None or validate_id(volume_id):
        return None
    key = VolumeKey(unquote(found[4]), found[1], int(found[2]))
    held = key.held_since(int(found[3]))
    if held.persistence_id != volume_id or held.fence > _FENCE_MAX or not key.owner.isprintable():
        return None
    return key, held
