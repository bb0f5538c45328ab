"""Turns the signals of an agent's process into requests to stop."""

import asyncio
import signal
from typing import Final, Protocol

import structlog

from trimast.agent.config import STOP_TASKS, AgentConfig
from trimast.agent.core import events as ev

log = structlog.get_logger()

KILLED_TWICE: Final = 130


class Stoppable(Protocol):
    """The part of `RunningAgent` that signals reach."""

    def submit(self, event: ev.AgentEvent) -> None: ...

    def end(self, exit_code: int) -> None: ...

    def expect_stop(self) -> None: ...


def stop_on_signals(agent: Stoppable, config: AgentConfig) -> None:
    """Install signal handlers: the first signal stops gracefully, the second immediately.

    SIGUSR1 terminates the tasks first, as in Mesos. Only SIGINT cuts that short, because systemd
    and Slurm both send more than one signal.
    """
    asked = False
    ends_tasks = False

    def on_signal(number: signal.Signals) -> None:
        nonlocal asked, ends_tasks
        log.warning("signal_received", signal=number.name, again=asked)
        ends_tasks = ends_tasks or number is signal.SIGUSR1 or config.on_sigterm == STOP_TASKS
        if asked and (number is signal.SIGINT or not ends_tasks):
            agent.end(KILLED_TWICE)
        else:
            asked = True
            agent.submit(ev.StopRequested(end_tasks=ends_tasks))

    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGUSR1):
        loop.add_signal_handler(number, on_signal, number)
    if config.on_sigterm == STOP_TASKS:
        # A handler on the loop could run after the report of an exit that followed the signal.
        signal.signal(signal.SIGCONT, lambda *_: agent.expect_stop())
