"""The first policy of a cluster whose masters of release 1.2 have all left with their files."""

from typing import Final

from trimast.master.registry.records import PolicyRecord
from trimast.model.policy import CREDENTIALS
from trimast.model.units import DAY_MS

NEWCOMER_FILE: Final = "created-by-2.0"
"""Marks the data directory of a master that has never run release 1.2 with its settings."""
_CENTURY_MS: Final = 36_500 * DAY_MS


def presume_lost_settings() -> PolicyRecord:
    """Return a policy that deletes nothing, and asks for the settings whose loss hurts most."""
    kept_forever = {"agent_retention_ms": _CENTURY_MS, "history_retention_ms": _CENTURY_MS}
    names = sorted((*kept_forever, "backup_store", CREDENTIALS, "results"))
    reason = "its value is unknown, since all masters of release 1.2 were replaced"
    return PolicyRecord(tuple(kept_forever.items()), tuple((name, reason) for name in names))
