"""Groups the waiting jobs that the scheduler can tell apart only by their age.

No member of a cohort can start before the oldest one. So the queue treats a cohort as one class,
and a new leader needs only that job at first.
See docs/decisions/0149-nothing-walks-over-the-jobs.md.
"""

from trimast.master.registry.jobs.records import JobRecord
from trimast.model.container import ContainerInfo
from trimast.model.jobs.info import JobPolicy
from trimast.model.resources import Resources
from trimast.model.value import Value


class Band(Value):
    """Cohorts that keep their order when shares change, and that need a similar number of CPUs.

    Attributes:
        cpus_milli_min: The CPUs of an instance, rounded down to a power of two.
    """

    role: str
    owner: str
    priority: int
    cpus_milli_min: int


class Cohort(Value):
    """Everything that decides whether and when a job that has never run may start.

    If feasibility, backfill or the order of the queue read another field, it must be added here.
    """

    owner: str
    submitter: str
    count: int
    policy: JobPolicy
    resources: Resources
    ports: int
    container: ContainerInfo | None
    max_completion_ms: int | None
    kill_grace_ms: int | None
    has_store: bool
    has_checkpoint: bool
    is_held: bool

    @property
    def band(self) -> Band:
        cpus_milli = self.resources.scalar_milli("cpus")
        rounded_milli = 2 ** cpus_milli.bit_length() // 2
        return Band(self.policy.role, self.owner, self.policy.priority, rounded_milli)


def find_cohort(job: JobRecord) -> Cohort | None:
    """Return the cohort of an unfinished job, or None if it has any state of its own."""
    if job.next or job.withdrawn or job.reserved or job.cancelled:
        return None
    run = job.info.run
    if job.info.policy.is_service or job.schedule is not None or run.claims:
        return None
    return Cohort(
        owner=job.owner,
        submitter=job.submitter,
        count=job.info.count,
        policy=job.info.policy,
        resources=run.template.resources,
        ports=run.ports,
        container=run.template.container,
        max_completion_ms=run.template.max_completion_ms,
        kill_grace_ms=run.template.kill_grace_ms,
        has_store=bool(run.store),
        has_checkpoint=bool(run.checkpoint),
        is_held=bool(job.held),
    )
