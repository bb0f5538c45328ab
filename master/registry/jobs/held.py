"""Sums what the tasks of each job hold.

A task keeps its role, even if its job gets another one.
"""

from trimast.model.ids import JobName
from trimast.model.resources import NOTHING, Resources

HeldByRole = tuple[tuple[str, Resources], ...]
"""Scalars by role. It is immutable, so that a new leader needs only a shallow copy."""


def change_held(
    held: dict[JobName, HeldByRole],
    job: JobName,
    role: str,
    *,
    added: Resources = NOTHING,
    removed: Resources = NOTHING,
) -> None:
    by_role = dict(held.get(job, ()))
    amounts = by_role.pop(role, NOTHING) + added - removed
    if not amounts.is_empty:
        by_role[role] = amounts
    if by_role:
        held[job] = tuple(sorted(by_role.items()))
    else:
        held.pop(job, None)
