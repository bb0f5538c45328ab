"""Tells users which directories a tool needs on the agents, because it exchanges files there."""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from trimast.model.jobs.choices import SHARED_DIRECTORY_VARIABLE
from trimast.process.mounts import is_on_network_file_system

_ENTER: Final = """\
cd -- "$0" 2>/dev/null && exec "$@"
echo "the agents must share this directory, and uid $(id -u) must be able to enter it: $0" >&2
exit 1
"""


def describe_shared_directories(tool: str, directories: Iterable[Path]) -> str | None:
    """Return a notice for the submitter, or None if all are on network file systems."""
    local = {path for path in directories if not is_on_network_file_system(path)}
    outermost = sorted(str(path) for path in local if local.isdisjoint(path.parents))
    if not outermost:
        return None
    return (
        f"{tool} exchanges files with its tasks, so the agents must share"
        f" {' and '.join(outermost)} with this machine; if they do not, work in a directory on a"
        " network file system"
    )


def in_shared_directory(directory: str, command: Sequence[str]) -> list[str]:
    """Return a command that runs in a directory, or fails and says that it must be shared."""
    return ["/bin/sh", "-c", _ENTER, directory, *command]


def with_one_writer(job: Mapping[str, Any]) -> dict[str, Any]:
    """Return a job of which the masters know that it writes to a shared directory."""
    variables = {SHARED_DIRECTORY_VARIABLE: "1"}
    return {**job, "env": {**job.get("env", {}), **variables}}
