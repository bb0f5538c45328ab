"""Gives each task a private /dev/shm that is removed with it.

Files left in the host's /dev/shm keep using memory that the agent offers to other tasks. Each task
therefore has a mount namespace with its own tmpfs. The kernel charges its pages to the task's
cgroup, and frees them when the task's last process exits.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from trimast.agent.launcher.namespaces import enter_own_shm, return_to


class PrivateShm:
    """The provider of private /dev/shm mounts.

    Attributes:
        error: Why this process cannot provide them, or None if it can.
    """

    def __init__(self) -> None:
        self._home = os.open("/proc/self/ns/mnt", os.O_RDONLY)
        self._kept: dict[str, int] = {}
        self.error = try_in_child(self._check_support)

    @contextmanager
    def for_children(self, *, is_wanted: bool, slot: str = "") -> Iterator[None]:
        """Give a private /dev/shm to processes that this thread starts in the block.

        Afterwards, the thread's working directory is `/` and is no longer shared with the process.

        Args:
            slot: A name under which the mount is kept until `release`, and reused if it is empty.

        Raises:
            OSError: The namespace cannot be entered.
        """
        if not is_wanted or self.error:
            yield
            return
        try:
            self._enter(slot)
            yield
        finally:
            return_to(self._home)

    def release(self, slot: str) -> None:
        if slot in self._kept:
            os.close(self._kept.pop(slot))

    def _enter(self, slot: str) -> None:
        if slot in self._kept:
            return_to(self._kept[slot])
            if not os.listdir("/dev/shm"):
                return
            return_to(self._home)
            self.release(slot)
        enter_own_shm()
        if slot:
            self._kept[slot] = os.open("/proc/thread-self/ns/mnt", os.O_RDONLY)

    def _check_support(self) -> None:
        """Raise OSError if this process cannot enter a mount namespace and return."""
        root = os.stat("/")
        enter_own_shm()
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
