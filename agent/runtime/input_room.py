"""Returns an instance whose input does not fit to the queue, and fails it at its third try.

The size of an archive, an environment or an image is unknown until it is complete.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from trimast.agent.environments.memos import Memo
from trimast.agent.sandbox.fetcher.settings import FetchFailed, NoSpace, Unavailable
from trimast.model.ids import JOBS, LaunchId
from trimast.model.jobs.info import InstanceId

TRIES_MAX: Final = 3
REMEMBERED_S: Final = 3_600.0
INSTANCES_MAX: Final = 10_000
_NO_ROOM: Final = "its files, image or environment do not fit on the agent's disk"
_REMEDY: Final = "make them smaller, free some space there, or choose an agent with a larger disk"

T = TypeVar("T")


class InputRoom:
    """The launches that are writing their input, and the tries that have run out of room."""

    def __init__(self) -> None:
        self._tries = Memo[int](time.monotonic, INSTANCES_MAX)
        self._interruptions: dict[LaunchId, asyncio.Timeout] = {}

    async def provide(self, step: Callable[[], Awaitable[T]], launch: LaunchId) -> T:
        """Run a step that writes input to the disk.

        Raises:
            Unavailable: The input may fit later, or on another agent.
            FetchFailed: The input is too large.
        """
        interruption = asyncio.timeout(None)
        try:
            async with interruption:
                self._interruptions[launch] = interruption
                return await step()
        except NoSpace:
            pass
        except TimeoutError:
            if not interruption.expired():
                raise
        finally:
            self._interruptions.pop(launch, None)
        if self._count_try(launch) < TRIES_MAX:
            raise Unavailable(_NO_ROOM)
        raise FetchFailed(f"{_NO_ROOM}; {_REMEDY}")

    def interrupt(self, launch: LaunchId) -> bool:
        """End the step of a launch as if it had run out of room. Return False if it has none."""
        interruption = self._interruptions.pop(launch, None)
        if interruption is None:
            return False
        interruption.reschedule(0)
        return True

    def interrupt_all(self) -> None:
        for launch in list(self._interruptions):
            self.interrupt(launch)

    def _count_try(self, launch: LaunchId) -> int:
        if launch.key.framework_id != JOBS:
            return TRIES_MAX  # A framework has its own retries.
        attempt = InstanceId.parse(launch.key.task_id)
        instance = (attempt.job, attempt.number)
        count = (self._tries.get(instance) or 0) + 1
        self._tries.put(instance, count % TRIES_MAX, REMEMBERED_S)
        return count
