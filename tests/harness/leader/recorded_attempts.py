"""A job whose attempts are written directly into the registry, with exact times."""

from typing import Any

from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from trimast.master.registry.jobs.attempts import Attempt, EndReason
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId
from trimast.model.jobs.parser import job_from_fields

ENDED_MS = 100_000


def an_attempt(number: int = 0, **changes: Any) -> Attempt:
    """Return a success that took two seconds on agent a1, with these changes."""
    success = Attempt(number, 0, AgentId("a1"), EndReason.EXITED, ENDED_MS, 2_000, exit_code=0)
    return replace(success, **changes)


def a_job_with(*attempts: Attempt, **fields: Any) -> tuple[RegistryState, JobRecord]:
    """Return a job whose first instances are each decided by their last attempt among these."""
    cluster = JobCluster()
    cluster.connect("a1", an_agent())
    latest = {attempt.number: attempt for attempt in attempts}
    defaults = {"name": "job", "command": "x", "cpus": 1, "memory": 100, "count": len(latest) or 1}
    job = JobRecord(
        job_from_fields({**defaults, **fields}),
        index=10,
        submitted_at_ms=0,
        next=len(latest),
        done=sum(attempt.is_success for attempt in latest.values()),
        failed=sum(1 << number for number, attempt in latest.items() if not attempt.is_success),
    )
    cluster.registry.jobs.records[job.info.name] = job
    for attempt in attempts:
        cluster.registry.jobs.attempts.add(job.info.name, attempt)
    return cluster.registry, job
