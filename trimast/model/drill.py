"""The limits of drills, which masters and the command line share."""

from typing import Final

DRILL_PATH: Final = "/v1/drill"
FREEZE_MIN_S: Final = 2
"""A shorter freeze might not cause an election."""
FREEZE_MAX_S: Final = 15
"""After a longer freeze, the watchdog of the systemd unit might kill the master."""
RECOVERY_MAX_S: Final = 120
"""How long the cluster may take to recover completely from one round."""
