"""The interface between the agent's core and what runs its tasks."""

from signal import SIGTERM
from typing import Protocol

from trimast.agent.core import events as ev
from trimast.agent.core.effects import FindProcess, ResizeProcess, StartProcess
from trimast.model.ids import TaskKey

ContainerEvent = (
    ev.ProcessStarted
    | ev.ImageIdentified
    | ev.DiskWasFull
    | ev.OmittedFileRead
    | ev.ExitObserved
    | ev.ProcessPaused
    | ev.ProcessFrozen
    | ev.StartPostponed
    | ev.StartFailed
    | ev.ProcessExited
    | ev.ProcessVanished
    | ev.ProcessMissing
)


class Containerizer(Protocol):
    """Runs tasks, and later submits the results as events in the event loop's thread.

    Every `start` leads to either `StartFailed`, or `ProcessStarted` and then `ProcessExited` or
    `ProcessVanished`. Every `find` leads to one of these too, or to `ProcessMissing`; if only the
    termination is known, it is the only event. When a termination is submitted, all processes of
    the task are gone.

    Tasks keep running when a containerizer is closed, and the next containerizer recovers them.
    """

    async def open(self) -> None:
        """Initialize the containerizer, before any other call. Raises LauncherUnusable."""

    def start(self, order: StartProcess) -> None:
        """Start a task. Called at most once for a key and fence."""

    def cancel_start(self, key: TaskKey, fence: int) -> None:
        """Cancel a pending start. This has no effect if the process has already started."""

    def find(self, order: FindProcess) -> None:
        """Recover a task after an agent restart. Called once per task, before any `start`."""

    def end_unknown(self) -> None:
        """Kill all tasks that were neither started nor recovered. Called after `find`."""

    def terminate(
        self,
        key: TaskKey,
        fence: int,
        *,
        reports_killed: bool,
        number: int = SIGTERM,
        spares_workers: bool = False,
    ) -> None:
        """Signal the task, if it is running.

        Args:
            reports_killed: Recorded with the process; see `ProcessStarted`.
            spares_workers: See `TerminateProcess`.
        """

    def kill(self, key: TaskKey, fence: int) -> None:
        """Send SIGKILL to all processes of the task, if it runs."""

    def pause(self, key: TaskKey, fence: int, *, paused: bool) -> None:
        """Pause or resume all processes of the task. `ProcessPaused` follows.

        For a task that is found paused, `ProcessPaused` follows `ProcessStarted`. A paused task is
        resumed when it gets a signal.
        """

    def resize(self, order: ResizeProcess) -> None:
        """Change the limits of a running task. This has no effect if limits are not enforced."""

    def forget(self, key: TaskKey, fence: int) -> None:
        """Discard the state of a task whose termination has been recorded."""

    async def close(self, *, end: bool) -> None:
        """Close the containerizer.

        Args:
            end: Kill all tasks, without submitting events.
        """
