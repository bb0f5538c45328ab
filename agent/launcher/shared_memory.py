"""Gives tasks a /dev/shm of their own, which ends with them.

What a task leaves in the machine's /dev/shm stays in memory, and the agent offers this memory to
other tasks. So each task has a mount namespace with a tmpfs. The kernel frees it together with the
last process of the task, and counts its pages as memory of the task's cgroup.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager

from agent.launcher.namespaces import enter_own_shm, return_to
from agent.launcher.trying import why_not


class OwnShm:
    """
    Attributes:
        why_not: the reason why this process cannot provide it; "" if it can.
    """

    def __init__(self) -> None:
        self._home = os.open("/proc/self/ns/mnt", os.O_RDONLY)
        self._kept: dict[str, int] = {}
        self.why_not = why_not(self._try)

    @contextmanager
    def for_children(self, *, is_wanted: bool, slot: str = "") -> Iterator[None]:
        """Processes that the calling thread starts meanwhile have their own. Raises OSError.

        Afterwards, the working directory of the thread is `/`, and no longer that of the process.

        Args:
            slot: keep it under this name until `release`, and use it again if it is empty.
        """
        if not is_wanted or self.why_not:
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

    def _try(self) -> None:
        """Raises OSError."""
        root = os.stat("/")
        enter_own_shm()
        return_to(self._home)
        if not os.path.samestat(root, os.stat("/")):
            # In a chroot, the way back does not lead to the same root directory.
            raise OSError("it runs in a chroot")
