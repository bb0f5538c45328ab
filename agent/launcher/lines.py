"""Launches that start as soon as another one has succeeded, in its place.

So a core does not stand still until the agent knows of the end. Nothing of this is recorded: an
agent that connects asks for all of its tasks, and learns which of them have not started.
"""

from collections.abc import Iterable
from dataclasses import replace

from agent.launcher.launch import Launch
from agent.launcher.messages import LaunchPhase, StartTask


class Lines:
    def __init__(self) -> None:
        self._waiting: dict[str, StartTask] = {}
        self._next_of: dict[str, str] = {}
        """The launch that waits for each launch."""

    def __contains__(self, launch: str) -> bool:
        return launch in self._waiting

    def add(self, order: StartTask) -> None:
        behind = order.behind
        while self._next_of.get(behind, order.launch) != order.launch:
            behind = self._next_of[behind]
        self._next_of[behind] = order.launch
        self._waiting[order.launch] = (
            order if behind == order.behind else replace(order, behind=behind)
        )

    def clear(self) -> None:
        self._waiting.clear()
        self._next_of.clear()

    def take_next(self, ended: Iterable[Launch]) -> tuple[list[StartTask], list[str]]:
        """Returns the orders that may start now, and launches that must not start any more."""
        due: list[StartTask] = []
        returned: list[str] = []
        for launch in ended:
            if not has_succeeded(launch):
                returned += self._cut_behind(launch.name)
            elif launch.name in self._next_of:
                due.append(self._waiting.pop(self._next_of.pop(launch.name)))
        return due, returned

    def cancel(self, launch: str) -> list[str]:
        """Returns the launch and those behind it; none if it does not wait."""
        if launch not in self._waiting:
            return []
        [before] = [name for name, follower in self._next_of.items() if follower == launch]
        return self._cut_behind(before)

    def _cut_behind(self, launch: str) -> list[str]:
        cut: list[str] = []
        while launch in self._next_of:
            launch = self._next_of.pop(launch)
            del self._waiting[launch]
            cut.append(launch)
        return cut


def has_succeeded(launch: Launch) -> bool:
    """As the agent sees it: a task that was asked to end has not."""
    is_normal = launch.phase is LaunchPhase.ENDED and launch.exit_code == 0
    return is_normal and not (launch.mark or launch.memory)
