"""Orders the queued jobs by their claim to a reservation against starvation."""

from bisect import bisect_left, insort
from typing import NamedTuple

from msgspec import Struct, field

from trimast.model.ids import JobName


class Claim(NamedTuple):
    """The rank of a starving job. The strongest claim of a role sorts first.

    Attributes:
        target_ms: The cluster time by which the job should have started.
        log_index: The index of its submission.
    """

    is_batch: bool
    negated_priority: int
    target_ms: int
    log_index: int
    name: JobName
    role: str


class StarvingJobs(Struct):
    """Finds the next job to starve, and the strongest claim of each role, without a walk.

    Invariants:
        - A job in `since_ms` is either in `_unranked`, or has a claim in the list of its role.
        - All lists are sorted, and no role's list is empty.

    Attributes:
        since_ms: The cluster time from which the wait of each queued job counts.
        postponed: The jobs that have failed to get a reservation during their present wait.
    """

    since_ms: dict[JobName, int] = field(default_factory=dict)
    postponed: set[JobName] = field(default_factory=set)
    claims: dict[JobName, Claim] = field(default_factory=dict)
    _unranked: list[tuple[int, JobName]] = field(default_factory=list)
    _by_role: dict[str, list[Claim]] = field(default_factory=dict)

    def add(self, name: JobName, since_ms: int) -> None:
        """Add a job. One that is known may have changed, and so is ranked anew."""
        self._unlist(name)
        self.since_ms[name] = since_ms
        insort(self._unranked, (since_ms, name))

    def remove(self, name: JobName) -> None:
        self._unlist(name)
        self.postponed.discard(name)

    def postpone(self, name: JobName, since_ms: int) -> None:
        """Withdraw the claim of a job, and count its wait from a later time."""
        self.add(name, since_ms)
        self.postponed.add(name)

    def first_unranked(self) -> tuple[int, JobName] | None:
        """Return the beginning of the longest wait of a job without a claim, and that job."""
        return next(iter(self._unranked), None)

    def rank_first(self, claim: Claim) -> None:
        """Record the claim of the job that `first_unranked` returns."""
        _, name = self._unranked.pop(0)
        assert name == claim.name
        self.claims[name] = claim
        insort(self._by_role.setdefault(claim.role, []), claim)

    def list_strongest(self) -> list[Claim]:
        """Return the strongest claim of each role."""
        return [claims[0] for claims in self._by_role.values()]

    def _unlist(self, name: JobName) -> None:
        since_ms = self.since_ms.pop(name, None)
        if since_ms is None:
            return
        claim = self.claims.pop(name, None)
        if claim is None:
            del self._unranked[bisect_left(self._unranked, (since_ms, name))]
            return
        claims = self._by_role[claim.role]
        del claims[bisect_left(claims, claim)]
        if not claims:
            del self._by_role[claim.role]
