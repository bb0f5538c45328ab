"""Counts what the running and proposed instances of each user's jobs request."""

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from trimast.master.registry.collections import add_to
from trimast.model.ids import JobName
from trimast.model.resources import Resources


class JobUse(NamedTuple):
    user: str
    role: str
    per_instance: Resources
    instances: int


@dataclass(slots=True)
class UserUsage:
    """The usage of jobs by user, as `requeue` has last seen each job.

    A shared job counts for its submitter. Otherwise, sharing would double a user's limit.

    Attributes:
        by_user: The thousandths in use, by user, and then by role and resource.
    """

    by_user: dict[str, Counter[tuple[str, str]]] = field(default_factory=dict)
    _uses: dict[JobName, JobUse] = field(default_factory=dict)

    def set(self, job: JobName, use: JobUse | None) -> bool:
        """Replace the use of a job. Return whether somebody may now use less than before."""
        before = self._uses.get(job)
        after = use if use is not None and use.instances else None
        if after == before:
            return False
        if before is not None:
            del self._uses[job]
            self._add(before, -1)
        if after is not None:
            self._uses[job] = after
            self._add(after, 1)
        if before is None:
            return False
        return after is None or after[:-1] != before[:-1] or after.instances < before.instances

    def _add(self, use: JobUse, sign: int) -> None:
        for name, milli in use.per_instance.scalars:
            add_to(self.by_user, use.user, (use.role, name), sign * use.instances * milli)
