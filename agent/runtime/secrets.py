"""Keeps the secrets of tasks on a tmpfs, where they outlive the agent but never reach a disk.

Each launch with secrets has a directory there. It contains `files/`, which the task reads, and
`values`, with which the agent redacts the task's last error. A file in the launcher's directory
records the path.
"""

import ctypes
import fcntl
import os
import shlex
import shutil
import stat
from base64 import b64decode, b64encode
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from trimast.agent.core.effects import StartProcess
from trimast.agent.runtime.command_line import CannotStart, User
from trimast.agent.runtime.podman.command import fits_env_file
from trimast.agent.runtime.podman.records import container_name, owner_of
from trimast.agent.runtime.podman.security_modules import label_option
from trimast.agent.sandbox.last_line import read_last_lines
from trimast.model.ids import LaunchId
from trimast.model.jobs.secrets import DIRECTORY, to_variable
from trimast.model.task import has_image
from trimast.process.mounts import read_mounts

IN_IMAGE: Final = "/run/secrets"
"""The directory of the files in a container."""
_SCRIPT: Final = f'#!/bin/sh\n. {IN_IMAGE}/.env || exit\nshift\nexec "$@"\n'
"""Sets the variables inside of a container, since podman stores those that it is given on disk.

It takes the place of podman's init process, which is called with `--` and the image's command.
"""
_MS_NOSUID_NODEV: Final = 2 | 4


def has_secrets(order: StartProcess) -> bool:
    """Return whether a task needs `TaskSecrets.deliver`."""
    return bool(order.secrets or list_private_variables(order))


def list_private_variables(order: StartProcess) -> dict[str, str]:
    """Return the variables that podman would take only on its command line, which is public."""
    if not has_image(order.task):
        return {}
    variables = dict(order.task.command.environment)
    return {
        name: value
        for name, value in variables.items()
        if name.isascii() and name.isidentifier() and not fits_env_file(name, value)
    }


