"""Names and numbers that Mesos clients expect from masters and agents."""

from typing import Any, Final

from trimast.model.task_lifecycle import TaskState
from trimast.model.version import VERSION

MESOS_VERSION: Final = "1.11.0"
"""The Mesos release whose API is served. Clients use it to detect features."""
MASTER: Final = "master"
AGENT: Final = "slave(1)"
"""The process names of Mesos, which are the first part of paths and pids."""
SCHEDULER_PATH: Final = "/api/v1/scheduler"
STREAM_ID: Final = "Mesos-Stream-Id"
MASTER_CAPABILITIES: Final = ("AGENT_UPDATE", "AGENT_DRAINING")
"""The capabilities in MasterInfo. `/state` also lists QUOTA_V2."""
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
