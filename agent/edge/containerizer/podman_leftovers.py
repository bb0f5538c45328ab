"""Cleans up what remains of a container after `podman run` was killed.

`podman run` starts a monitor, conmon, which has the OCI runtime create the container. podman
records the container only afterwards, so if it is killed earlier, `podman rm` leaves these
processes running. If conmon was killed too, `podman rm` leaves the runtime's files.
"""

import signal
from pathlib import Path

from agent.edge.containerizer.podman import Podman
from agent.launcher.processes import signal_group


async def clean_up_leftovers(podman: Podman, id_file: Path, monitor_file: Path) -> None:
    """Kill the monitor and delete the runtime's state, after `Podman.remove`. Raises PodmanFailed.

    Args:
        id_file, monitor_file: See `ContainerLayout`.
    """
    container_id = _read_text(id_file)
    if not container_id:
        return  # It was never created.
    monitor = _read_text(monitor_file)
    if monitor and _has_argument(monitor, container_id):
        # A runtime that is still creating the container is in the same process group.
        signal_group(int(monitor), signal.SIGKILL)
    await podman.delete_in_runtime(container_id)


def _read_text(file: Path) -> str:
    """Return the contents of a file, or "" if it does not exist."""
    try:
        return file.read_text(encoding="ascii").strip()
    except FileNotFoundError:
        return ""


def _has_argument(pid: str, value: str) -> bool:
    """Return whether the process exists and has this command-line argument."""
    try:
        return value.encode() in Path("/proc", pid, "cmdline").read_bytes().split(b"\0")
    except OSError:
        return False
