"""The faults and limits of drills, which masters and the command line share."""

from enum import StrEnum
from typing import Final

from trimast.model.drills import DrillKind

DRILL_PATH: Final = "/v1/drill"
FREEZE_MIN_S: Final = 2
"""A shorter freeze or isolation might not cause an election."""
FREEZE_MAX_S: Final = 15
"""After a longer freeze, the watchdog of the systemd unit might kill the master."""
STALL_MIN_S: Final = 10
"""A leader needs about half of this time to be sure that only its own disk is stalled."""
DURATION_MAX_S: Final = 60
"""The longest stall or isolation. The cluster tolerates one failure less during that time."""
RECOVERY_MAX_S: Final = 120
"""How long the cluster may take to recover completely from one round."""


class TimedFault(StrEnum):
    """A fault of the leader that ends by itself. The value is its parameter in the HTTP API."""

    FREEZE = "freeze_s"
    STALL_DISK = "stall_disk_s"
    ISOLATE = "isolate_s"


DURATION_BOUNDS_S: Final = {
    TimedFault.FREEZE: (FREEZE_MIN_S, FREEZE_MAX_S),
    TimedFault.STALL_DISK: (STALL_MIN_S, DURATION_MAX_S),
    TimedFault.ISOLATE: (FREEZE_MIN_S, DURATION_MAX_S),
}
KINDS: Final = {
    TimedFault.FREEZE: DrillKind.FREEZE,
    TimedFault.STALL_DISK: DrillKind.STALL_DISK,
    TimedFault.ISOLATE: DrillKind.ISOLATE,
}
