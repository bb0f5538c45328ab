"""Decides whether a starting agent continues its incarnation, or begins the next one."""

from trimast.model.agent import ANCESTORS_MAX, Incarnation
from trimast.model.value import Value


class StoredIncarnation(Value):
    """An incarnation as it is kept on the agent's disk.

    Attributes:
        fingerprint: A string that changes whenever the agent's processes cannot have survived.
    """

    incarnation: Incarnation
    fingerprint: str


def next_incarnation(
    stored: StoredIncarnation | None, fingerprint: str, *, machine: str, new_id: str
) -> StoredIncarnation:
    """Return the incarnation of this start.

    Args:
        new_id: A random string, so that two copies of one disk continue differently.
    """
    if stored is None:
        return StoredIncarnation(Incarnation(new_id, machine), fingerprint)
    if stored.fingerprint == fingerprint:
        return stored
    # The masters may know only an older one, if some boots have never registered.
    ancestors = (stored.incarnation.id, *stored.incarnation.ancestors)[:ANCESTORS_MAX]
    return StoredIncarnation(Incarnation(new_id, machine, ancestors), fingerprint)
