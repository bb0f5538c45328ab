"""The schemas of the master's responses."""

from collections.abc import Mapping
from typing import Final

from master.api.openapi.job_description import JOB_SCHEMAS
from master.api.openapi.schemas import (
    Schema,
    boolean,
    closed_object,
    integer,
    reference,
    response_object,
    row,
    string,
    string_array,
)
from master.views.job_rows import InstanceRow, JobDetails, JobRow
from master.views.restore_hold import HoldRow

ERROR: Final = response_object(error=string("The problem and its remedy."))
JOB_ROW: Final = row(
    JobRow,
    {
        "name": "Name of the job.",
        "state": "waiting, running, done, failed or cancelled.",
        "count": "Number of instances.",
        "running": "Number of running instances.",
        "unreachable": "Number of instances on unreachable agents. They may still be running.",
        "waiting": "Number of instances that have no result and are not running.",
        "done": "Number of instances that have succeeded.",
        "failed": "Number of instances that have failed.",
        "priority": "Jobs with a higher priority are scheduled first.",
        "role": "The role whose share of the cluster the job uses.",
        "why": "Why the job is held, cancelled or failing, or when a cron job runs.",
        "submitted_at_ms": "Submission time, in milliseconds since the Unix epoch.",
        "ended_at_ms": "Finish time, in milliseconds since the Unix epoch; null if unfinished.",
        "is_service": "Whether the instances are restarted whenever they exit.",
        "version": "Increases with each change to what the instances run.",
        "index": "A unique number that increases with each job. Names can be reused.",
        "owner": "The user who submitted the job, or an empty string.",
        "outdated": "Number of instances that run an earlier version.",
        "is_held": "Whether the job starts no instances until it is released.",
    },
)
INSTANCE_ROW: Final = row(
    InstanceRow,
    {
        "number": "Instance number, starting at 0.",
        "task_id": "Task id of the latest attempt.",
        "state": "waiting, staging, starting, running, unhealthy, stopping, unreachable, failed or "
        "done.",
        "agent_id": "The agent that runs the instance, or an empty string.",
        "message": "Message of the latest status update.",
        "exit_code": "Exit code of a finished instance.",
        "agent_http": "`host:port` of the agent, or an empty string if it has no HTTP server.",
        "ports": "Assigned ports, as in the environment variables PORT, PORT1, …",
        "gpus": "Indexes of the assigned GPUs, such as 0,2.",
        "restart_reason": "Why the previous attempt terminated, or an empty string.",
    },
)
JOB_DETAILS: Final = row(
    JobDetails,
    {
        "job": "The job, as in the list of jobs.",
        "instances": "The lowest-numbered instances that have no result yet.",
        "failures": "The most recent failures, oldest first.",
        "successes": "The most recent successes, oldest first.",
        "addresses": "`host:port` of each running, healthy instance.",
    },
)
ADDRESSES: Final = response_object(
    version=string("Changes whenever the addresses change."),
    addresses={
        "type": "array",
        "items": response_object(
            number=integer("Instance number.", 0),
            host=string("Host that runs the instance."),
            ports={"type": "array", "items": {"type": "integer"}},
            task_id=string("Task id of the instance."),
            agent_id=string("Id of the agent that runs the instance."),
            address=string("`host:port`, with the first port."),
        ),
    },
)
_AMOUNTS: Final = {"type": "object", "additionalProperties": {"type": "number"}}
ROLE: Final = response_object(
    name=string("Name of the role. The names of its child roles start with this name and a slash."),
    weight={
        "type": "number",
        "description": "Relative share: weight 2 gets twice as much as weight 1.",
    },
    quota=response_object(
        role=string("The same as `name`."),
        guarantee={**_AMOUNTS, "description": "Resources guaranteed to the role."},
        limit={
            **_AMOUNTS,
            "description": "Maximum usage of the role. Omitted resources are unlimited.",
        },
        consumed={**_AMOUNTS, "description": "Resources that are used, or reserved but unused."},
    ),
    resources={
        **_AMOUNTS,
        "description": "Resources that are used or offered, including those of child roles.",
    },
    allocated={**_AMOUNTS, "description": "Resources in use."},
    offered={**_AMOUNTS, "description": "Resources offered to frameworks."},
    reserved={**_AMOUNTS, "description": "Reserved resources, whether used or not."},
    frameworks=string_array("Ids of the frameworks that are subscribed with this role."),
    set_by=string("The user who last changed the role's settings, or an empty string."),
    waiting_jobs=integer(
        "Number of jobs with waiting instances, including those of child roles.", 0
    ),
)
ROLE_SETTINGS: Final = closed_object(
    {
        "weight": {
            "type": "number",
            "description": "Relative share: weight 2 gets twice as much as weight 1.",
            "minimum": 0.001,
        },
        "limit": string(
            "Quota limit: the maximum usage of the role. `none` removes the limit.",
            examples=["cpus:8;mem:16GB"],
        ),
        "guarantee": string(
            "Quota guarantee: resources set aside for the role. `none` removes the guarantee.",
            examples=["cpus:8;mem:16GB"],
        ),
        "force": boolean(
            "Apply the change even if the role already exceeds the limit, or the cluster "
            "cannot cover the guarantees.",
            default=False,
        ),
    }
)
HEALTH: Final = response_object(
    id=string("Id of this master."),
    leading=boolean("Whether this master is the leader."),
    leader={"type": ["string", "null"], "description": "Id of the leader, if it is known."},
    term=integer("Current Raft term.", 0),
    epoch=integer("Current epoch, which increases with each leader.", 0),
    commit_index=integer("Index of the last log entry that a majority has stored.", 0),
    applied_index=integer("Index of the last log entry that this master has applied.", 0),
    last_index=integer("Index of the last log entry on this master's disk.", 0),
    configuration=integer("Number of the membership configuration, or 0 if there is none yet.", 0),
    votes=boolean("Whether this master is a voter."),
)
READY: Final = response_object(id=string("Id of this master."), leader=string("Id of the leader."))
CERTIFICATE: Final = response_object(
    certificate=string("The certificate in PEM format."),
    authorities=string("All trusted certificate authorities in PEM format."),
    level=string("The level of a user's permissions, or an empty string."),
    masters={
        "type": "object",
        "description": "Addresses of all masters, by id.",
        "additionalProperties": response_object(
            raft=string("host:port"), grpc=string("host:port"), http=string("host:port")
        ),
    },
)

