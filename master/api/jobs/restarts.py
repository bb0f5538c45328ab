"""Refuses to stop instances that would not start again, or would then run twice."""

from trimast.master.api.errors import ApiError
from trimast.master.api.router import Call
from trimast.master.leader.services.replacements import can_move
from trimast.master.registry.jobs.records import JobRecord
from trimast.model.jobs.leases import writes_without_lease


def validate_restart(call: Call, job: JobRecord, name: str) -> str | None:
    """Return why no instance of an unfinished job would start again, or None."""
    if job.cancelled:
        return f"it is being cancelled; afterwards, run: trimast job retry {name}"
    if job.schedule is not None:
        return f"it is a cron job; name one of its runs, or start one: trimast job trigger {name}"
    if job.held:
        return f"it is held, so nothing would start again; first run: trimast job release {name}"
    # The restart of a service also dismisses a failed update.
    may_be_idle = job.info.policy.is_service and bool(job.info.count or job.update_error)
    if not may_be_idle and not call.registry.jobs.number_running(job.info.name):
        return f"no instance is running; see: trimast explain {name}"
    return None


def check_move(call: Call, job: JobRecord, name: str, number: int) -> None:
    """Raise ApiError unless a running instance can continue on another agent."""
    instance = f"{name}.{number}"
    if error := validate_restart(call, job, name):
        raise ApiError(409, f"cannot move {instance}: {error}")
    task = call.registry.task_of_instance(job.info.name, number)
    agent_id = task.agent_id
    may_write = writes_without_lease(job.info, has_shared_mounts=task.has_shared_mounts)
    if may_write and agent_id in call.leader.state.agents.outages:
        remedy = f"if its machine is gone, an operator runs: trimast agent remove {agent_id}"
        raise ApiError(409, f"{instance} may still write to its shared directory; {remedy}")
    if job.info.run.claims:
        raise ApiError(
            409, f"{instance} stays on the agent with its data; see: trimast volume list"
        )
    if not can_move(call.leader.state.jobs, job, number):
        raise ApiError(
            409,
            f"no other agent can take {instance} now, so it keeps running; to restart the "
            f"job where it can run: trimast job restart {name}",
        )
