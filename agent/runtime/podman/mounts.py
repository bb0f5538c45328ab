"""Gives podman the volumes of a container under paths that no user can change.

podman takes paths, and resolves them as root. By then, a user may have replaced a checked directory
with a symlink. So the agent opens each volume once, and binds the descriptor to a path of its own.
The mounts are outside the work directory, so that deleting that directory deletes no volume.
"""

import errno
import os
import stat
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from trimast.agent.launcher.messages import User
from trimast.agent.runtime.command_line import CannotStart
from trimast.agent.sandbox.fetcher.sandbox_tree import SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.model.value import Value
from trimast.process.system_calls import bind_descriptor, detach_mount
from trimast.process.user_paths import open_below_root

_MOUNTS: Final = Path("/run/trimast-mounts")


class VolumeSource(Value):
    """What a container mounts.

    Attributes:
        root: The task's sandbox, a named volume, or one of the agent's `volume_host_roots`.
        below: The untrusted path below `root`.
        is_in_sandbox: It becomes a directory, unless a download has created it.
    """

    root: str
    below: str
    is_in_sandbox: bool = False


class ContainerVolumes(Value):
    """The volumes of a container.

    Attributes:
        user: The Unix user who must be able to reach them, or None for the agent's own.
        has_user_namespace: The runtime mounts them as `user`, the root of that namespace.
    """

    container: str
    sources: tuple[VolumeSource, ...]
    user: User | None = None
    has_user_namespace: bool = False

    def path_of(self, index: int) -> Path:
        """Return the path that podman gets for a source."""
        if os.geteuid() != 0:  # The agent cannot mount, and has no rights that its tasks lack.
            return Path(self.sources[index].root, self.sources[index].below)
        return _MOUNTS / self.container / str(index)


def is_empty(source: VolumeSource) -> bool:
    """Return whether a directory has no entries. Raises OSError."""
    directory = open_below_root(source.root, source.below, os.O_RDONLY | os.O_DIRECTORY, user=None)
    try:
        with os.scandir(directory) as entries:
            return next(entries, None) is None
    finally:
        os.close(directory)


def pin_volumes(volumes: ContainerVolumes) -> None:
    """Bind each volume to its path. This blocks. Raises CannotStart, OSError."""
    create_in_sandbox(volumes)
    if os.geteuid() != 0:
        return
    _MOUNTS.mkdir(0o711, exist_ok=True)
    directory = _MOUNTS / volumes.container
    directory.mkdir(0o700)
    if volumes.has_user_namespace and volumes.user is not None:
        os.chown(directory, -1, volumes.user[1])
        directory.chmod(0o710)
    for index, source in enumerate(volumes.sources):
        _pin(source, volumes.path_of(index), volumes.user)


def create_in_sandbox(volumes: ContainerVolumes) -> None:
    """Create the sources that are missing after the downloads. Raises CannotStart, OSError."""
    owner = None if volumes.user is None else volumes.user[:2]
    for source in volumes.sources:
        if not source.is_in_sandbox:
            continue
        with suppress(OSError):
            os.close(open_below_root(source.root, source.below, os.O_PATH, user=volumes.user))
            continue
        try:
            with closing(SandboxTree(Path(source.root), owner)) as tree:
                tree.directory(source.below)
        except FetchFailed as error:
            raise CannotStart(f"its volume {error}") from None


def unpin_volumes(container: str) -> None:
    """Remove the mounts of a container, if there are any. A running container keeps its own."""
    with suppress(OSError):
        for target in (_MOUNTS / container).iterdir():
            with suppress(OSError):  # The agent may have crashed before it mounted this one.
                detach_mount(str(target))
            if target.is_dir():
                target.rmdir()
            else:
                target.unlink()
        (_MOUNTS / container).rmdir()


def _pin(source: VolumeSource, target: Path, user: User | None) -> None:
    try:
        volume = open_below_root(source.root, source.below, os.O_PATH, user=user)
    except OSError as error:
        reason = "it is behind a symlink" if error.errno == errno.ELOOP else error.strerror
        raise CannotStart(f"its volume {source.below} cannot be mounted: {reason}") from None
    try:
        if stat.S_ISDIR(os.fstat(volume).st_mode):
            target.mkdir()
        else:
            target.touch()
        bind_descriptor(volume, str(target))
    finally:
        os.close(volume)
