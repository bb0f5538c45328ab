"""Limits how many jobs a client may have open, and how much memory of the masters they may take.

Jobs that have ended make room for new ones. The leader puts its settings into the entry of the log,
so that all masters decide alike.
"""

from collections.abc import Collection, Iterable
from typing import Final

from master.registry.jobs.state import JobsState
from trimast.model.ids import JobName
from trimast.model.value import Value

_MIB: Final = 1024 * 1024


class JobBudget(Value):
    """
    Attributes:
        client_jobs, client_bytes: limits for the client of this entry.
        jobs, bytes: limits for all clients together, as far as this client may use them.
    """

    client_jobs: int
    client_bytes: int
    jobs: int
    bytes: int


def why_too_much(
    jobs: JobsState, client: str, budget: JobBudget, size: int, *, is_new: bool = True
) -> str | None:
    """Why the client may not add a job of `size` bytes; None if there is room, or will be without
    the jobs that have ended.

    Args:
        is_new: False for another version of a job.
    """
    open_jobs, all_open = jobs.open_of[client], sum(jobs.open_of.values())
    if is_new and open_jobs >= budget.client_jobs:
        return f"{client} has {open_jobs} open jobs, and {budget.client_jobs} are allowed"
    if is_new and all_open >= budget.jobs:
        return f"there are {all_open} open jobs, and {budget.jobs} are allowed"
    taken, all_taken = jobs.bytes_of[client], sum(jobs.bytes_of.values())
    if taken + size <= budget.client_bytes and all_taken + size <= budget.bytes:
        return None
    ended = {name: jobs.records[name].owner for name in jobs.ended}
    taken -= sum(jobs.sizes[name] for name, owner in ended.items() if owner == client)
    all_taken -= sum(jobs.sizes[name] for name in ended)
    if taken + size > budget.client_bytes:
        used = f"the open jobs of {client} take {_mib(taken)}"
        return f"{used}, this one {_mib(size)}, and {_mib(budget.client_bytes)} are allowed"
    if all_taken + size > budget.bytes:
        used = f"the open jobs of all clients take {_mib(all_taken)}"
        return f"{used}, this one {_mib(size)}, and {_mib(budget.bytes)} are allowed"
    return None


def make_room(
    jobs: JobsState, client: str, budget: JobBudget, size: int, needed: Collection[JobName] = ()
) -> None:
    """Keep only the results of ended jobs, oldest first, until a job of `size` bytes fits in: first
    those of the client, then those of others.

    Args:
        needed: jobs that stay, since the new one depends on them.
    """
    excess = jobs.bytes_of[client] + size - budget.client_bytes
    if excess > 0:
        _retire(jobs, jobs.ended_by_age(client), excess, needed)
    excess = sum(jobs.bytes_of.values()) + size - budget.bytes
    if excess > 0:
        _retire(jobs, jobs.ended_by_age(), excess, needed)


def _retire(
    jobs: JobsState, oldest_first: Iterable[JobName], excess: int, needed: Collection[JobName]
) -> None:
    """Retire jobs until `excess` bytes are free, or none is left."""
    for name in oldest_first:
        if excess <= 0:
            return
        if name not in needed:
            excess -= jobs.sizes[name]
            jobs.retire(name)


def _mib(size: int) -> str:
    return f"{size / _MIB:.1f} MiB"
