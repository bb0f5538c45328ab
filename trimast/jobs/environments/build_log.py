"""Reads the output of a failed build of a job's environment."""

from contextlib import suppress
from typing import Final

from trimast.jobs.api import JobApi
from trimast.jobs.locations import JobLocations, Location
from trimast.jobs.outputs import collect
from trimast.model.identity import IdentityKind
from trimast.model.jobs.choices import BUILD_FAILED, BUILD_LOG
from trimast.model.strings import printable_lines
from trimast.net.errors import ClusterError
from trimast.net.responses import InstanceRow, JobRow

AGENTS_ASKED_MAX: Final = 3


def read_build_log(cluster: JobApi, name: str) -> str:
    """Return the log of one failed build of a job, or "" if there is none that can be read."""
    with suppress(ClusterError):  # The caller is about to report a more important error.
        shown = cluster.show(name)
        latest_by_agent = {
            failure["agent_id"]: failure
            for failure in shown["failures"]
            if BUILD_FAILED in failure["message"] and failure["agent_http"]
        }
        for failure in list(latest_by_agent.values())[-AGENTS_ASKED_MAX:]:
            if log := _read_log(cluster, shown["job"], failure):
                return printable_lines(log.decode(errors="replace").rstrip())
    return ""


def append_build_log(cluster: JobApi, name: str, message: str) -> str:
    """Return the message about a failed job, followed by the log if a build has failed."""
    if log := read_build_log(cluster, name):
        return f"{message}\n{log}"
    return message


def _read_log(cluster: JobApi, job: JobRow, failure: InstanceRow) -> bytes:
    # `locate` would name the latest attempt, which for a service is not the failed one.
    agent = cluster.api.peer(failure["agent_http"], IdentityKind.AGENT, failure.get("agent_key"))
    location = Location(
        state="failed",
        numbers=[failure["number"]],
        attempt=int(failure["task_id"].rpartition(".")[2]),
        agent_id=failure["agent_id"],
        agent_state="active",
        agent=agent,
    )
    contents, _ = collect(JobLocations(job, [location]), BUILD_LOG)
    return contents.get(failure["number"], b"")
