"""Describes the answers of masters."""

from collections.abc import Mapping
from typing import Final

from master.edge.openapi.job_description import JOB_SCHEMAS
from master.edge.openapi.schemas import (
    Schema,
    answer,
    flag,
    integer,
    reference,
    row,
    table,
    text,
    texts,
)
from master.views.job_rows import InstanceRow, JobDetails, JobRow

ERROR: Final = answer(error=text("The reason, and what would be right."))
JOB_ROW: Final = row(
    JobRow,
    {
        "name": "Its name.",
        "state": "waiting, running, done, failed or cancelled.",
        "count": "Number of instances.",
        "running": "Instances that run.",
        "unreachable": "Instances on agents that the masters cannot reach. They may be running.",
        "waiting": "Instances that have no result and do not run.",
        "done": "Instances that have succeeded.",
        "failed": "Instances that have failed.",
        "priority": "Higher ones are served first.",
        "role": "The role whose share of the cluster is used.",
        "why": "Why it is held or was cancelled, or when a schedule runs; otherwise empty.",
        "submitted_at_ms": "Milliseconds since 1970.",
        "ended_at_ms": "Milliseconds since 1970; null until it has ended.",
        "is_service": "Its instances are restarted whenever they end.",
        "version": "Grows with each change of what the instances run.",
        "index": "Unique, although names are used again. It grows with each job.",
        "owner": "The client that has submitted it, or an empty text.",
        "outdated": "Instances that run an earlier version.",
    },
)
INSTANCE_ROW: Final = row(
    InstanceRow,
    {
        "number": "From 0.",
        "task_id": "Of its last attempt.",
        "state": "waiting, staging, starting, running, unhealthy, stopping, unreachable, failed or "
        "done.",
        "agent_id": "The agent that runs it; empty if none does.",
        "message": "Of its last status.",
        "exit_code": "Of an instance that has ended.",
        "agent_http": "`host:port` of the agent; empty without an HTTP server.",
        "ports": "As in its variables PORT, PORT1, …",
        "gpus": "The numbers of its GPUs, like 0,2.",
    },
)
JOB_DETAILS: Final = row(
    JobDetails,
    {
        "job": "The same as in the list of jobs.",
        "instances": "Those without a result, with the lowest numbers.",
        "failures": "The newest ones, oldest first.",
        "successes": "The newest ones, oldest first.",
        "addresses": "`host:port` of each instance that runs and is healthy.",
    },
)
ADDRESSES: Final = answer(
    version=text("Changes with the addresses."),
    addresses={
        "type": "array",
        "items": answer(
            number=integer("Of the instance.", 0),
            host=text("Of its machine."),
            ports={"type": "array", "items": {"type": "integer"}},
            task_id=text("Of its task."),
            agent_id=text("Of its agent."),
            address=text("`host:port`, with the first port."),
        ),
    },
)
_AMOUNTS: Final = {"type": "object", "additionalProperties": {"type": "number"}}
ROLE: Final = answer(
    name=text("Roles below this one begin with its name and a slash."),
    weight={"type": "number", "description": "With 2, it gets twice the share of a role with 1."},
    quota=answer(
        role=text("The same as `name`."),
        guarantee={**_AMOUNTS, "description": "Kept free for it."},
        limit={**_AMOUNTS, "description": "It never uses more. Absent resources have no limit."},
        consumed={**_AMOUNTS, "description": "Used, or reserved and not used."},
    ),
    resources={**_AMOUNTS, "description": "Used or offered, with all roles below it."},
    allocated={**_AMOUNTS, "description": "Used."},
    offered={**_AMOUNTS, "description": "Offered to frameworks."},
    reserved={**_AMOUNTS, "description": "Reserved, used or not."},
    frameworks=texts("Ids of those that have subscribed with this role."),
    set_by=text("The client that has changed its settings last, or an empty text."),
    waiting_jobs=integer("Jobs with waiting instances, with all roles below it.", 0),
)
ROLE_SETTINGS: Final = table(
    {
        "weight": {
            "type": "number",
            "description": "With 2, it gets twice the share of a role with 1.",
            "minimum": 0.001,
        },
        "limit": text(
            "It never uses more; `none` removes the limit.", examples=["cpus:8;mem:16GB"]
        ),
        "guarantee": text("Kept free for it, or `none`.", examples=["cpus:8;mem:16GB"]),
        "force": flag(
            "Also if the role uses more than the limit now, or the cluster has less than what is"
            " guaranteed.",
            default=False,
        ),
    }
)
HEALTH: Final = answer(
    id=text("This master."),
    leading=flag("Whether it leads."),
    leader={"type": ["string", "null"], "description": "The leading master, if it is known."},
    term=integer("Term of the replicated log.", 0),
    epoch=integer("Number of the leadership.", 0),
    commit_index=integer("Last log entry that a majority has.", 0),
    applied_index=integer("Last log entry that this master has applied.", 0),
    last_index=integer("Last log entry on its disk.", 0),
    configuration=integer("Number of the configuration of masters; 0: none yet.", 0),
    votes=flag("Whether it has a vote."),
)
READY: Final = answer(id=text("This master."), leader=text("The leading master."))
CERTIFICATE: Final = answer(
    certificate=text("In PEM."),
    authorities=text("All trusted authorities, in PEM."),
    masters={
        "type": "object",
        "description": "Addresses of all masters, by id.",
        "additionalProperties": answer(
            raft=text("host:port"), grpc=text("host:port"), http=text("host:port")
        ),
    },
)

SCHEMAS: Final[Mapping[str, Schema]] = {
    **JOB_SCHEMAS,
    "Error": ERROR,
    "JobRow": JOB_ROW,
    "InstanceRow": INSTANCE_ROW,
    "JobDetails": JOB_DETAILS,
    "Addresses": ADDRESSES,
    "Jobs": answer(jobs={"type": "array", "items": reference("JobRow")}),
    "Submitted": answer(
        name=text("Name of the job."),
        has_ended=flag("It was submitted before, has ended, and is not run again."),
        warnings=texts("Why no agent can ever run it; empty if one could."),
    ),
    "Explanation": answer(lines=texts("For people.")),
    "Roles": answer(roles={"type": "array", "items": ROLE}),
    "RoleSettings": ROLE_SETTINGS,
    "Health": HEALTH,
    "Ready": READY,
    "Certificate": CERTIFICATE,
}
