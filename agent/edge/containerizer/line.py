"""Holds back the start order of a prefetched task until that of its predecessor has been sent.

Tasks are prepared concurrently, but the launcher can only wait for a predecessor that it knows.
"""

from agent.launcher.messages import StartTask
from trimast.model.ids import LaunchId


class PrefetchQueue:
    def __init__(self) -> None:
        self._unsent: set[LaunchId] = set()
        self._successors: dict[LaunchId, StartTask] = {}

    def begin(self, launch: LaunchId) -> None:
        """Note that the start of a task is being prepared."""
        self._unsent.add(launch)

    def must_wait(self, start: StartTask) -> bool:
        """Keep the order and return True if it must not be sent yet."""
        if start.predecessor is None or start.predecessor not in self._unsent:
            return False
        self._successors[start.predecessor] = start
        return True

    def release(self, launch: LaunchId) -> StartTask | None:
        """Note that a launch was sent or has failed, and return the order that waited for it."""
        self._unsent.discard(launch)
        return self._successors.pop(launch, None)

    def cancel(self, launch: LaunchId) -> bool:
        """Remove the order of this launch. Return False if it is not waiting."""
        for predecessor, start in self._successors.items():
            if start.launch == launch:
                del self._successors[predecessor]
                return True
        return False
