"""Gives each task a mount namespace, with a private /dev/shm that is removed with it.

Files left in the host's /dev/shm keep using memory that the agent offers to other tasks. The kernel
charges the pages of a private tmpfs to the task's cgroup, and frees them when the task's last
process exits.
"""

import os
from collections.abc import Callable
from functools import partial

from trimast.agent.launcher.log import log
from trimast.agent.launcher.messages import StartTask
from trimast.agent.launcher.namespaces import Mounts, enter_new_mounts


class MountNamespaces:
    """The provider of mount namespaces.

    Attributes:
        can_mount: Whether this process can create a mount namespace.
    """

    def __init__(self) -> None:
        if error := try_in_child(partial(enter_new_mounts, Mounts(own_shm=True))):
            log("shm_not_isolated", reason=error)
        self.can_mount = not error
        if error := try_in_child(partial(enter_new_mounts, Mounts(hides_others=True))):
            log("other_users_visible", reason=error)
        self._can_hide = not error

    def choose_mounts(self, order: StartTask) -> Mounts:
        """Return the mounts of a task, without the optional ones that this machine refuses."""
        sandbox = order.directory if order.mounts_sandbox else ""
        hides_others = self._can_hide and order.user is not None
        if not self.can_mount:
            return Mounts(sandbox=sandbox, hides_others=hides_others)
        return Mounts(
            own_shm=order.own_shm,
            own_tmp=order.own_tmp,
            passwd=order.passwd,
            read_only=order.read_only,
            sandbox=sandbox,
            hides_others=hides_others,
            hosts=order.loopback.hosts if order.loopback else "",
            resolvers=order.loopback.resolvers if order.loopback else "",
        )


def try_in_child(action: Callable[[], None]) -> str | None:
    """Run `action` in a child, and return the message of its OSError, or None if it succeeds."""
    read_end, write_end = os.pipe()
    child = os.fork()
    if child == 0:
        reason = "the test failed unexpectedly"
        try:
            action()
            reason = ""
        except OSError as error:
            reason = str(error)
        finally:
            os.write(write_end, reason.encode())
            os._exit(0)
    os.close(write_end)
    os.waitpid(child, 0)
    reason = os.read(read_end, 4096).decode()
    os.close(read_end)
    return reason or None
