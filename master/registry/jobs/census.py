"""Counts and indexes of jobs, with which summaries and takeovers need not visit every job.

They are derived from the records and instances, and are not stored. No rule of `apply` reads them,
and the order of their keys differs between masters.
"""

from collections import Counter
from itertools import filterfalse
from typing import Final

from msgspec import Struct, field

from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.collections import add, add_key, drop_key
from trimast.master.registry.jobs.cohorts import Band, Cohort, find_cohort
from trimast.master.registry.jobs.records import Instance, JobRecord
from trimast.model.ids import AgentId, JobName
from trimast.model.value import Value

PERIOD_MS: Final = 10_000
"""Submissions are grouped into periods, so that a search for the oldest reads only one of them."""


class _Standing(Value):
    """What the census knows about the progress of an unfinished job."""

    index: int
    cohort: Cohort | None
    has_reservation: bool
    role: str
    is_wanting: bool
    enrolled_owner: str | None
    is_flagged: bool
    untried_since_ms: ClusterMs | None


class JobCensus(Struct):
    """The counts and indexes. Unless stated otherwise, they cover only unfinished jobs.

    Attributes:
        instances: The numbers of "running" and of "waiting" instances.
        running_of: The number of running instances of each job that has any.
        tasks_on: The number of tasks on each agent, by job. This includes replaced tasks.
        wanting_in: The number of jobs in each role that have an instance to start.
        enrolled_of: The number of jobs of each user that are `is_enrolled`.
        flagged: The jobs that are set aside, or whose last update has failed.
        untried: The submission times of the jobs that wait only for room to start their first
            instance, by period.
        cohorts: The members of each cohort, with the log indexes of their submissions, by band.
        individuals: The jobs without a cohort, also with their log indexes.
        reserving: The jobs with a stored reservation.
        awaiting_copies: The jobs that have `awaits_copies`.
        services: The services.
        cron_jobs: The cron jobs, including finished ones, whose runs may continue.
        file_users: The jobs that need a stored file, by the name of the file and by their owner.
    """

    instances: Counter[str] = field(default_factory=Counter)
    running_of: Counter[JobName] = field(default_factory=Counter)
    tasks_on: dict[AgentId, Counter[JobName]] = field(default_factory=dict)
    wanting_in: Counter[str] = field(default_factory=Counter)
    enrolled_of: Counter[str] = field(default_factory=Counter)
    flagged: dict[JobName, None] = field(default_factory=dict)
    untried: dict[int, dict[JobName, ClusterMs]] = field(default_factory=dict)
    cohorts: dict[Band, dict[Cohort, dict[JobName, int]]] = field(default_factory=dict)
    individuals: dict[JobName, int] = field(default_factory=dict)
    reserving: dict[JobName, None] = field(default_factory=dict)
    awaiting_copies: dict[JobName, None] = field(default_factory=dict)
    services: dict[JobName, None] = field(default_factory=dict)
    cron_jobs: dict[JobName, None] = field(default_factory=dict)
    file_users: dict[tuple[str, str], dict[JobName, None]] = field(default_factory=dict)

    def members_of(self, cohort: Cohort) -> dict[JobName, int]:
        return self.cohorts.get(cohort.band, {}).get(cohort, {})

    def find_oldest_untried(self) -> JobName | None:
        """Return the oldest batch job in `untried`. A service is judged by its instances."""
        for period in sorted(self.untried):
            submitted_ms = self.untried[period]
            if names := list(filterfalse(self.services.__contains__, submitted_ms)):
                return min(names, key=submitted_ms.__getitem__)
        return None

    def add_definition(self, job: JobRecord) -> None:
        """Index what changes only with the versions of a job, its owner or its end."""
        name = job.info.name
        if job.schedule is not None:
            self.cron_jobs[name] = None
        if job.ended_at_ms is not None:
            return
        if job.info.policy.is_service:
            self.services[name] = None
        for uri in job.stored_uris:
            add_key(self.file_users, (uri.content_name, job.owner), name)

    def remove_definition(self, job: JobRecord) -> None:
        name = job.info.name
        self.cron_jobs.pop(name, None)
        self.services.pop(name, None)
        for uri in job.stored_uris:
            drop_key(self.file_users, (uri.content_name, job.owner), name)

    def on_record_changed(
        self, name: JobName, before: JobRecord | None, after: JobRecord | None, *, has_retries: bool
    ) -> None:
        """Count any change of a record. None stands for a job that is not listed.

        Args:
            has_retries: Whether an open instance of the job waits for its next attempt.
        """
        if after is not None and after.awaits_copies:
            if name not in self.awaiting_copies:
                self.awaiting_copies[name] = None
        elif before is not None and before.awaits_copies:
            del self.awaiting_copies[name]
        old_unstarted, old_standing = _assess(before, has_retries=has_retries)
        new_unstarted, new_standing = _assess(after, has_retries=has_retries)
        if new_unstarted != old_unstarted:
            add(self.instances, "waiting", new_unstarted - old_unstarted)
        if new_standing == old_standing:
            return
        if old_standing is not None:
            self._remove_standing(name, old_standing)
        if new_standing is not None:
            self._add_standing(name, new_standing)

    def on_retries_changed(self, job: JobRecord, *, has_retries: bool) -> None:
        """Count that the first instance of a job waits for another attempt, or that none does."""
        if job.ended_at_ms is None and not job.unstarted:
            change = 1 if has_retries else -1
            add(self.wanting_in, job.info.policy.role, change)

    def count_instance(self, name: JobName, instance: Instance, by: int) -> None:
        """Add (1) or remove (-1) an open instance."""
        if instance.is_running and not instance.is_prefetched:
            add(self.instances, "running", by)
            add(self.running_of, name, by)
        else:
            add(self.instances, "waiting", by)

    def _add_standing(self, name: JobName, standing: _Standing) -> None:
        self._count(standing, 1)
        if standing.cohort is None:
            self.individuals[name] = standing.index
        else:
            cohorts = self.cohorts.setdefault(standing.cohort.band, {})
            cohorts.setdefault(standing.cohort, {})[name] = standing.index
        if standing.has_reservation:
            self.reserving[name] = None
        if standing.is_flagged:
            self.flagged[name] = None
        if (since_ms := standing.untried_since_ms) is not None:
            self.untried.setdefault(since_ms // PERIOD_MS, {})[name] = since_ms

    def _remove_standing(self, name: JobName, standing: _Standing) -> None:
        self._count(standing, -1)
        if standing.cohort is None:
            self.individuals.pop(name, None)
        else:
            band = standing.cohort.band
            cohorts = self.cohorts.get(band, {})
            drop_key(cohorts, standing.cohort, name)
            if not cohorts:
                self.cohorts.pop(band, None)
        if standing.has_reservation:
            self.reserving.pop(name, None)
        if standing.is_flagged:
            self.flagged.pop(name, None)
        if (since_ms := standing.untried_since_ms) is not None:
            drop_key(self.untried, since_ms // PERIOD_MS, name)

    def _count(self, standing: _Standing, by: int) -> None:
        if standing.is_wanting:
            add(self.wanting_in, standing.role, by)
        if standing.enrolled_owner is not None:
            add(self.enrolled_of, standing.enrolled_owner, by)


def _assess(job: JobRecord | None, *, has_retries: bool) -> tuple[int, _Standing | None]:
    """Return the number of instances that a job has yet to open, and its standing."""
    if job is None or job.ended_at_ms is not None:
        return 0, None
    unstarted = job.unstarted
    is_deferred = job.info.policy.after or job.info.policy.begin_ms or job.schedule
    is_untried = not (job.next or job.held or is_deferred)
    return unstarted, _Standing(
        index=job.index,
        cohort=find_cohort(job),
        has_reservation=bool(job.reserved),
        role=job.info.policy.role,
        is_wanting=has_retries or unstarted > 0,
        enrolled_owner=job.owner if job.is_enrolled else None,
        is_flagged=job.is_set_aside or bool(job.update_error),
        untried_since_ms=job.submitted_clock_ms if is_untried else None,
    )
