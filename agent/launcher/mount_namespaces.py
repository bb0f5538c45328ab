"""Gives each task a mount namespace, with a private /dev/shm that is removed with it.

Files left in the host's /dev/shm keep using memory that the agent offers to other tasks. The kernel
charges the pages of a private tmpfs to the task's cgroup, and frees them when the task's last
process exits.

The launcher enters the new namespace itself, starts the task's process there, and returns.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from trimast.agent.launcher.log import log
from trimast.agent.launcher.messages import StartTask
from trimast.agent.launcher.namespaces import NO_MOUNTS, Mounts, enter_new_mounts, return_to
from trimast.agent.launcher.restrictions import USUAL_CAPABILITIES

_ONLY_SHM: Final = Mounts(own_shm=True)


class MountNamespaces:
    """The provider of mount namespaces.

    Attributes:
        can_mount: Whether this process can enter a new mount namespace and return.
    """

    def __init__(self) -> None:
        self._home = os.open("/proc/self/ns/mnt", os.O_RDONLY)
        self._kept: dict[str, int] = {}
        """The namespaces of slots, by their cgroup."""
        if error := try_in_child(self._check_support):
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

    def can_prepare(self, order: StartTask) -> bool:
        return self.can_mount or self.choose_mounts(order) == NO_MOUNTS

    @contextmanager
    def prepare(self, order: StartTask, *, has_slot: bool) -> Iterator[Mounts]:
        """Give the mounts of a task to the processes that start in the block. Raises OSError.

        Args:
            has_slot: Whether the namespace may be kept for the next task in the same cgroup.
        """
        mounts = self.choose_mounts(order)
        if mounts == NO_MOUNTS:
            yield mounts
            return
        kept = order.restrictions.capabilities
        # With more than the usual capabilities, a task could change the mounts of its successor.
        cannot_mount = kept is not None and set(kept) <= set(USUAL_CAPABILITIES)
        try:
            if has_slot and cannot_mount and mounts == _ONLY_SHM:
                self._enter_kept(order.cgroup)
            else:
                enter_new_mounts(mounts)
            yield mounts
        finally:
            self._return_home()

    def release(self, cgroup: str) -> None:
        if cgroup in self._kept:
            os.close(self._kept.pop(cgroup))

    def _enter_kept(self, cgroup: str) -> None:
        """Enter the namespace of a slot, or a new one if its /dev/shm is not empty."""
        if cgroup in self._kept:
            return_to(self._kept[cgroup])
            if not os.listdir("/dev/shm"):
                return
            self._return_home()
            self.release(cgroup)
        enter_new_mounts(_ONLY_SHM)
        self._kept[cgroup] = os.open("/proc/self/ns/mnt", os.O_RDONLY)

    def _return_home(self) -> None:
        try:
            return_to(self._home)
        except OSError as error:
            # Later tasks would see the files of this one. The agent starts another launcher.
            raise SystemExit(f"cannot leave the mounts of a task: {error}") from None

    def _check_support(self) -> None:
        """Raise OSError if this process cannot enter a mount namespace and return."""
        root = os.stat("/")
        enter_new_mounts(_ONLY_SHM)
        return_to(self._home)
        if not os.path.samestat(root, os.stat("/")):
            # In a chroot, returning to the namespace leads to a different root directory.
            raise OSError("it runs in a chroot")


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
