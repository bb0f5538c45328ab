"""Settings with which replicas write and send snapshots often."""

from typing import Any

SETTINGS: dict[str, Any] = {
    "snapshot_after_entries": 50,
    "snapshot_retry_ms": 500,
    "trailing_entries": 5,
    "transfer_chunk_bytes": 16 * 1024,
}
