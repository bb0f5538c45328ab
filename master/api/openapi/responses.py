"""The schemas of the master's responses."""

from collections.abc import Mapping
from typing import Final

from master.api.openapi.schemas import (
    Schema,
    boolean,
    integer,
    response_object,
    string,
    string_array,
)

ERROR: Final = response_object(error=string("The problem and its remedy."))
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

SCHEMAS: Final[Mapping[str, Schema]] = {
    "Error": ERROR,
    "Addresses": ADDRESSES,
    "Explanation": response_object(lines=string_array("A human-readable explanation.")),
    "Roles": response_object(roles={"type": "array", "items": ROLE}),
    "Health": HEALTH,
    "Ready": READY,
    "Certificate": CERTIFICATE,
}
