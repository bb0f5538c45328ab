"""A task that the launcher runs for this agent."""

from dataclasses import dataclass

from agent.launcher.messages import ResizeTask, SignalTask, StartTask, WatchTask


@dataclass(slots=True)
class HeldTask:
    """The state of a task, including the orders to resend if the launcher is replaced.

    Attributes:
        order: `StartTask` until the task runs, and `WatchTask` from then on.
        last_signal: The last order to signal the task.
        resize: The last order to change its limits.
        is_reported: The core knows that the task is running.
        has_ended: The core knows that the task has terminated, but has not recorded that yet.
    """

    order: StartTask | WatchTask
    last_signal: SignalTask | None = None
    resize: ResizeTask | None = None
    is_reported: bool = False
    is_paused: bool = False
    has_ended: bool = False
