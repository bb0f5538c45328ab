"""The machine of an agent dies, in a cluster whose agents share one machine."""

import signal
from pathlib import Path

from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import kill_member
from trimast.local.processes import keepers_under, launchers_under, send, tasks_left_under


def kill_machine(cluster: ClusterFile, sandbox: Path) -> None:
    """Kill the agent that has this sandbox, its launcher and all its tasks."""
    name = sandbox.relative_to(cluster.directory).parts[0]
    kill_member(cluster, name)
    kill_tasks_under(cluster.directory / name)


def kill_tasks_under(directory: Path) -> None:
    """Kill the launcher and the tasks of a dead agent."""
    for find in (keepers_under, launchers_under, tasks_left_under):
        for process in find(directory):
            send(process, signal.SIGKILL)
