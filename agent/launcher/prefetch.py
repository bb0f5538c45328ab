"""Queues prefetched launches, each of which starts as soon as its predecessor succeeds.

This keeps a core busy while the agent learns of the exit. The queues are not recorded: an agent
that connects queries all of its tasks and learns which have not started.
"""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import LaunchPhase, StartTask
from trimast.model.ids import LaunchId

ABANDONED_MAX: Final = 4_096
"""Only orders that are already under way can name an abandoned launch, so few must be kept."""


class PrefetchQueues:
    def __init__(self) -> None:
        self._waiting: dict[LaunchId, StartTask] = {}
        self._next_of: dict[LaunchId, LaunchId] = {}
        """The successor of each launch."""
        self._abandoned: dict[LaunchId, None] = {}

    def __contains__(self, launch: LaunchId) -> bool:
        return launch in self._waiting

    def add(self, order: StartTask) -> None:
        predecessor = order.predecessor
        assert predecessor is not None
        while self._next_of.get(predecessor, order.launch) != order.launch:
            predecessor = self._next_of[predecessor]
        self._next_of[predecessor] = order.launch
        if predecessor != order.predecessor:
            order = replace(order, predecessor=predecessor)
        self._waiting[order.launch] = order

    def abandon(self, launch: LaunchId) -> None:
        """Remember that a launch will never start, and so has no resources to pass on."""
        self._abandoned[launch] = None
        if len(self._abandoned) > ABANDONED_MAX:
            del self._abandoned[next(iter(self._abandoned))]

    def is_abandoned(self, launch: LaunchId) -> bool:
        return launch in self._abandoned

    def clear(self) -> None:
        self._waiting.clear()
        self._next_of.clear()

    def take_next(self, ended: Iterable[Launch]) -> tuple[list[StartTask], list[LaunchId]]:
        """Return the orders that may start now, and the launches that are revoked."""
        due: list[StartTask] = []
        revoked: list[LaunchId] = []
        for launch in ended:
            if not has_succeeded(launch):
                revoked += self.remove_successors(launch.name)
            elif launch.name in self._next_of:
                due.append(self._waiting.pop(self._next_of.pop(launch.name)))
        return due, revoked

    def cancel(self, launch: LaunchId) -> list[LaunchId]:
        """Remove and return a waiting launch and its successors, or [] if it is not waiting."""
        if launch not in self._waiting:
            return []
        [before] = [name for name, follower in self._next_of.items() if follower == launch]
        return self.remove_successors(before)

    def remove_successors(self, launch: LaunchId) -> list[LaunchId]:
        """Remove and return the launches that wait for this one."""
        removed: list[LaunchId] = []
        while launch in self._next_of:
            launch = self._next_of.pop(launch)
            del self._waiting[launch]
            removed.append(launch)
        return removed


def has_succeeded(launch: Launch) -> bool:
    """Return whether the agent considers a launch successful. A signalled task is not."""
    is_normal = launch.phase is LaunchPhase.ENDED and launch.exit_code == 0
    return is_normal and not (launch.mark or launch.memory)
