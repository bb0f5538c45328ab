"""Lists what the release of the hold after a restore would start, roll back or kill."""

from collections import Counter
from collections.abc import Iterator
from enum import StrEnum

from msgspec import Struct

from trimast.master.leader.scheduler.volume_pins import find_agents_with_unknown_volumes
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.records import HoldCause, JobRecord
from trimast.master.registry.jobs.volumes import find_needs
from trimast.model.ids import TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.strings import pluralize


class HoldAction(StrEnum):
    """The effect of the release on one job, task, framework or agent."""

    KILL = "kill"
    RERUN = "rerun"
    ROLL_BACK = "roll back"
    RESUME = "resume"
    REPLACE = "replace"
    NONE = "none"


class HoldRow(Struct, frozen=True):
    """One consequence of releasing the hold.

    Attributes:
        action: kill, rerun, roll back, resume, replace or none.
        kind: task, job, service, cron job, cron run, framework, agent, user or master.
        name: Its name or id.
        detail: An explanation for people.
    """

    action: str
    kind: str
    name: str
    detail: str


def hold_rows(state: LeaderState) -> Iterator[HoldRow]:
    """Yield the consequences of a release. The state may change between two rows."""
    registry = state.registry
    newer: Counter[str] = Counter()
    missing: Counter[str] = Counter()
    for link in list(state.agents.links.values()):
        for key in list(link.unknown_tasks):
            newer[_job_of(key)] += 1
            if _job_of(key):
                owner = "job " + _job_of(key)
            else:
                owner = f"framework {key.framework_id}"
            detail = f"of {owner}, runs on {link.agent_id}, and was started after the backup"
            yield HoldRow(HoldAction.KILL, "task", key.task_id, detail)
        for key in list(link.missing_tasks):
            missing[_job_of(key)] += 1
            if key.framework_id != JOBS:
                detail = (
                    f"has terminated since the backup; framework {key.framework_id} is told that "
                    "it is gone, and may launch it again"
                )
                yield HoldRow(HoldAction.RERUN, "task", key.task_id, detail)
    for name in list(registry.jobs.records):
        job = registry.jobs.records.get(name)
        if job is not None and not job.cancelled and job.hold_cause is HoldCause.RESTORE:
            yield _job_row(state, job, newer[name], missing[name])
    for framework_id in list(state.frameworks.removed_at_ms):
        if tasks := registry.number_holding_of(framework_id):
            detail = (
                f"is not connected; after its failover timeout, it is removed with its "
                f"{pluralize(tasks, 'task')}"
            )
            yield HoldRow(HoldAction.KILL, "framework", framework_id, detail)
    yield from _agent_rows(state)


def validate_release(state: LeaderState) -> str | None:
    """Return an error if an instance might start with an empty volume after a release, or None."""
    registry = state.registry
    jobs = registry.jobs.records.values()
    if not registry.job_volumes and not any(job.info.run.claims for job in jobs):
        return None
    return _validate_agents_returned(state)


def validate_job_release(state: LeaderState, job: JobRecord) -> str | None:
    """Return the error of `validate_release` if it applies to this job alone, or None."""
    registry = state.registry
    if not (registry.restore.is_held and job.held and job.info.run.claims):
        return None
    # An instance whose volumes are all known waits for their agent.
    if not any(find_needs(registry, job.info, number).missing for number in range(job.info.count)):
        return None
    return _validate_agents_returned(state)


def _validate_agents_returned(state: LeaderState) -> str | None:
    absent = list(find_agents_with_unknown_volumes(state))
    if not absent:
        return None
    return (
        f"the cluster lacks {pluralize(len(absent), 'agent')}, such as {absent[0]}. An instance "
        "that has created its volume there since the backup would start with an empty one. Wait "
        "for the agents, or accept that with: trimast hold release --force"
    )


def _agent_rows(state: LeaderState) -> Iterator[HoldRow]:
    for agent in list(state.registry.agents.values()):
        tasks = state.registry.number_running_on(agent.agent_id)
        if state.agents.active_link(agent.agent_id) is None:
            detail = (
                f"at {agent.info.hostname} has not returned, so its newer tasks are not listed, "
                "and its newer volumes would start empty elsewhere; "
                f"it had {pluralize(tasks, 'task')}, which may run again elsewhere"
            )
            yield HoldRow(HoldAction.REPLACE, "agent", agent.agent_id, detail)
        elif agent.drain is not None and tasks:
            detail = f"was draining; the drain of its {pluralize(tasks, 'task')} continues"
            yield HoldRow(HoldAction.KILL, "agent", agent.agent_id, detail)


def _job_of(key: TaskKey) -> str:
    """Return the name of the task's job, or "" for the task of a framework."""
    if key.framework_id != JOBS:
        return ""
    return key.task_id.rsplit(".", 2)[0]


def _job_row(state: LeaderState, job: JobRecord, newer: int, missing: int) -> HoldRow:
    """Describe a held job.

    Args:
        newer: The number of its running tasks that the backup does not know.
        missing: The number of its tasks that have terminated, but still count as running.
    """
    name = job.info.name
    info = job.info
    if info.policy.cron is not None:
        detail = (
            f"continues at its next time ({info.policy.cron.schedule}); missed runs are skipped"
        )
        return HoldRow(HoldAction.RESUME, "cron job", name, detail)
    if info.policy.is_service:
        kind = "service"
    elif job.is_run:
        kind = "cron run"
    else:
        kind = "job"
    if job.ended_at_ms is not None:
        detail = "has ended during the hold, and will not run again"
        if info.policy.is_at_most_once:
            detail += (
                "; it has at_most_once, so a lost instance fails although it may have succeeded"
            )
        return HoldRow(HoldAction.NONE, kind, name, detail)
    starts = job.unstarted + len(state.registry.jobs.waiting.get(name, ()))
    if missing and info.policy.is_at_most_once:
        if job.number_failed + missing > info.policy.max_failed:
            detail = (
                f"has at_most_once, so the loss of {pluralize(missing, 'instance')} since the "
                "backup exceeds max_failed, and cancels it"
            )
            return HoldRow(HoldAction.KILL, kind, name, detail)
    elif missing:
        starts = info.count  # A gang restarts completely.
    instances = f"{starts} of {pluralize(info.count, 'instance')}"
    if job.is_updating:
        detail = f"continues its rolling update to version {job.version}; {instances} will start"
        return HoldRow(HoldAction.RESUME, kind, name, detail)
    if info.policy.is_service and (starts or newer):
        detail = f"{instances} will start with version {job.version}; any later update is lost"
        return HoldRow(HoldAction.ROLL_BACK, kind, name, detail)
    if starts:
        detail = f"{instances} will start, and may have run since the backup"
        return HoldRow(HoldAction.RERUN, kind, name, detail)
    detail = "its instances keep running, unless their agents do not return"
    return HoldRow(HoldAction.RESUME, kind, name, detail)
