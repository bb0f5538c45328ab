"""Records which tasks have a container, so that the agent can recover them after a restart.

Each container has a file from before `podman run` starts until the task's termination is recorded.
"""

import contextlib
import hashlib
import os
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from trimast.agent.launcher.cgroups.detection import cgroup_mounts, hierarchies
from trimast.agent.launcher.json_codec import DecodeError, Decoder, encode
from trimast.agent.runtime.podman import error_messages
from trimast.agent.runtime.podman.client import ContainerOutcome
from trimast.agent.runtime.podman.mounts import unpin_volumes
from trimast.agent.sandbox.last_line import read_last_line
from trimast.model.ids import LaunchId
from trimast.model.value import Value
from trimast.process.durable_files import replace_file
from trimast.process.mounts import read_mounts

_SUFFIX: Final = ".json"
_NEW_FILE: Final = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW | os.O_CLOEXEC


class ContainerRecord(Value):
    """The stored description of a task's container.

    Attributes:
        name: The name of the container.
        group: The cgroup's path below each mount; "" if podman chooses it.
        is_split: The container's cgroup is below the one that podman was started in.
        mem_bytes: The memory limit; None if unlimited.
        stderr: The path of the task's stderr, where podman writes its errors.
        has_address: True if the container has its own IP address.
        survives_oom: See `Bounds`.
        image_digest: See `ProcessStarted`.
        is_unpinned: Its version may lack a pin, so the masters are told which image it runs.
        lacks_image_uids: It would run as the user of its image if the agent had `image_uids`.
        runs_entrypoint: The image has chosen the program.
        unused: It keeps the positions of the later fields.
        outcome: What podman has reported after the exit of `podman run`; None until then.
    """

    name: str
    launch: LaunchId
    group: str
    is_split: bool
    mem_bytes: int | None
    stderr: str
    has_address: bool = False
    survives_oom: bool = False
    image_digest: str = ""
    lacks_image_uids: bool = False
    runs_entrypoint: bool = False
    is_unpinned: bool = True
    unused: bool = False
    outcome: ContainerOutcome | None = None


_DECODER: Final = Decoder[ContainerRecord](ContainerRecord)


def container_name(launch: LaunchId, owner: str) -> str:
    """Return a name that is unique on the machine, even if two clusters use the same launch id."""
    digest = hashlib.sha256(encode((owner, launch))).hexdigest()
    return f"trimast-{digest[:32]}"


def owner_of(directory: Path) -> str:
    """Return the owner label for containers of the agent whose launcher has this directory."""
    return hashlib.sha256(str(directory.resolve()).encode("utf-8", "surrogateescape")).hexdigest()[
        :32
    ]


class ContainerRecords:
    """The directory of container records. All methods may raise OSError."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory.absolute()

    def all(self) -> list[ContainerRecord]:
        """Return all records. Delete partially written ones, whose container never started."""
        records: list[ContainerRecord] = []
        for path in sorted(self._directory.glob(f"*{_SUFFIX}")):
            try:
                records.append(_DECODER.decode(path.read_bytes()))
            except DecodeError:
                path.unlink()
        return records

    def id_file(self, name: str) -> Path:
        return self._directory / f"{name}.id"

    def monitor_file(self, name: str) -> Path:
        return self._directory / f"{name}.monitor"

    def pid_file(self, name: str) -> Path:
        return self._directory / f"{name}.pid"

    def env_file(self, name: str) -> Path:
        return self._directory / f"{name}.env"

    def work_directory(self, name: str) -> Path:
        """Return the working directory of podman, which the task cannot write to."""
        return self._directory / f"{name}.cwd"

    def marker_file(self, name: str) -> Path:
        """Return the file that shows a regular exit of `podman run`; see `exit_marker`."""
        return self.work_directory(name) / "exit-marker"

    def has_oom_file(self, name: str) -> bool:
        """Return whether conmon has noted a kill for memory where podman 4 does not look."""
        return (self.work_directory(name) / "oom").exists()

    def drop_env_file(self, name: str) -> None:
        """Delete the environment file, once podman has read it or has exited."""
        self.env_file(name).unlink(missing_ok=True)

    def has_started(self, name: str) -> bool:
        """Return whether the container has run, which podman's pid file shows."""
        with contextlib.suppress(FileNotFoundError):
            return self.pid_file(name).stat().st_size > 0
        return False

    def read_pids(self, records: Iterable[ContainerRecord]) -> dict[LaunchId, int]:
        """Return the host's pid of the first process of each container that has started."""
        pids: dict[LaunchId, int] = {}
        for record in records:
            with contextlib.suppress(OSError, ValueError):  # It may be starting, or gone.
                pids[record.launch] = int(self.pid_file(record.name).read_bytes())
        return pids

    def store(self, record: ContainerRecord) -> None:
        """Write or replace a record. This waits for the disk.

        The launcher's record of an exit survives a power failure. Without this one, the next agent
        would take the exit code of `podman run` for that of the task.
        """
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        path = self._directory / f"{record.name}{_SUFFIX}"
        replace_file(path, encode(record), draft=self._draft_file(record.name), sync=True)

    def add_run_files(self, name: str, environment: str) -> None:
        """Create the working directory and the environment file for `podman run`.

        Call this after `store`: otherwise a crash in between would leave the secrets on disk.

        Args:
            environment: The contents of the environment file, which may contain secrets.
        """
        self.work_directory(name).mkdir(exist_ok=True)
        env_file = os.open(self.env_file(name), _NEW_FILE, 0o600)
        with open(env_file, "w", encoding="utf-8", errors="surrogateescape") as file:
            file.write(environment)

    def drop(self, name: str) -> None:
        unpin_volumes(name)
        shutil.rmtree(self.work_directory(name), ignore_errors=True)
        for path in (
            self.env_file(name),
            self.id_file(name),
            self.monitor_file(name),
            self.pid_file(name),
            self._directory / f".{name}.pid",  # runc leaves its draft if it cannot write to it.
            self._draft_file(name),
            self._directory / f"{name}{_SUFFIX}",  # Last, because the others are found through it.
        ):
            path.unlink(missing_ok=True)

    def _draft_file(self, name: str) -> Path:
        return self._directory / f"{name}.new"


def read_last_error(path: str) -> str:
    """Return the last line of podman's output, or "" if there is none."""
    return error_messages.summarize(read_last_line(path))


def remove_empty_cgroups(group: str, *, with_parents: bool = False) -> None:
    """Remove a container's empty cgroups, even in v1 hierarchies that the launcher does not use.

    Args:
        with_parents: Remove the parents too. Safe only if no other container can start now.
    """
    remove = os.removedirs if with_parents else os.rmdir
    for mount in hierarchies(*cgroup_mounts(read_mounts())):
        for directory, _, _ in os.walk(mount + group, topdown=False):
            with contextlib.suppress(OSError):
                remove(directory)
