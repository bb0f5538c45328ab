"""Sums what the ledger holds for jobs by user, for both fair shares and user limits."""

from collections import Counter
from typing import NamedTuple

from msgspec import Struct, field

from trimast.master.registry.collections import add_to
from trimast.master.registry.jobs.held import HeldByRole
from trimast.model.access import role_of_team
from trimast.model.ids import JobName


class JobUse(NamedTuple):
    """The running and proposed instances of a job.

    Attributes:
        owner: The user or team whose fair share the job takes.
        payer: The user or team under whose limits it runs; see `find_payer`.
    """

    owner: str
    payer: str
    held: HeldByRole
    instances: int
    time_limit_ms: int | None = None


class UserUsage(Struct):
    """The usage of jobs, as `requeue` has last seen each job.

    Attributes:
        by_payer: The thousandths in use, by payer, and then by role and resource.
        by_owner: The same by role and owner, and then by resource.
        shared: The jobs of teams among `uses`.
    """

    uses: dict[JobName, JobUse] = field(default_factory=dict)
    by_payer: dict[str, Counter[tuple[str, str]]] = field(default_factory=dict)
    by_owner: dict[tuple[str, str], Counter[str]] = field(default_factory=dict)
    shared: dict[JobName, None] = field(default_factory=dict)
    _limited_milli: int = 0
    """The CPUs of the instances that have a time limit."""
    _limited_milli_ms: int = 0
    """The sum of their CPUs times their limits."""

    @property
    def mean_time_limit_ms(self) -> int | None:
        """The mean time limit of the running instances that have one, weighted by their CPUs."""
        return self._limited_milli_ms // self._limited_milli if self._limited_milli else None

    def replace(self, job: JobName, use: JobUse | None) -> JobUse | None:
        """Set the use of a job, and return the former one."""
        before = self.uses.pop(job, None)
        self.shared.pop(job, None)
        if before is not None:
            self._add(before, -1)
        if use is not None:
            self.uses[job] = use
            self._add(use, 1)
            if role_of_team(use.owner) is not None:
                self.shared[job] = None
        return before

    def _add(self, use: JobUse, sign: int) -> None:
        for role, amounts in use.held:
            for name, milli in amounts.scalars:
                add_to(self.by_payer, use.payer, (role, name), sign * milli)
                add_to(self.by_owner, (role, use.owner), name, sign * milli)
            if use.time_limit_ms is not None:
                cpus_milli = sign * amounts.scalar_milli("cpus")
                self._limited_milli += cpus_milli
                self._limited_milli_ms += cpus_milli * use.time_limit_ms


def has_shrunk(before: JobUse, after: JobUse | None) -> bool:
    """Return whether the payer of `before` may now use less in some role."""
    if after is None or after.payer != before.payer:
        return True
    held = dict(after.held)
    return not all(role in held and held[role].covers(amounts) for role, amounts in before.held)
