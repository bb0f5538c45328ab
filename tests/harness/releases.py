"""The earlier releases of Trimast."""

from typing import Final

RELEASES: Final = {
    "1.0.0": "7fa43fb6feef33e7680d1c3b7d2406e08ae5faf6",
    "1.1.0": "ea1901ce5cc14586a7fc46be7bf5a0bb02220649",
}
"""The commit of each release from which a cluster can be upgraded, oldest first."""
PREVIOUS_RELEASE: Final = list(RELEASES)[-1]
