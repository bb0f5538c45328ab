"""Launches that start as soon as another one has succeeded, in its place.

So a core does not stand still until the agent knows of the end. Nothing of this is recorded: an
agent that connects asks for all of its tasks, and learns which of them have not started.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from agent.launcher.launch import Launch
from agent.launcher.messages import LaunchPhase, StartTask
from trimast.model.ids import LaunchId


class Lines:
    def __init__(self) -> None:
        self._waiting: dict[LaunchId, StartTask] = {}
        self._next_of: dict[LaunchId, LaunchId] = {}
        """The launch that waits for each launch."""

    def __contains__(self, launch: LaunchId) -> bool:
        return launch in self._waiting

    def add(self, order: StartTask) -> None:
        predecessor = order.predecessor
        assert predecessor is not None
        while self._next_of.get(predecessor, order.launch) != order.launch:
            predecessor = self._next_of[predecessor]
        self._next_of[predecessor] = order.launch
        self._waiting[order.launch] = (
            order if predecessor == order.predecessor else replace(order, predecessor=predecessor)
        )

    def clear(self) -> None:
        self._waiting.clear()
        self._next_of.clear()

    def take_next(self, ended: Iterable[Launch]) -> tuple[list[StartTask], list[LaunchId]]:
        """Returns the orders that may start now, and launches that must not start any more."""
        due: list[StartTask] = []
        revoked: list[LaunchId] = []
        for launch in ended:
            if not has_succeeded(launch):
                revoked += self._cut_successors(launch.name)
            elif launch.name in self._next_of:
                due.append(self._waiting.pop(self._next_of.pop(launch.name)))
        return due, revoked

    def cancel(self, launch: LaunchId) -> list[LaunchId]:
        """Returns the launch and those behind it; none if it does not wait."""
        if launch not in self._waiting:
            return []
        [before] = [name for name, follower in self._next_of.items() if follower == launch]
        return self._cut_successors(before)

    def _cut_successors(self, launch: LaunchId) -> list[LaunchId]:
        cut: list[LaunchId] = []
        while launch in self._next_of:
            launch = self._next_of.pop(launch)
            del self._waiting[launch]
            cut.append(launch)
        return cut


def has_succeeded(launch: Launch) -> bool:
    """As the agent sees it: a task that was asked to end has not."""
    is_normal = launch.phase is LaunchPhase.ENDED and launch.exit_code == 0
    return is_normal and not (launch.mark or launch.memory)
