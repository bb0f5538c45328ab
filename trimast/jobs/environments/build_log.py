"""Reads the output of a failed build of a job's environment."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from trimast.jobs.api import JobApi
from trimast.jobs.failure_causes import FailureCause, classify_row
from trimast.model.jobs.choices import BUILD_LOG
from trimast.model.strings import printable_lines
from trimast.net.client.responses import AttemptRow, InstanceRow
from trimast.net.errors import ClusterError

AGENTS_ASKED_MAX: Final = 3


def read_build_log(cluster: JobApi, name: str) -> str:
    """Return the log of one failed build of a job, or "" if there is none that can be read."""
    with suppress(ClusterError):  # The caller is about to report a more important error.
        latest_by_agent = {
            failure["agent_id"]: failure
            for failure in _list_failures(cluster, name)
            if classify_row(failure) is FailureCause.BUILD
        }
        for failure in list(latest_by_agent.values())[-AGENTS_ASKED_MAX:]:
            attempt = int(failure["task_id"].rpartition(".")[2])
            with suppress(ClusterError):  # Another agent may still have its log.
                if log := cluster.read_tail(name, failure["number"], attempt, BUILD_LOG):
                    return printable_lines(log.rstrip())
    return ""


def append_build_log(cluster: JobApi, name: str, message: str) -> str:
    """Return the message about a failed job, followed by the log if a build has failed."""
    if log := read_build_log(cluster, name):
        return f"{message}\n{log}"
    return message


def _list_failures(cluster: JobApi, name: str) -> Sequence[AttemptRow | InstanceRow]:
    shown = cluster.show(name)
    if shown["job"]["is_service"]:  # Its instances are restarted, so only their attempts fail.
        newest = cluster.versions(name)["versions"][0]
        return newest["failures"]
    return shown["failures"]
