"""Counts what the running and proposed instances of each user's jobs request."""

from collections import Counter
from typing import NamedTuple

from msgspec import Struct, field

from trimast.master.registry.collections import add_to
from trimast.model.ids import JobName
from trimast.model.resources import Resources


class JobUse(NamedTuple):
    user: str
    role: str
    per_instance: Resources
    instances: int
    time_limit_ms: int | None


class UserUsage(Struct):
    """The usage of jobs by user, as `requeue` has last seen each job.

    A shared job counts for its submitter. Otherwise, sharing would double a user's limit.

    Attributes:
        by_user: The thousandths in use, by user, and then by role and resource.
    """

    by_user: dict[str, Counter[tuple[str, str]]] = field(default_factory=dict)
    _uses: dict[JobName, JobUse] = field(default_factory=dict)
    _limited_milli: int = 0
    """The CPUs of the instances that have a time limit."""
    _limited_milli_ms: int = 0
    """The sum of their CPUs times their limits."""

    @property
    def mean_time_limit_ms(self) -> int | None:
        """The mean time limit of the running instances that have one, weighted by their CPUs."""
        return self._limited_milli_ms // self._limited_milli if self._limited_milli else None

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
        if after is None or after.instances < before.instances:
            return True
        return after._replace(instances=before.instances) != before

    def _add(self, use: JobUse, sign: int) -> None:
        for name, milli in use.per_instance.scalars:
            add_to(self.by_user, use.user, (use.role, name), sign * use.instances * milli)
        if use.time_limit_ms is not None:
            cpus_milli = sign * use.instances * use.per_instance.scalar_milli("cpus")
            self._limited_milli += cpus_milli
            self._limited_milli_ms += cpus_milli * use.time_limit_ms