class TaskSecrets:
    """The secrets of this agent's tasks.

    Args:
        directory: The launcher's directory.
    """

    def __init__(self, directory: Path) -> None:
        self._records = directory.absolute() / "secrets"
        self._owner = owner_of(directory)
        self._known: dict[LaunchId, Path] = {}

    def expect(self, launch: LaunchId) -> None:
        """Note that a launch is about to get secrets."""
        self._known[launch] = self._record_of(launch)

    def keep(self, launch: LaunchId) -> None:
        """Mark a task as still known to the agent after a restart."""
        if self._record_of(launch).exists():
            self.expect(launch)

    def deliver(
        self, order: StartProcess, user: User | None, *, is_for_any_user: bool = False
    ) -> tuple[StartProcess, list[str]]:
        """Write a task's secrets. Runs in a worker thread. Raises CannotStart, OSError.

        Args:
            is_for_any_user: The image chooses its user, so only a directory can protect the files.

        Returns:
            The order with the variables that are safe to add, and the options of `podman run`.
        """
        if error := next((secret.error for secret in order.secrets if secret.error), None):
            raise CannotStart(f"secrets: {error}")
        command = order.task.command
        is_in_image = has_image(order.task)
        variables = {
            secret.variable: to_variable(secret.value) or ""
            for secret in order.secrets
            if secret.variable
        }
        private = list_private_variables(order)
        variables = private | variables
        contents = {secret.file: secret.value for secret in order.secrets if secret.file}
        if is_in_image and variables:
            lines = (f"export {name}={shlex.quote(text)}\n" for name, text in variables.items())
            contents[".env"] = "".join(lines).encode()
        directory = self._create(LaunchId(order.key, order.fence))
        values = b"\n".join(b64encode(secret.value) for secret in order.secrets)
        _write(directory / "values", values, 0o400)
        files = directory / "files"
        files.mkdir()
        files.chmod(0o755)
        mode = 0o444 if is_for_any_user else 0o400
        for name, value in contents.items():
            _write(files / name, value, mode)
            if user is not None:
                os.chown(files / name, user.uid, user.gid)
        options: list[str] = []
        if is_in_image:
            label = label_option()
            added = {DIRECTORY: IN_IMAGE}
            options.append(f"--mount=type=bind,src={files},dst={IN_IMAGE},ro{label}")
            if variables:
                script = self._write_script(directory.name)
                options += ["--init", f"--init-path={script}"]
                if label:  # podman labels only the sources of mounts.
                    options.append(
                        f"--mount=type=bind,src={script},dst=/run/trimast-init,ro{label}"
                    )
            if user is not None and is_for_any_user:  # The user is the root of a namespace.
                os.chown(directory, -1, user.gid)
                directory.chmod(0o710)
        else:
            added = {DIRECTORY: str(files), **variables}
            directory.chmod(0o711)
        public = (pair for pair in command.environment if pair[0] not in private)
        command = replace(command, environment=(*public, *added.items()))
        return replace(order, task=replace(order.task, command=command)), options

    def read_last_lines(self, launch: LaunchId, path: str) -> list[str]:
        """Return the last lines of a task's output without its secrets, or [] if those are gone."""
        if launch not in self._known:
            return read_last_lines(path)
        try:
            values = (Path(self._known[launch].read_text()) / "values").read_bytes()
        except OSError:
            return []
        return read_last_lines(path, secrets=[b64decode(encoded) for encoded in values.split()])

    def forget(self, launch: LaunchId) -> None:
        if (record := self._known.pop(launch, None)) is not None:
            _delete(record)

    def delete_unknown(self) -> None:
        """Delete the secrets of tasks that the agent does not know."""
        for record in set(self._records.glob("*.path")) - set(self._known.values()):
            _delete(record)

    def delete_all(self) -> None:
        self._known.clear()
        self.delete_unknown()

    def _record_of(self, launch: LaunchId) -> Path:
        return self._records / f"{container_name(launch, self._owner)}.path"

    def _create(self, launch: LaunchId) -> Path:
        record = self._record_of(launch)
        directory = _find_tmpfs() / record.stem
        self._records.mkdir(exist_ok=True)
        _write(record, os.fsencode(directory), 0o600)  # First, so that a crash leaves no orphan.
        directory.mkdir(0o700)
        return directory

    def _write_script(self, name: str) -> Path:
        """Write the script to the disk, since a tmpfs often forbids execution."""
        path = self._records / f"{name}.sh"
        _write(path, _SCRIPT.encode(), 0o555)
        return path


def _write(path: Path, content: bytes, mode: int) -> None:
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(content)
        os.fchmod(file.fileno(), mode)


def _delete(record: Path) -> None:
    with suppress(OSError):
        directory = Path(record.read_text())
        if directory.name == record.stem:
            shutil.rmtree(directory, ignore_errors=True)
        record.with_suffix(".sh").unlink(missing_ok=True)
        record.unlink()


def _find_tmpfs() -> Path:
    """Return a directory on a tmpfs that only this user can change. Raises CannotStart.

    Tasks have their own /dev/shm if the agent may mount, so that is the last choice.
    """
    uid = os.geteuid()
    for parent in ("/run", f"/run/user/{uid}", "/dev/shm"):
        path = Path(parent, f"trimast-secrets-{uid}")
        with suppress(OSError):
            path.mkdir(0o711, exist_ok=True)
            info = path.lstat()
            if stat.S_ISDIR(info.st_mode) and info.st_uid == uid and _make_tmpfs(path):
                path.chmod(0o711)
                return path
    raise CannotStart("secrets need a tmpfs, but the agent can use neither /run nor /dev/shm")


def _make_tmpfs(path: Path) -> bool:
    """Mount a tmpfs unless the directory is on one. Return False if that is not allowed."""
    parent = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        if _is_on_tmpfs(path):
            return True
        fcntl.flock(parent, fcntl.LOCK_EX)  # A second mount would hide the files in the first one.
        arguments = (b"tmpfs", os.fsencode(path), b"tmpfs", _MS_NOSUID_NODEV, b"mode=711")
        return _is_on_tmpfs(path) or ctypes.CDLL(None).mount(*arguments) == 0
    finally:
        os.close(parent)


def _is_on_tmpfs(path: Path) -> bool:
    device = path.stat().st_dev
    return any(mount.device == device and mount.kind == "tmpfs" for mount in read_mounts())
