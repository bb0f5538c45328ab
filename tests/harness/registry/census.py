"""Checks the counts and indexes of jobs against a walk over all jobs."""

from trimast.master.registry.collections import add_key, add_to
from trimast.master.registry.jobs.census import PERIOD_MS, JobCensus
from trimast.master.registry.jobs.cohorts import find_cohort
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.state import RegistryState
from trimast.master.views.jobs.health import count_unreachable


def check_census(registry: RegistryState) -> None:
    jobs = registry.jobs
    expected = JobCensus()
    for name, job in jobs.records.items():
        if job.schedule is not None:
            expected.cron_jobs[name] = None
        if job.ended_at_ms is None:
            _add_unfinished(expected, jobs, job)
    for name, tasks_by_agent in jobs.running.items():
        for agent_id, tasks in tasks_by_agent.items():
            add_to(expected.tasks_on, agent_id, name, tasks)
    assert jobs.census == expected, f"{jobs.census} should be {expected}"
    assert count_unreachable(registry) == sum(map(registry.number_unreachable, jobs.instances))


def _add_unfinished(census: JobCensus, jobs: JobsState, job: JobRecord) -> None:
    name = job.info.name
    policy = job.info.policy
    if running := jobs.number_running(name):
        census.running_of[name] = running
        census.instances["running"] += running
    if waiting := job.unstarted + jobs.number_idle(name):
        census.instances["waiting"] += waiting
    if job.unstarted or name in jobs.waiting:
        census.wanting_in[policy.role] += 1
    if job.awaits_copies:
        census.awaiting_copies[name] = None
    if job.is_enrolled:
        census.enrolled_of[job.owner] += 1
    if job.is_set_aside or job.update_error:
        census.flagged[name] = None
    if not (job.next or job.held or policy.after or job.schedule):
        since_ms = job.submitted_clock_ms
        census.untried.setdefault(since_ms // PERIOD_MS, {})[name] = since_ms
    if cohort := find_cohort(job):
        census.cohorts.setdefault(cohort.band, {}).setdefault(cohort, {})[name] = job.index
    else:
        census.individuals[name] = job.index
    if job.reserved:
        census.reserving[name] = None
    if policy.is_service:
        census.services[name] = None
    for uri in job.stored_uris:
        add_key(census.file_users, (uri.content_name, job.owner), name)
