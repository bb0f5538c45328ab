"""Decides whose work may reach an agent that runs all tasks under its own account.

Such tasks can read each other's files, and the agent's key. Administrators can do so anyway.
"""

from trimast.master.registry.state import RegistryState


def is_served(registry: RegistryState, served_users: tuple[str, ...] | None, owner: str) -> bool:
    """Return whether an agent may get the tasks and the files of an owner.

    Args:
        served_users: Those whom its operator has named, or None if it serves everybody.
    """
    if served_users is None or not owner:
        return True
    return owner in served_users or registry.access.is_administrator(owner)
