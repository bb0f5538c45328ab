"""Runs builds and unpacking as tasks of the launcher, which the agent's core does not know."""

import asyncio
import os
import signal
from collections.abc import Callable, Iterable
from typing import Final

from trimast.agent.launcher import messages as msg
from trimast.agent.launcher.cgroups.interface import PERIOD_US, Bounds
from trimast.agent.sandbox.fetcher.settings import Unavailable
from trimast.model.ids import FrameworkId, LaunchId, TaskId, TaskKey

BUILDS: Final = FrameworkId("agent/builds")
"""The framework id of all steps. That of a real framework cannot contain a slash."""
INTERRUPTED: Final = "the build of its environment was interrupted"
CHECK_INTERVAL_S: Final = 0.25
KILL_TIMEOUT_S: Final = 10.0


def new_step_id() -> LaunchId:
    return LaunchId(TaskKey(BUILDS, TaskId(os.urandom(8).hex())), 0)


def plan_step_bounds(task_bounds: Bounds | None, *, mem_bytes: int | None) -> Bounds | None:
    """Return the limits of a step: those of its task, but with at least one core."""
    if task_bounds is None:
        return None
    quota_us = task_bounds.cpu_quota_us
    return Bounds(
        cpu_shares=task_bounds.cpu_shares,
        cpu_quota_us=None if quota_us is None else max(quota_us, PERIOD_US),
        mem_bytes=mem_bytes,
        pids_max=task_bounds.pids_max,
        closed_devices=task_bounds.closed_devices,
    )


class StepRunner:
    """The steps that are running. After a restart, the agent kills them as unknown tasks.

    Args:
        send: Sends an order to the launcher, if one is connected.
    """

    def __init__(self, send: Callable[[msg.Order], None]) -> None:
        self._send = send
        self._exits: dict[LaunchId, asyncio.Future[msg.TaskReport | None]] = {}

    @property
    def running(self) -> Iterable[LaunchId]:
        return self._exits.keys()

    def has(self, launch: LaunchId) -> bool:
        return launch in self._exits

    async def run(
        self, start: msg.StartTask, check_limits: Callable[[], None] = lambda: None
    ) -> msg.TaskReport:
        """Run a step, and return the report of its exit. A cancellation kills it.

        Args:
            check_limits: Called periodically. If it raises, the step is killed.

        Raises:
            Unavailable: The launcher has exited.
        """
        exited = asyncio.Future[msg.TaskReport | None]()
        self._exits[start.launch] = exited
        self._send(start)
        try:
            while not exited.done():
                check_limits()
                await asyncio.wait([exited], timeout=CHECK_INTERVAL_S)
        finally:
            if not exited.done():
                # The next build uses the same paths, so it must not begin before this is gone.
                self._kill(start.launch)
                await asyncio.wait([exited], timeout=KILL_TIMEOUT_S)
        report = exited.result()
        if report is None:
            raise Unavailable(INTERRUPTED)
        return report

    def on_report(self, report: msg.TaskReport) -> None:
        if report.phase is msg.LaunchPhase.RUNNING:
            return
        self._send(msg.ForgetTasks((report.launch,)))
        exited = self._exits.pop(report.launch, None)
        if exited is not None:
            exited.set_result(report)

    def interrupt_all(self) -> None:
        """Kill all steps without waiting for their reports, which may never arrive."""
        while self._exits:
            launch, exited = self._exits.popitem()
            self._kill(launch)
            exited.set_result(None)

    def _kill(self, launch: LaunchId) -> None:
        self._send(msg.CancelStart(launch))
        self._send(msg.SignalTask(launch, signal.SIGKILL, ""))
