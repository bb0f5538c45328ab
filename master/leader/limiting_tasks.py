"""Limits the master memory that one user's tasks occupy.

A task has up to 1 MiB of description, and stays until its terminal update is acknowledged.
"""

from master.leader.state import LeaderState
from master.presence.frameworks import FrameworkStream
from master.registry.access.owners import owner_of_framework
from master.registry.sizes import RECORD_BYTES

_MIB = 1024 * 1024


def validate_task_memory(state: LeaderState, stream: FrameworkStream) -> str | None:
    """Return an error if the user's tasks exceed their memory limit, or None."""
    registry, client, most = state.registry, stream.client, state.settings.client_task_bytes_max
    if len(registry.tasks) * RECORD_BYTES + sum(registry.extra_bytes.values()) <= most:
        return None  # In the usual case, even the tasks of all users are below the limit.
    if not registry.access.is_limited(client, is_enrolled=stream.is_enrolled):
        return None
    frameworks = {*registry.frameworks_with_tasks(), *registry.extra_bytes}
    owned = (each for each in frameworks if owner_of_framework(registry, each) == client)
    taken = sum(map(registry.bytes_taken_by, owned))
    if taken <= most:
        return None
    return (
        f"tasks of {client} take {taken // _MIB} MiB on each master, and {most // _MIB} are"
        " allowed: kill some, or acknowledge their status updates"
    )