HOLD: Final = response_object(
    is_held=boolean("Whether work is held after a restore."),
    backup_at_ms=integer("Time of the backup that was restored, or 0.", 0),
    rows={
        "type": "array",
        "items": row(
            HoldRow,
            {
                "action": "kill, rerun, roll back, resume, replace or none.",
                "kind": "task, job, service, cron job, cron run, framework, agent, user or master.",
                "name": "Its name or id.",
                "detail": "What the release does to it, in words.",
            },
        ),
    },
)

SCHEMAS: Final[Mapping[str, Schema]] = {
    "Hold": HOLD,
    **JOB_SCHEMAS,
    "Error": ERROR,
    "JobRow": JOB_ROW,
    "InstanceRow": INSTANCE_ROW,
    "JobDetails": JOB_DETAILS,
    "Addresses": ADDRESSES,
    "Jobs": response_object(jobs={"type": "array", "items": reference("JobRow")}),
    "Submitted": response_object(
        name=string("Name of the job."),
        has_ended=boolean(
            "Whether the job was already submitted and has finished. It does not run again."
        ),
        warnings=string_array(
            "Reasons why no agent can ever run the job. Empty if an agent could."
        ),
    ),
    "Explanation": response_object(lines=string_array("A human-readable explanation.")),
    "Roles": response_object(roles={"type": "array", "items": ROLE}),
    "RoleSettings": ROLE_SETTINGS,
    "Health": HEALTH,
    "Ready": READY,
    "Certificate": CERTIFICATE,
}
