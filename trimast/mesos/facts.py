"""Names and numbers that Mesos clients expect from masters and agents."""

from typing import Any, Final

from trimast.model.task_lifecycle import TaskState
from trimast.model.version import VERSION

MESOS_VERSION: Final = "1.11.0"
"""Release of Mesos whose API is served. Clients compare it to find out what they may use."""
MASTER: Final = "master"
AGENT: Final = "slave(1)"
"""First part of paths and pids: Mesos names the process that serves them."""
MASTER_CAPABILITIES: Final = ("AGENT_UPDATE", "AGENT_DRAINING")
"""In descriptions of masters. `/state` also has QUOTA_V2."""
AGENT_CAPABILITIES: Final = (
    "MULTI_ROLE",
    "HIERARCHICAL_ROLE",
    "RESERVATION_REFINEMENT",
    "AGENT_OPERATION_FEEDBACK",
    "AGENT_DRAINING",
    "TASK_RESOURCE_LIMITS",
)


def version_document() -> dict[str, Any]:
    return {
        "version": MESOS_VERSION,
        "build_date": "",
        "build_time": 0.0,
        "build_user": "",
        "trimast_version": VERSION,
    }


def state_name(state: TaskState) -> str:
    return f"TASK_{state.name}"
