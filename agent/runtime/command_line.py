"""Converts a task's command to a program, arguments, environment and user."""

import os
import pwd
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from trimast.agent.core.effects import StartProcess
from trimast.agent.core.users import CLIENT
from trimast.agent.launcher.messages import PATH
from trimast.model.accounts import CLUSTER_UIDS
from trimast.model.command import CommandInfo
from trimast.model.jobs.checkpoints import CHECKPOINT_VARIABLE


class CannotStart(Exception):
    """The task cannot run on this agent. The message is sent to its framework."""


class User(Struct, frozen=True):
    """A Unix user.

    Attributes:
        groups: All groups of the user.
    """

    name: str
    uid: int
    gid: int
    groups: tuple[int, ...]


def program_and_arguments(command: CommandInfo) -> tuple[str, list[str]]:
    """Return the program and its argv, which begins with the program's name as in execve(2)."""
    if command.shell:
        return "/bin/sh", ["sh", "-c", command.value]
    return command.value, list(command.arguments) or [command.value]


def environment(
    order: StartProcess, sandbox: Path, user: User | None, mount_point: str = ""
) -> dict[str, str]:
    """Return a task's environment. Nothing is inherited, and its own variables take precedence.

    Args:
        mount_point: Where the task sees its sandbox, or "" for the path on the host.
    """
    sandbox_path = mount_point or str(sandbox)
    container = order.task.container
    variables = {"PATH": PATH, "HOME": sandbox_path}
    if user is not None:
        variables["USER"] = user.name
        variables["LOGNAME"] = user.name
    variables |= {
        "MESOS_SANDBOX": sandbox_path,
        # The launcher recognizes a task's processes by this path.
        "MESOS_DIRECTORY": str(sandbox),
        "MESOS_AGENT_ID": order.agent_id,
        "MESOS_SLAVE_ID": order.agent_id,
        "MESOS_FRAMEWORK_ID": order.key.framework_id,
        "MESOS_EXECUTOR_ID": order.group or order.key.task_id,
        "MESOS_TASK_ID": order.key.task_id,
        "TRIMAST_TASK_ID": order.key.task_id,
        "TRIMAST_FENCE": str(order.fence),
        **checkpoint_variables(order, sandbox_path),
    }
    if container is not None and container.terminal is not None:
        variables["TERM"] = "xterm"
    variables.update(order.task.command.environment)
    return variables


def checkpoint_variables(order: StartProcess, sandbox: str) -> dict[str, str]:
    """Return the variable with a task's checkpoint directory, given where it sees its sandbox."""
    if order.checkpoint is None:
        return {}
    return {CHECKPOINT_VARIABLE: f"{sandbox}/{order.checkpoint.directory}"}


def compile_cache_variables(cache: str) -> dict[str, str]:
    """Return the variables for compilers that ignore XDG_CACHE_HOME, given that directory."""
    return {
        "TORCHINDUCTOR_CACHE_DIR": f"{cache}/torchinductor",
        "TRITON_CACHE_DIR": f"{cache}/triton",
        "CUDA_CACHE_PATH": f"{cache}/cuda",
        "CUPY_CACHE_DIR": f"{cache}/cupy",
        "PYTENSOR_FLAGS": f"base_compiledir={cache}/pytensor",
    }


def user_of(order: StartProcess) -> User | None:
    """Return the Unix user to run the task as, or None for the agent's own.

    Raises CannotStart, OSError.
    """
    name = order.task.command.user or order.user
    if not name:
        return None
    if name.isdecimal() and os.geteuid() == 0:  # The uid of a cluster user.
        return User(name, int(name), int(name), (int(name),))
    try:
        entry = pwd.getpwnam(name)
    except KeyError, ValueError:
        # A lookup also finds nothing if no file can be opened. This raises the true error then.
        os.close(os.open(os.devnull, os.O_RDONLY))
        raise CannotStart(f"user {name!r} does not exist on this machine") from None
    if entry.pw_uid == os.geteuid():
        return None
    if os.geteuid() != 0:
        raise CannotStart(f"only an agent that runs as root can run tasks as {name!r}")
    return _user_from_entry(entry)


def _user_from_entry(entry: pwd.struct_passwd) -> User:
    groups = os.getgrouplist(entry.pw_name, entry.pw_gid)
    return User(entry.pw_name, entry.pw_uid, entry.pw_gid, tuple(groups))


def user_of_sandbox(sandbox: Path, order: StartProcess) -> User | None:
    """Like `user_of`, for a task whose sandbox exists and is owned by its allocated uid, if any.

    Raises CannotStart, OSError.
    """
    if order.task.command.user or not order.user.startswith(CLIENT):
        return user_of(order)
    info = sandbox.stat()
    if info.st_uid == os.geteuid():
        return None
    if info.st_uid not in CLUSTER_UIDS:
        with suppress(KeyError):  # Only a mapped account has an entry, and further groups.
            return _user_from_entry(pwd.getpwuid(info.st_uid))
    return User(str(info.st_uid), info.st_uid, info.st_gid, (info.st_gid,))


def runs_as_image_user(order: StartProcess) -> bool:
    """Return whether the task has an image and names no user, so that the image chooses one."""
    container = order.task.container
    has_image = container is not None and container.image is not None
    return has_image and not order.task.command.user and user_of(order) is None
