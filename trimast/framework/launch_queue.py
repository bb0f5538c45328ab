"""Sends launches, queues them while there is no leader, and resends those lost in a failover.

The rules:

* A launch that no leader has received waits for the next leader.
* If a leader fails, only its successor knows which launches were committed. The launch of each task
  that it does not know is resent. The task cannot start twice: an entry that was not committed when
  a leader took office can no longer be committed.
* A launch with operations is sent only once. They may have been applied although the task was not
  launched, and must not be applied again.
* A task that was killed meanwhile is not sent.
"""

import asyncio
from collections.abc import Callable
from dataclasses import replace

from trimast.framework import calls
from trimast.framework.known_operations import KnownOperations, make_dropped_updates
from trimast.framework.known_tasks import KnownTasks
from trimast.framework.launch import Launch
from trimast.framework.settings import DriverSettings
from trimast.framework.subscription_state import SubscriptionState
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import TaskId
from trimast.model.operation import OperationUpdate
from trimast.model.status_update import StatusReason, StatusSource, StatusUpdate
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState
from trimast.process.clock import monotonic_ms, wall_ms


class LaunchSender:
    """Delivers each launch to a leader, or reports why it could not.

    Args:
        report: Receives terminal updates for tasks and operations that are not sent.
    """

    def __init__(
        self,
        framework: FrameworkInfo,
        state: SubscriptionState,
        tasks: KnownTasks,
        operations: KnownOperations,
        settings: DriverSettings,
        report: Callable[[StatusUpdate | OperationUpdate], None],
    ) -> None:
        self._framework = framework
        self._state = state
        self._tasks = tasks
        self._operations = operations
        self._settings = settings
        self._report = report
        self._waiting: dict[int, tuple[Launch, asyncio.TimerHandle]] = {}
        self._launches_kept = 0
        self._lost_ms = monotonic_ms()

    def launch(self, launch: Launch) -> None:
        """Send a launch even if its offers are gone, since the leader decides whether it fits.

        Raises:
            ValueError: A string is not valid UTF-8. No state has changed.
        """
        # Encode first, so that a string that cannot be encoded does not change any state.
        call = calls.accept(self._state.framework_id, launch)
        self._operations.record_started(launch.operations)
        for offer_id in launch.offer_ids:
            self._state.offers.pop(offer_id, None)
        stream = self._state.live
        stream_number = stream.number if stream else 0
        self._tasks.launched(launch, stream_number)
        if not self._state.send(call):
            self._keep(launch)

    def leader_lost(self) -> None:
        self._lost_ms = monotonic_ms()

    def begin(self) -> None:
        """Send the launches that have waited for this leader."""
        if not self._state.is_subscribed:
            return  # The stream closed before the callbacks reached its first event.
        if monotonic_ms() - self._lost_ms > self._settings.launch_wait_ms:
            self._tasks.forget_launches()
        waiting = self._waiting
        self._waiting = {}
        for launch, timer in waiting.values():
            timer.cancel()
            self._send(launch)

    def send_again(self, task_id: TaskId) -> None:
        """Resend the lost launch of a task that the leader does not know."""
        launch = self._tasks.launch_of(task_id)
        if launch is not None and self._state.is_subscribed:  # Else the next leader reconciles it.
            self._send(launch)

    def close(self) -> None:
        """Forget the launches that wait for a leader."""
        for _, timer in self._waiting.values():
            timer.cancel()
        self._waiting.clear()

    def _send(self, launch: Launch) -> None:
        left = self._without_killed(launch)
        if not left.tasks and not left.operations:
            return
        if self._state.send(calls.accept(self._state.framework_id, left)):
            assert self._state.live is not None
            self._tasks.sent(left, self._state.live.number)
        else:
            self._keep(left)

    def _keep(self, launch: Launch) -> None:
        """Queue a launch until there is a leader."""
        if not launch.tasks:
            self._drop(launch, "there is no leader, and a launch without tasks needs a valid offer")
            return
        if len(self._waiting) >= self._settings.calls_waiting_max:
            self._drop(launch, f"{len(self._waiting)} other launches wait for a leader")
            return
        self._launches_kept += 1
        number = self._launches_kept
        wait_s = self._settings.launch_wait_ms / 1000
        timer = asyncio.get_running_loop().call_later(wait_s, self._give_up, number)
        self._waiting[number] = launch, timer

    def _give_up(self, number: int) -> None:
        launch, _ = self._waiting.pop(number)
        self._drop(launch, f"no master has led for {self._settings.launch_wait_ms / 1000:g} s")

    def _drop(self, launch: Launch, message: str) -> None:
        if self._framework.is_partition_aware:
            state = TaskState.DROPPED
        else:
            state = TaskState.LOST
        reason = StatusReason.MASTER_DISCONNECTED
        for task in self._without_killed(launch).tasks:
            self._report(
                self._terminal_update(task, state, reason, f"Task not launched: {message}")
            )
        for update in make_dropped_updates(
            self._state.framework_id,
            launch.agent_id,
            launch.operations,
            f"Operation not applied: {message}",
        ):
            self._report(update)

    def _without_killed(self, launch: Launch) -> Launch:
        """Report the tasks that were killed before they were launched, and return the others.

        A group is killed as a whole, as if it had been running.
        """
        killed = {t.task_id for t in launch.tasks if self._tasks.is_killed(t.task_id)}
        if not killed:
            return launch
        if launch.group is not None:
            killed = {task.task_id for task in launch.tasks}
        reason = StatusReason.TASK_KILLED_DURING_LAUNCH
        message = "Killed before it was launched"
        for task in launch.tasks:
            if task.task_id in killed:
                self._report(self._terminal_update(task, TaskState.KILLED, reason, message))
        return replace(launch, tasks=tuple(t for t in launch.tasks if t.task_id not in killed))

    def _terminal_update(
        self, task: TaskInfo, state: TaskState, reason: StatusReason, message: str
    ) -> StatusUpdate:
        return StatusUpdate(
            framework_id=self._state.framework_id,
            task_id=task.task_id,
            agent_id=task.agent_id,
            state=state,
            source=StatusSource.MASTER,
            timestamp_ms=wall_ms(),
            reason=reason,
            message=message,
        )
